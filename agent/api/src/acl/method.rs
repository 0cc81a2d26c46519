//! The types of auth methods, and the identities that their logins prove.

use super::jwt::{Claims, JwtConfigError, JwtValidator};
use super::kubernetes::{Kubernetes, KubernetesConfigError, ServiceAccount};
use lictor_catalog::model::AuthMethod;
use serde::Serialize;
use serde_json::Value;

/// Why an auth method cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthMethodError {
    #[error("Type should be one of: [jwt kubernetes]")]
    Type,
    #[error("the type \"aws-iam\" is not supported by lictor: use jwt or kubernetes")]
    AwsIam,
    #[error(transparent)]
    Jwt(#[from] JwtConfigError),
    #[error(transparent)]
    Kubernetes(#[from] KubernetesConfigError),
}

/// Checks that lictor can use an auth method of this type and `Config`. Its URLs are not contacted.
///
/// # Errors
/// [`AuthMethodError`], which quotes no secret.
pub fn check_method(kind: &str, config: &Value) -> Result<(), AuthMethodError> {
    Validator::new(kind, config).map(drop)
}

/// How an auth method validates bearer tokens.
#[derive(Debug)]
pub enum Validator {
    Jwt(Box<JwtValidator>),
    Kubernetes(Kubernetes),
}

impl Validator {
    pub(crate) fn new(kind: &str, config: &Value) -> Result<Self, AuthMethodError> {
        match kind {
            "jwt" => Ok(Self::Jwt(Box::new(JwtValidator::parse(config)?))),
            "kubernetes" => Ok(Self::Kubernetes(Kubernetes::parse(config)?)),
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
