//! Certificates and keys as text (RFC 7468).

use pem_rfc7468::LineEnding;

/// A certificate in DER as text.
pub fn certificate(der: &[u8]) -> String {
    wrapped("CERTIFICATE", der)
}

/// Several certificates in DER as one text.
pub fn certificates(certificates: &[impl AsRef<[u8]>]) -> String {
    certificates.iter().map(|der| certificate(der.as_ref())).collect()
}

/// A private key in SEC 1 form as text.
pub fn key(sec1: &[u8]) -> String {
    wrapped("EC PRIVATE KEY", sec1)
}

/// Encodes DER as a PEM block with this label.
pub(crate) fn wrapped(label: &str, der: &[u8]) -> String {
    pem_rfc7468::encode_string(label, LineEnding::LF, der)
        .expect("the label is a constant, and the bytes fit in memory")
}
