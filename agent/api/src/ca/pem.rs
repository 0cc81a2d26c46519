//! Certificates and keys as text (RFC 7468).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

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

/// Base64 in lines of 64.
pub(crate) fn wrapped(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    // 48 bytes are 64 characters.
    for line in der.chunks(48) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text + &format!("-----END {label}-----\n")
}
