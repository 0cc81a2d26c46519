//! Why a request has failed.

use super::TIMEOUT;
use lictor_client::Response;
use lictor_pki::{describe, tls_error};
use rustls::CertificateError;
use std::error::Error as _;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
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
    Untrusted { address: String, reason: String },
    #[error("the agent at {address} did not answer within {}s", TIMEOUT.as_secs())]
    Timeout { address: String },
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        status: u16,
        body: String,
        /// The rule that the client's token lacks.
        missing_rule: Option<String>,
    },
    #[error(
        "the answer of {address} broke off: {cause}; if that is no agent's HTTP address, name one with -http-addr or CONSUL_HTTP_ADDR"
    )]
    Broken { address: String, cause: String },
    #[error("the answer of {address} is not what was expected: {cause}")]
    Decode { address: String, cause: String },
    #[error("{option}: {problem}")]
    Option { option: &'static str, problem: String },
}

impl From<Response> for ClientError {
    fn from(response: Response) -> Self {
        let body = String::from_utf8_lossy(&response.body).trim_end().to_owned();
        Self::Status { status: response.status, body, missing_rule: response.missing_rule() }
    }
}

impl ClientError {
    /// Its text with the rule that the token lacks, if that is its cause.
    pub(crate) fn message_with_missing_rule(&self) -> String {
        match self {
            Self::Status { missing_rule: Some(rule), .. } => format!("{self}; add this rule to the token: {rule}"),
            _ => self.to_string(),
        }
    }

    /// Whether the agent knows nothing of that name.
    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status: 404, .. })
    }

    /// Whether the same request may succeed later. A request that the agent does not understand never will.
    pub(crate) const fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Timeout { .. } | Self::Broken { .. } => true,
            Self::Status { status, .. } => !matches!(status, 400 | 404 | 405),
            Self::NoTls { .. } | Self::Untrusted { .. } | Self::Decode { .. } | Self::Option { .. } => false,
        }
    }
}

/// The innermost cause, which is the most specific.
pub(crate) fn causes(error: &reqwest::Error) -> String {
    if let Some(error) = tls_error(error) {
        return describe(error);
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.downcast_ref::<std::io::Error>().map_or_else(|| cause.to_string(), lictor_base::cause::cause)
}

/// Why a certificate is not trusted, and the remedy.
fn explain_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => {
            "no trusted CA signed it; name the one that did with -ca-file or CONSUL_CACERT".to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "it is for another name; say which with -tls-server-name or CONSUL_TLS_SERVER_NAME".to_owned()
        }
        other => describe(&other.clone().into()),
    }
}

fn names_no_port(address: &str) -> bool {
    let rest = address.strip_prefix("http://").or_else(|| address.strip_prefix("https://"));
    rest.map(|rest| rest.split('/').next().unwrap_or_default())
        .is_some_and(|host| host.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()))
}

pub(super) fn failure(address: &str, error: &reqwest::Error) -> ClientError {
    let address = address.to_owned();
    let fault = tls_error(error);
    if let Some(rustls::Error::InvalidMessage(_)) = fault {
        ClientError::NoTls { address }
    } else if let Some(rustls::Error::InvalidCertificate(fault)) = fault {
        ClientError::Untrusted { address, reason: explain_certificate_error(fault) }
    } else if let Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) = fault {
        ClientError::Option { option: "-client-cert", problem: format!("{address} requires one, with -client-key") }
    } else if error.is_connect() {
        let port_hint = if names_no_port(&address) { "; no port is named, and agents listen on 8500" } else { "" };
        ClientError::Unreachable { cause: causes(error) + port_hint, address }
    } else if error.is_timeout() {
        ClientError::Timeout { address }
    } else {
        let has_source = error.source().is_some();
        ClientError::Broken { address, cause: if has_source { causes(error) } else { error.to_string() } }
    }
}
