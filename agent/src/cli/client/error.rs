//! Converts the errors of the transport.

use crate::http_error::causes;
use lictor_client::ClientError;
use lictor_pki::{describe, tls_error};
use rustls::CertificateError;
use std::error::Error as _;

const UNKNOWN_ISSUER: &str = "no trusted CA signed it; name the one that did with -ca-file or CONSUL_CACERT";
const OTHER_NAME: &str = "it is for another name; say which with -tls-server-name or CONSUL_TLS_SERVER_NAME";

/// Whether the command failed to reach the agent because of its own TLS options.
pub(crate) const fn needs_tls_option(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Untrusted { needs_option: true, .. } | ClientError::NoTls { .. } | ClientError::Option { .. }
    )
}

fn untrusted(address: String, error: &CertificateError) -> ClientError {
    let (reason, needs_option) = match error {
        CertificateError::UnknownIssuer => (UNKNOWN_ISSUER.to_owned(), true),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            (OTHER_NAME.to_owned(), true)
        }
        other => (describe(&other.clone().into()), false),
    };
    ClientError::Untrusted { address, reason, needs_option }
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
        untrusted(address, fault)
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
