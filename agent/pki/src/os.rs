//! What differs between systems.

use rustls::pki_types::CertificateDer;

/// The roots that count as the system's although its store may lack them.
///
/// Windows downloads most roots only when its own verifier needs them, so Mozilla's stand in for those. That verifier
/// is not used, since it would block a thread of the runtime during its downloads.
#[cfg(windows)]
pub(crate) fn implied_roots() -> &'static [CertificateDer<'static>] {
    let is_replaced = ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|variable| std::env::var_os(variable).is_some());
    if is_replaced { &[] } else { webpki_root_certs::TLS_SERVER_ROOT_CERTS }
}

#[cfg(not(windows))]
pub(crate) const fn implied_roots() -> &'static [CertificateDer<'static>] {
    &[]
}
