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
mod provider;
mod secp521r1;
mod trust;
mod verifier;

pub use error::{describe, explain, tls_error};
pub use issuer::{IssueError, Issuer, subject_key_id};
pub use key::{KeyError, PrivateKey, key_kind};
pub use provider::{install_provider, provider};
pub use trust::{TrustStore, Usage, verify_name};
pub use verifier::{ClientTrust, ServerTrust};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// The certificates in a PEM file. Other text, other blocks and damaged blocks are skipped.
#[must_use]
pub fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect()
}

#[cfg(test)]
mod tests;
