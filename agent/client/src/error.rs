//! Why a request has failed, and whether another attempt can succeed.

use crate::TIMEOUT;

/// Why a request to an agent has failed. `kind` classifies the failure, and `is_temporary` says whether to retry.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "no agent answers at {address} ({cause}); start one, for example with \"lictor agent -dev\", or name another \
         with -http-addr or CONSUL_HTTP_ADDR"
    )]
    Unreachable { address: String, cause: String },
    #[error(
        "what answers at {address} speaks no TLS: name the port for HTTPS, or say http:// in -http-addr or CONSUL_HTTP_ADDR and \
         leave CONSUL_HTTP_SSL out"
    )]
    NoTls { address: String },
    #[error("the certificate of {address} is not trusted: {reason}")]
    Untrusted {
        address: String,
        reason: String,
        /// Whether a different CA or server name in the client's options could verify the certificate.
        needs_option: bool,
    },
    #[error("the agent at {address} did not answer within {}s", TIMEOUT.as_secs())]
    Timeout { address: String },
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        status: u16,
        body: String,
        /// The ACL rule that the client's token lacks.
        missing_rule: Option<String>,
        /// Whether a write may have been applied despite the error.
        is_outcome_unknown: bool,
    },
    #[error(
        "the answer of {address} broke off: {cause}; if that is no agent's HTTP address, name one with -http-addr or CONSUL_HTTP_ADDR"
    )]
    Broken { address: String, cause: String },
    #[error("the answer of {address} is not what was expected: {cause}")]
    Decode { address: String, cause: String },
    #[error("{option}: {problem}")]
    Option { option: &'static str, problem: String },
    /// The response omits what the token may not read.
    #[error("{reason}")]
    Filtered { reason: String, missing_rule: String },
    /// A temporary failure, detected by the code that uses this crate.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent error, detected by the code that uses this crate.
    #[error("{0}")]
    Invalid(String),
}

/// The class of a `ClientError`, by which a caller decides whether to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The same request may succeed later.
    Unavailable,
    /// The token is unknown or lacks a permission. An agent that reaches no server may report this for a valid token.
    Denied,
    /// Any other status, such as 401 from a proxy. Treated as fatal at startup, and as temporary afterwards.
    Unexpected,
    /// The request or the client's settings are wrong.
    Invalid,
}

impl ClientError {
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Status { status: 403, .. } | Self::Filtered { .. } => ErrorKind::Denied,
            Self::Status { status: 408 | 429 | 500.., .. } | Self::Unavailable(_) => ErrorKind::Unavailable,
            Self::Status { status: 400 | 404 | 405, .. } | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Status { .. } => ErrorKind::Unexpected,
            Self::Unreachable { .. } | Self::Timeout { .. } | Self::Broken { .. } => ErrorKind::Unavailable,
            Self::NoTls { .. } | Self::Untrusted { .. } | Self::Decode { .. } | Self::Option { .. } => {
                ErrorKind::Invalid
            }
        }
    }

    pub fn is_temporary(&self) -> bool {
        self.kind() != ErrorKind::Invalid
    }

    pub fn is_denied(&self) -> bool {
        self.kind() == ErrorKind::Denied
    }

    /// Whether this is an agent's 403 for the token. Only the body distinguishes it from another server's 403.
    pub fn is_token_refusal(&self) -> bool {
        const MARKS: [&str; 3] = ["ACL", "Permission denied", "token"];
        matches!(self, Self::Status { status: 403, body, .. } if MARKS.iter().any(|mark| body.contains(mark)))
    }

    /// Whether the response had the status 404.
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: 404, .. })
    }

    /// The ACL rule that the token lacks, if that caused the error.
    pub fn missing_rule(&self) -> Option<&str> {
        match self {
            Self::Status { missing_rule: Some(rule), .. } | Self::Filtered { missing_rule: rule, .. } => Some(rule),
            _ => None,
        }
    }

    pub fn message_with_missing_rule(&self) -> String {
        self.missing_rule()
            .map_or_else(|| self.to_string(), |rule| format!("{self}; add this rule to the token: {rule}"))
    }

    /// The error text for a proxy to show. It says that a status is the agent's, lest it be taken for an upstream's.
    pub fn reason(&self) -> String {
        match self {
            Self::Status { status, body, .. } => format!("the agent responded {status} ({body:.1024})"),
            _ => self.to_string(),
        }
    }
}
