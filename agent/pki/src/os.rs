//! What differs between systems.

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

/// Whether the system's own verifier accepts a server's chain under this name.
///
/// Windows downloads most roots only when that verifier needs them, so its store lacks them until then. The call blocks
/// during the download.
#[cfg(windows)]
pub(crate) fn verifier_accepts(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    now: UnixTime,
) -> bool {
    use rustls::client::danger::ServerCertVerifier as _;
    // These replace the system's roots.
    if ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|variable| std::env::var_os(variable).is_some()) {
        return false;
    }
    rustls_platform_verifier::Verifier::new(crate::provider().into())
        .and_then(|verifier| verifier.verify_server_cert(certificate, intermediates, name, &[], now))
        .is_ok()
}

/// Other systems have all their roots in their store.
#[cfg(not(windows))]
pub(crate) const fn verifier_accepts(
    _certificate: &CertificateDer<'_>,
    _intermediates: &[CertificateDer<'_>],
    _name: &ServerName<'_>,
    _now: UnixTime,
) -> bool {
    false
}
