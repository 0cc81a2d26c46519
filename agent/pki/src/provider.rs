//! ring's provider for rustls, extended by the key exchanges and the pairs of curve and hash that it lacks.

use crate::{PrivateKey, secp521r1, x25519mlkem768};
use p256::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::digest;
use rustls::SignatureScheme;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, alg_id};
use rustls::sign::SigningKey;
use std::sync::Arc;
use webpki::ring as builtin;

/// The cryptography of every TLS connection.
pub fn provider() -> CryptoProvider {
    #[expect(deprecated, reason = "it lacks a post-quantum key exchange, which is added here")]
    let provider = rustls::crypto::ring::default_provider();
    // Clients send key shares for the first two groups. A P-384 share would make HTTPS checks several times as costly.
    let kx_groups = vec![&x25519mlkem768::Group, X25519, SECP256R1, SECP384R1, &secp521r1::Group];
    CryptoProvider { kx_groups, signature_verification_algorithms: ALGORITHMS, key_provider: &Keys, ..provider }
}

/// [`provider`] without P-384 and P-521, for connections to agents and mesh proxies. A rustls server without
/// X25519MLKEM768 chooses the slow P-384 if it is offered, which costs too much when a whole fleet reconnects.
pub fn peer_provider() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![&x25519mlkem768::Group, X25519, SECP256R1], ..provider() }
}

/// Makes [`provider`] the default of the process, unless there is one. reqwest cannot build a client without a default.
pub fn install_provider() {
    let _already_installed = provider().install_default();
}

pub(crate) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        builtin::ECDSA_P256_SHA256,
        builtin::ECDSA_P256_SHA384,
        &Ecdsa(Curve::P256, Hash::Sha512),
        builtin::ECDSA_P384_SHA256,
        builtin::ECDSA_P384_SHA384,
        &Ecdsa(Curve::P384, Hash::Sha512),
        &Ecdsa(Curve::P521, Hash::Sha256),
        &Ecdsa(Curve::P521, Hash::Sha384),
        &Ecdsa(Curve::P521, Hash::Sha512),
        builtin::ED25519,
        builtin::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        builtin::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        builtin::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
        builtin::RSA_PKCS1_2048_8192_SHA256,
        builtin::RSA_PKCS1_2048_8192_SHA384,
        builtin::RSA_PKCS1_2048_8192_SHA512,
        builtin::RSA_PKCS1_2048_8192_SHA256_ABSENT_PARAMS,
        builtin::RSA_PKCS1_2048_8192_SHA384_ABSENT_PARAMS,
        builtin::RSA_PKCS1_2048_8192_SHA512_ABSENT_PARAMS,
    ],
    // TLS 1.3 uses only the first algorithm of a scheme. In TLS 1.2 a scheme does not fix the curve.
    mapping: &[
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &[builtin::ECDSA_P384_SHA384, builtin::ECDSA_P256_SHA384, &Ecdsa(Curve::P521, Hash::Sha384)],
        ),
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &[builtin::ECDSA_P256_SHA256, builtin::ECDSA_P384_SHA256, &Ecdsa(Curve::P521, Hash::Sha256)],
        ),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[&Ecdsa(Curve::P521, Hash::Sha512), &Ecdsa(Curve::P384, Hash::Sha512), &Ecdsa(Curve::P256, Hash::Sha512)],
        ),
        (SignatureScheme::ED25519, &[builtin::ED25519]),
        (SignatureScheme::RSA_PSS_SHA512, &[builtin::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA384, &[builtin::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA256, &[builtin::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[builtin::RSA_PKCS1_2048_8192_SHA512]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[builtin::RSA_PKCS1_2048_8192_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[builtin::RSA_PKCS1_2048_8192_SHA256]),
    ],
};

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// ECDSA by RustCrypto.
#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let algorithm = match self.1 {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        let hash = digest::digest(algorithm, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash(hash.as_ref(), &$curve::ecdsa::Signature::from_der(signature)?))
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.or(Err(InvalidSignature))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        Ok(PrivateKey::from_unlabelled(key.secret_der())?.signer)
    }
}
