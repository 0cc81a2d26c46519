//! Private keys in the encodings that openssl, cfssl and Vault write.

use crate::normalize::{Normalized, Role};
use crate::{der, secp521r1};
use p256::pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, alg_id};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{InconsistentKeys, SignatureAlgorithm, SignatureScheme};
use std::fmt;
use std::sync::Arc;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Why a private key cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("holds no private key in PEM form")]
    Missing,
    #[error("the private key is encrypted with a passphrase; decrypt it with `openssl pkey -in OLD -out NEW`")]
    Encrypted,
    #[error(
        "the private key is damaged or of an unsupported kind; use ECDSA on P-256, P-384 or P-521, Ed25519, or RSA with \
         2048, 3072 or 4096 bits"
    )]
    Unsupported,
}

/// An ECDSA, Ed25519 or RSA key.
#[derive(Clone)]
pub struct PrivateKey {
    pkcs8: Vec<u8>,
    kind: (&'static str, u32),
    pub(crate) signer: Arc<dyn SigningKey>,
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKey").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// Re-encodes an ECDSA key on `$curve` in PKCS #8 with its public key, which the input may lack but ring requires.
macro_rules! reencoded {
    ($curve:ident, $key:expr) => {
        match $key {
            PrivateKeyDer::Sec1(key) => $curve::SecretKey::from_sec1_der(key.secret_sec1_der()).ok(),
            key => $curve::SecretKey::from_pkcs8_der(key.secret_der()).ok(),
        }
        .and_then(|key| Some(key.to_pkcs8_der().ok()?.as_bytes().to_vec()))
    };
}

impl PrivateKey {
    /// Reads the first key of a PEM file, in PKCS #8, SEC 1 or PKCS #1. Other text and other blocks are skipped.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        let is_encrypted = || text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");
        match PrivateKeyDer::pem_slice_iter(text.as_bytes()).find_map(Result::ok) {
            Some(key) => Self::from_unlabelled(key.secret_der()),
            None if is_encrypted() => Err(KeyError::Encrypted),
            None => Err(KeyError::Missing),
        }
    }

    /// Reads a key in PKCS #8, DER.
    ///
    /// # Errors
    /// [`KeyError::Unsupported`].
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, KeyError> {
        Self::from_der(&PrivateKeyDer::Pkcs8(der.into()))
    }

    /// Reads a DER key and detects its encoding, as Go does: some tools write a PEM label that does not match it.
    pub(crate) fn from_unlabelled(der: &[u8]) -> Result<Self, KeyError> {
        Self::from_der(&PrivateKeyDer::try_from(der).or(Err(KeyError::Unsupported))?)
    }

    /// Reads a DER key in PKCS #8, SEC 1 or PKCS #1.
    ///
    /// # Errors
    /// [`KeyError::Unsupported`].
    pub fn from_der(key: &PrivateKeyDer<'_>) -> Result<Self, KeyError> {
        // Most keys need no other encoding, which takes far longer than a signature.
        if let PrivateKeyDer::Pkcs8(pkcs8) = key
            && let Ok(key) = Self::with_ring(pkcs8.secret_pkcs8_der().to_vec())
        {
            return Ok(key);
        }
        if let Some(pkcs8) = reencoded!(p256, key).or_else(|| reencoded!(p384, key)) {
            return Self::with_ring(pkcs8);
        }
        if let Some(pkcs8) = reencoded!(p521, key) {
            let signer = secp521r1::Key::from_pkcs8(&pkcs8).ok_or(KeyError::Unsupported)?;
            return Ok(Self { pkcs8, kind: ("ec", 521), signer: Arc::new(signer) });
        }
        match key {
            PrivateKeyDer::Pkcs1(key) => Self::with_ring(rsa_pkcs8(key.secret_pkcs1_der())),
            _ => Err(KeyError::Unsupported),
        }
    }

    fn with_ring(pkcs8: Vec<u8>) -> Result<Self, KeyError> {
        let signer = any_supported_type(&PrivateKeyDer::Pkcs8(pkcs8[..].into())).or(Err(KeyError::Unsupported))?;
        let kind = match signer.algorithm() {
            SignatureAlgorithm::RSA => rsa_bits(&*signer).map(|bits| ("rsa", bits)),
            SignatureAlgorithm::ED25519 => Some(("ed25519", 256)),
            _ if signer.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]).is_some() => Some(("ec", 256)),
            _ => Some(("ec", 384)),
        };
        Ok(Self { pkcs8, kind: kind.ok_or(KeyError::Unsupported)?, signer })
    }

    /// Generates a key on P-256, P-384 or P-521. `None` for other sizes, or if random bytes cannot be generated.
    pub fn generate_ec(bits: u32) -> Option<Self> {
        let algorithm = match bits {
            256 => &rcgen::PKCS_ECDSA_P256_SHA256,
            384 => &rcgen::PKCS_ECDSA_P384_SHA384,
            521 => {
                let mut scalar = [0; 66];
                ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut scalar).ok()?;
                // 521 bits: 65 bytes and one bit.
                scalar[0] &= 1;
                return Self::from_pkcs8(p521::SecretKey::from_slice(&scalar).ok()?.to_pkcs8_der().ok()?.as_bytes())
                    .ok();
            }
            _ => return None,
        };
        Self::from_pkcs8(rcgen::KeyPair::generate_for(algorithm).ok()?.serialized_der()).ok()
    }

    /// Generates an RSA key, which can take many seconds.
    pub fn generate_rsa(bits: u32) -> Option<Self> {
        let key = rsa::PrivateKey::new(&mut getrandom::SysRng, bits as usize).ok()?;
        Self::from_pkcs8(key.to_pkcs8_der().ok()?.as_bytes()).ok()
    }

    /// The key in PKCS #8, DER.
    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// The type (`ec`, `rsa` or `ed25519`) and the size in bits.
    #[cfg(test)]
    pub(crate) const fn kind(&self) -> (&'static str, u32) {
        self.kind
    }

    /// Pairs the key with its certificate chain for TLS.
    ///
    /// # Errors
    /// When the first certificate is unusable, or is for another key.
    pub fn certified(&self, chain: Vec<CertificateDer<'static>>) -> Result<CertifiedKey, rustls::Error> {
        let first = Normalized::new(chain.first().ok_or(rustls::Error::NoCertificatesPresented)?, Role::EndEntity);
        // Fails for a certificate that no peer could verify.
        let public = ParsedCertificate::try_from(&first.der)?.subject_public_key_info();
        if !self.has_public_key(&public) {
            return Err(InconsistentKeys::KeyMismatch.into());
        }
        Ok(CertifiedKey::new(chain, Arc::clone(&self.signer)))
    }

    /// Whether `info`, a `SubjectPublicKeyInfo` in DER, is the public half of this key.
    pub(crate) fn has_public_key(&self, info: &[u8]) -> bool {
        self.signer.public_key().is_some_and(|own| *own == *info)
    }
}

/// The type (`ec`, `rsa` or `ed25519`) and the size in bits of the key of a certificate in DER.
pub fn key_kind(certificate: &[u8]) -> Option<(&'static str, u32)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(match certificate.public_key().parsed().ok()? {
        PublicKey::RSA(key) => ("rsa", key.key_size().try_into().ok()?),
        // The coordinates of P-521 are padded to 528 bits.
        PublicKey::EC(point) => ("ec", u32::try_from(point.key_size()).ok()?.min(521)),
        _ => ("ed25519", 256),
    })
}

fn rsa_pkcs8(pkcs1: &[u8]) -> Vec<u8> {
    let version = yasna::construct_der(|writer| writer.write_u8(0));
    let key = yasna::construct_der(|writer| writer.write_bytes(pkcs1));
    der::sequence(&[version, der::sequence(&[alg_id::RSA_ENCRYPTION]), key])
}

fn rsa_bits(key: &dyn SigningKey) -> Option<u32> {
    let info = key.public_key()?;
    let (_, info) = SubjectPublicKeyInfo::from_der(&info).ok()?;
    info.parsed().ok()?.key_size().try_into().ok()
}
