//! TLS configuration for clients of anything but lictor's server RPC port.

use crate::verifier::ServerTrust;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;

/// The application protocols of an HTTP client.
pub const HTTP: &[&str] = &["h2", "http/1.1"];

/// `identity` is presented to servers that ask for a certificate, and `protocols` are offered by ALPN.
pub fn config(trust: ServerTrust, identity: Option<Arc<SingleCertAndKey>>, protocols: &[&str]) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(crate::provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("the provider supports each version");
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    // A resumed session would hide that the server's certificate has expired.
    config.resumption = Resumption::disabled();
    config
}
