//! The types of auth methods, and the identities that their logins prove.

use super::jwt::{Claims, JwtConfigError, JwtValidator};
use super::kubernetes::{Kubernetes, KubernetesConfigError, ServiceAccount};
use super::oidc::{OidcConfigError, OidcMethod};
use lictor_catalog::model::{AuthMethod, Holder};
use serde::Serialize;
use serde_json::Value;

/// Maximum length of a holder's subject or name in bytes, which is that of a subject in OpenID Connect.
pub(super) const HOLDER_MAX: usize = 255;

/// Why an auth method cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthMethodError {
    #[error("Type should be one of: [jwt kubernetes oidc]")]
    Type,
    #[error("the type \"aws-iam\" is not supported by lictor: use jwt, kubernetes or oidc")]
    AwsIam,
    #[error(transparent)]
    Jwt(#[from] JwtConfigError),
    #[error(transparent)]
    Kubernetes(#[from] KubernetesConfigError),
    #[error(transparent)]
    Oidc(#[from] OidcConfigError),
}

/// Checks that lictor can use an auth method of this type and `Config`. Its URLs are not contacted.
///
/// # Errors
/// [`AuthMethodError`], which quotes no secret.
pub fn check_method(kind: &str, config: &Value) -> Result<(), AuthMethodError> {
    Validator::new(kind, config).map(drop)
}

/// How an auth method validates logins.
#[derive(Debug)]
pub enum Validator {
    Jwt(Box<JwtValidator>),
    Kubernetes(Kubernetes),
    Oidc(Box<OidcMethod>),
}

impl Validator {
    pub(crate) fn new(kind: &str, config: &Value) -> Result<Self, AuthMethodError> {
        match kind {
            "jwt" => Ok(Self::Jwt(Box::new(JwtValidator::parse(config)?))),
            "kubernetes" => Ok(Self::Kubernetes(Kubernetes::parse(config)?)),
            AuthMethod::OIDC => Ok(Self::Oidc(Box::new(OidcMethod::parse(config)?))),
            "aws-iam" => Err(AuthMethodError::AwsIam),
            _ => Err(AuthMethodError::Type),
        }
    }

    pub fn of(method: &AuthMethod) -> Result<Self, AuthMethodError> {
        Self::new(&method.kind, &serde_json::from_str(&method.config).unwrap_or_default())
    }

    /// An identity with every field that binding rules may use, all of them empty.
    pub(crate) fn blank(&self) -> Identity {
        match self {
            Self::Jwt(trust) => Identity::Jwt(trust.blank()),
            Self::Oidc(method) => Identity::Jwt(method.id_tokens.blank()),
            Self::Kubernetes(_) => Identity::Kubernetes { serviceaccount: ServiceAccount::default() },
        }
    }
}

/// What a bearer token proves. It serializes to what the selectors of binding rules see.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Identity {
    Jwt(Claims),
    Kubernetes { serviceaccount: ServiceAccount },
}

impl Identity {
    /// The holder of the login's token; `None` if no claim identifies one.
    pub(crate) fn holder(&self) -> Option<Holder> {
        match self {
            Self::Jwt(claims) => claims.holder.clone(),
            Self::Kubernetes { serviceaccount } => Some(holder(&serviceaccount.user, &serviceaccount.user)),
        }
    }

    /// The value of a variable in a bind name, such as `value.team` or `serviceaccount.name`.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        match (self, name) {
            (Self::Jwt(claims), _) => claims.values.get(name.strip_prefix("value.")?).map(String::as_str),
            (Self::Kubernetes { serviceaccount }, "serviceaccount.name") => Some(&serviceaccount.name),
            (Self::Kubernetes { serviceaccount }, "serviceaccount.namespace") => Some(&serviceaccount.namespace),
            (Self::Kubernetes { serviceaccount }, "serviceaccount.uid") => Some(&serviceaccount.uid),
            (Self::Kubernetes { .. }, _) => None,
        }
    }
}

pub(super) fn holder(subject: &str, name: &str) -> Holder {
    let [subject, name] = [subject, name].map(|text| text[..text.floor_char_boundary(HOLDER_MAX)].to_owned());
    Holder { subject, name, is_person: false }
}
