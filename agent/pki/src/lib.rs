//! Private keys, signature algorithms and certificate checks for lictor.
//!
//! [`provider`] is the cryptography of every TLS connection. [`PrivateKey`] and [`certificates`] read PEM, and an
//! [`Issuer`] signs certificates. [`ServerTrust`] and [`ClientTrust`] verify a peer against a [`TrustStore`], and
//! [`client::config`] configures a client. [`describe`] puts the errors into words. The only I/O is that
//! [`ServerTrust::System`] reads the machine's certificates.
//!
//! The aim is to accept what Go accepts. Paths are validated by webpki, and signatures by ring or RustCrypto.

pub mod client;
mod der;
mod error;
mod issuer;
mod key;
mod normalize;
mod os;
mod provider;
mod secp521r1;
mod trust;
mod uri;
mod verifier;
mod x25519mlkem768;

pub use error::{describe, explain, tls_error};
pub use issuer::{IssueError, Issuer, subject_key_id};
pub use key::{KeyError, PrivateKey, key_kind};
pub use provider::{install_provider, peer_provider, provider};
pub use rustls::pki_types::UnixTime;
pub use trust::{TrustStore, Usage, verify_name};
pub use verifier::{ClientTrust, ServerTrust};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// The certificates in a PEM file. Other text, other blocks and damaged blocks are skipped.
pub fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect()
}

/// The start and the end of a certificate's life, as Unix times in seconds.
pub fn validity(certificate: &[u8]) -> Option<(u64, u64)> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let dates = parsed.validity();
    Some((dates.not_before.timestamp().try_into().unwrap_or(0), dates.not_after.timestamp().try_into().ok()?))
}

#[cfg(test)]
mod tests;
