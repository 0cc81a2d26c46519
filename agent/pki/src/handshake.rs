//! Verifies that a peer holds the key of its certificate, for implementations of rustls's verifier traits.

use crate::normalize::{Normalized, Role};
use crate::provider::ALGORITHMS;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme, crypto};

/// # Errors
/// When the signature is not that of the certificate's key.
pub(crate) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls12_signature(message, &Normalized::key_only(certificate), signature, &ALGORITHMS)
}

/// # Errors
/// When the signature is not that of the certificate's key.
pub(crate) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls13_signature(message, &Normalized::key_only(certificate), signature, &ALGORITHMS)
}

#[must_use]
pub(crate) fn schemes() -> Vec<SignatureScheme> {
    ALGORITHMS.supported_schemes()
}

/// Fails for a certificate that no peer could verify.
pub(crate) fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(ParsedCertificate::try_from(&Normalized::new(certificate, Role::EndEntity).der)?.subject_public_key_info())
}
