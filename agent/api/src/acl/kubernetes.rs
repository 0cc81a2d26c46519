//! The `kubernetes` auth method: the API server validates service account tokens (TokenReview).

use super::jwt::{Jwt, JwtError};
use super::transport::{Endpoint, Request, RequestError, Transport, fetch_json};
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::Secret;
use serde::Serialize;
use serde_json::{Value, json};

const FIELDS: [&str; 3] = ["Host", "CACert", "ServiceAccountJWT"];
/// The annotation of a service account that replaces the account's name in binding rules.
const NAME_ANNOTATION: &str = "consul.hashicorp.com/service-name";
/// Maximum number of characters that are quoted from the API server's reason for a refusal.
const REASON_MAX: usize = 200;
const EXPIRED: &str = "has expired: use the token of a Secret of the type kubernetes.io/service-account-token";

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum KubernetesConfigError {
    #[error("error decoding config: {0}")]
    Field(#[from] BadField),
    #[error("error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: {0}")]
    Unknown(String),
    #[error("Config.{0} is required")]
    Missing(&'static str),
    #[error("Config.Host must be a host, a host and port, or an HTTP or HTTPS URL")]
    Host,
    #[error("error parsing kubernetes ca cert: Config.CACert holds no certificate in PEM")]
    Certificate,
    #[error("Config.ServiceAccountJWT is not a valid JWT: {0}")]
    Jwt(JwtError),
    #[error("Config.ServiceAccountJWT {EXPIRED}")]
    Expired,
}

/// Why a bearer token is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum ReviewError {
    #[error("token review failed: {0}; check Host and CACert, and that ServiceAccountJWT may create tokenreviews")]
    Review(RequestError),
    #[error("token review failed: {0}; ServiceAccountJWT {EXPIRED}")]
    Expired(RequestError),
    #[error("lookup failed: {0}")]
    Refused(String),
    #[error("lookup failed: service account jwt not valid")]
    Unauthenticated,
    #[error("lookup failed: username returned is not a service account")]
    NotServiceAccount,
    #[error("the {0} of the service account is not a string; check that Host is a Kubernetes API server")]
    NotText(&'static str),
    #[error("annotation lookup failed: {0}; check that ServiceAccountJWT may get serviceaccounts")]
    Annotation(RequestError),
}

/// The service account that a reviewed token belongs to. Binding rules see its fields below `serviceaccount`.
#[derive(Debug, Default, Serialize)]
pub struct ServiceAccount {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// The user name in Kubernetes, which no annotation changes.
    #[serde(skip)]
    pub(super) user: String,
}

/// An API server, and the token with which lictor calls it.
#[derive(Debug)]
pub struct Kubernetes {
    pub(super) endpoint: Endpoint,
    reviewer: Secret,
    /// When lictor's own token (`ServiceAccountJWT`) expires, in Unix seconds.
    expiry: Option<u64>,
}

impl Kubernetes {
    pub(super) fn parse(config: &Value) -> Result<Self, KubernetesConfigError> {
        let object = Object::of(config)?;
        let is_known = |name: &str| FIELDS.iter().any(|field| field.eq_ignore_ascii_case(name));
        if let Some((name, _)) = object.iter().find(|(name, _)| !is_known(name)) {
            return Err(KubernetesConfigError::Unknown(name.to_owned()));
        }

        let [host, ca, reviewer] = FIELDS.map(|field| match object.string(field)? {
            text if text.is_empty() => Err(KubernetesConfigError::Missing(field)),
            text => Ok(text),
        });
        let url = host.map(|host| if host.contains("://") { host } else { format!("https://{host}") })?;
        let endpoint = Endpoint { url, ca: ca? };
        if !endpoint.is_http() {
            return Err(KubernetesConfigError::Host);
        }
        if !endpoint.has_valid_ca() {
            return Err(KubernetesConfigError::Certificate);
        }

        let reviewer = reviewer?.trim().to_owned();
        let expiry = Jwt::parse(&reviewer).map_err(KubernetesConfigError::Jwt)?.expiry();
        Ok(Self { endpoint, reviewer: reviewer.into(), expiry })
    }

    /// When `ServiceAccountJWT` expires, in Unix seconds.
    pub const fn expiry(&self) -> Option<u64> {
        self.expiry
    }

    pub(crate) fn has_expired(&self, unix_s: u64) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= unix_s)
    }

    /// Attributes a failed review to the expiry of `ServiceAccountJWT`, if it has expired by the local clock.
    pub(super) fn explain(&self, error: ReviewError, unix_s: u64) -> ReviewError {
        match error {
            ReviewError::Review(cause) if self.has_expired(unix_s) => ReviewError::Expired(cause),
            other => other,
        }
    }

    /// Asks the API server whose token this is.
    pub(super) async fn review(&self, transport: &dyn Transport, bearer: &str) -> Result<ServiceAccount, ReviewError> {
        let review =
            json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": bearer}});
        let request = self.request("/apis/authentication.k8s.io/v1/tokenreviews", Some(&review));
        let review = fetch_json(transport, request).await.map_err(ReviewError::Review)?;

        let status = &review["status"];
        if let Some(reason) = status["error"].as_str().filter(|reason| !reason.is_empty()) {
            let reason = reason.replace(bearer, "hidden").replace(self.reviewer.reveal(), "hidden");
            return Err(ReviewError::Refused(reason.chars().take(REASON_MAX).collect()));
        }
        if status["authenticated"] != true {
            return Err(ReviewError::Unauthenticated);
        }

        let user = status["user"]["username"].as_str().unwrap_or_default();
        let names = user.strip_prefix("system:serviceaccount:").and_then(|names| names.split_once(':'));
        let names = names.filter(|(namespace, name)| is_object_name(namespace) && is_object_name(name));
        let (namespace, name) = names.ok_or(ReviewError::NotServiceAccount)?;

        let request = self.request(&format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}"), None);
        let account = fetch_json(transport, request).await.map_err(ReviewError::Annotation)?;
        let text = |value: &Value, field, default: &str| match value {
            Value::Null => Ok(default.to_owned()),
            Value::String(text) => Ok(text.clone()),
            _ => Err(ReviewError::NotText(field)),
        };
        Ok(ServiceAccount {
            namespace: namespace.to_owned(),
            name: text(&account["metadata"]["annotations"][NAME_ANNOTATION], NAME_ANNOTATION, name)?,
            uid: text(&status["user"]["uid"], "uid", "")?,
            user: user.to_owned(),
        })
    }

    fn request(&self, path: &str, body: Option<&Value>) -> Request {
        let body = body.map(|body| ("application/json", body.to_string().into()));
        Request { body, ..Request::get(self.endpoint.below(path)) }.with_bearer(self.reviewer.reveal())
    }
}

/// Whether a name is valid in Kubernetes, and so is safe as a segment of a path.
fn is_object_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
}
