//! The I/O that logins need from the process.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lictor_base::cause::BoxError;
use lictor_base::time::Instant;
use lictor_catalog::model::Secret;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use std::fmt::Debug;
use std::time::Duration;

/// Maximum duration of a request, with its redirects and its body.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response body in bytes.
pub const RESPONSE_MAX: usize = 1 << 20;

/// Reaches identity providers over HTTP.
pub trait Transport: Debug + Send + Sync {
    /// Sends a request, and returns the status and body of the response or the cause of the failure.
    ///
    /// It must keep to [`REQUEST_TIMEOUT`] and [`RESPONSE_MAX`], and follow no redirect if the request has credentials
    /// or a body. The cause is shown to anonymous callers, so it must quote nothing of the request.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<(u16, Bytes), BoxError>>;

    /// Runs a task to its end, even if the login that started it is cancelled.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    fn now(&self) -> Instant;

    /// Sleeps. The default returns at once, so that a login fails instead of waiting for the next fetch of keys.
    fn sleep(&self, _duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// A request for JSON.
#[derive(Debug)]
pub struct Request {
    pub endpoint: Endpoint,
    /// The value of the `Authorization` header.
    pub authorization: Option<Secret>,
    /// The media type and the content to post; `None` for a GET.
    pub body: Option<(&'static str, Secret)>,
}

impl Request {
    pub(super) const fn get(endpoint: Endpoint) -> Self {
        Self { endpoint, authorization: None, body: None }
    }

    pub(super) fn with_bearer(self, token: &str) -> Self {
        Self { authorization: Some(format!("Bearer {token}").into()), ..self }
    }
}

/// A URL, and the CAs that verify its server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub url: String,
    /// The CA certificates in PEM; empty to use the system's.
    pub ca: String,
}

impl Endpoint {
    /// Another URL with the same CAs.
    pub(super) fn at(&self, url: String) -> Self {
        Self { url, ca: self.ca.clone() }
    }

    /// A path, which starts with a slash, below this URL.
    pub(super) fn below(&self, path: &str) -> Self {
        self.at(format!("{}{path}", self.url.trim_end_matches('/')))
    }

    pub(super) fn is_http(&self) -> bool {
        let scheme = self.url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        matches!(scheme.as_deref(), Some("http" | "https"))
    }

    pub(super) fn has_valid_ca(&self) -> bool {
        self.ca.is_empty() || CertificateDer::from_pem_slice(self.ca.as_bytes()).is_ok()
    }
}

/// Why an identity provider gave no usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The cause is text, since a failure is cached and compared.
    #[error("the request failed: {0}")]
    Transport(String),
    #[error("the response has status {0}")]
    Status(u16),
    #[error("the response is not JSON")]
    Syntax,
}

/// The status and the body of the response.
pub(super) async fn send(transport: &dyn Transport, request: Request) -> Result<(u16, Bytes), RequestError> {
    transport.send(request).await.map_err(|cause| RequestError::Transport(cause.to_string()))
}

/// The body of a successful response.
pub(super) async fn fetch(transport: &dyn Transport, request: Request) -> Result<Bytes, RequestError> {
    match send(transport, request).await? {
        (200..300, body) => Ok(body),
        (status, _) => Err(RequestError::Status(status)),
    }
}

pub(super) async fn fetch_json(transport: &dyn Transport, request: Request) -> Result<Value, RequestError> {
    serde_json::from_slice(&fetch(transport, request).await?).or(Err(RequestError::Syntax))
}
