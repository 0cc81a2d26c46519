//! Why a discovery failed.

use crate::arguments::SyntaxError;
use crate::client::ClientError;
use std::path::PathBuf;
use std::time::Duration;

/// Why a discovery failed. The messages are safe to log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error("{0}")]
    Argument(&'static str),
    #[error("cannot read {}: {cause}", path.display())]
    File { path: PathBuf, cause: String },
    #[error("the credential program {program:?} {cause}")]
    Program { program: String, cause: String },
    #[error("the kubeconfig file {0}")]
    Kubeconfig(&'static str),
    /// No credentials, region or project were found.
    #[error("found no {what}{}: {remedy}", cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default())]
    Missing { what: &'static str, cause: Option<String>, remedy: &'static str },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the request to {api} failed: {cause}")]
    Request { api: &'static str, cause: ClientError },
    #[error("{api} answered {status}: check the credentials, and that they allow {permissions}")]
    Denied { api: &'static str, status: String, is_forbidden: bool, permissions: &'static str },
    #[error("{api} answered {status}")]
    Status { api: &'static str, status: String },
    #[error("the response of {0} cannot be decoded: check the endpoint")]
    Response(&'static str),
    #[error("the list has too many pages or items: select fewer machines")]
    TooLong,
    #[error("the cluster has more than {0} objects of this kind, which is not supported")]
    TooMany(usize),
    #[error("the search did not finish within {0:?}")]
    Timeout(Duration),
    #[error("no running machine matches and has an address")]
    NoMatch,
}

impl Error {
    /// Whether the credentials are valid, but lack a permission.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Denied { is_forbidden: true, .. })
    }
}
