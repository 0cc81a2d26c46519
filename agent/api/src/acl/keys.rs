//! Public keys that verify JWTs, from PEM and from JSON Web Key Sets (RFC 7517).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier as _;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::Value;

/// Maximum number of keys in a fetched set. A token without a key id is tried against each.
const KEYS_MAX: usize = 128;

#[derive(Debug)]
enum Key {
    /// `RSAPublicKey` in DER.
    Rsa(Vec<u8>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Keys, each with its id if it has one.
#[derive(Debug, Default)]
pub struct KeySet(Vec<(Option<String>, Key)>);

/// Why a document is not a usable key set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("the response is not a JSON Web Key Set")]
    Syntax,
    #[error("the key set has more than {KEYS_MAX} keys")]
    TooMany,
}

/// A signature, and what it covers.
pub(super) struct Signed<'a> {
    pub(super) algorithm: String,
    pub(super) key_id: Option<String>,
    pub(super) message: &'a [u8],
    pub(super) signature: Vec<u8>,
}

impl KeySet {
    /// Reads public keys or certificates in PEM. The error is the position of one that is neither.
    pub(super) fn from_pem(pems: &[String]) -> Result<Self, usize> {
        let keys = pems.iter().enumerate().map(|(at, pem)| Ok((None, Key::from_pem(pem).ok_or(at)?)));
        keys.collect::<Result<_, _>>().map(Self)
    }

    /// Reads a JSON Web Key Set. Keys that cannot verify a signature are ignored (RFC 7517 §5).
    pub fn from_jwks(document: &[u8]) -> Result<Self, KeySetError> {
        let document: Value = serde_json::from_slice(document).or(Err(KeySetError::Syntax))?;
        let keys = match document.get("keys") {
            Some(Value::Array(keys)) => &keys[..],
            // Go encodes an empty set like this.
            Some(Value::Null) => &[],
            _ => return Err(KeySetError::Syntax),
        };
        let keys = keys.iter().filter_map(|jwk| Some((jwk["kid"].as_str().map(str::to_owned), Key::from_jwk(jwk)?)));
        let keys: Vec<_> = keys.take(KEYS_MAX + 1).collect();
        if keys.len() > KEYS_MAX { Err(KeySetError::TooMany) } else { Ok(Self(keys)) }
    }

    pub(super) fn verifies(&self, signed: &Signed<'_>) -> bool {
        let may_match = |id: &Option<String>| id.is_none() || signed.key_id.is_none() || *id == signed.key_id;
        self.0.iter().any(|(id, key)| may_match(id) && key.verifies(signed))
    }
}

impl Key {
    fn from_pem(pem: &str) -> Option<Self> {
        if let Ok(certificate) = CertificateDer::from_pem_slice(pem.as_bytes()) {
            return Self::from_der(x509_parser::parse_x509_certificate(&certificate).ok()?.1.public_key().raw);
        }
        Self::from_der(&SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).ok()?)
    }

    /// Reads a `SubjectPublicKeyInfo` (RFC 5280).
    fn from_der(info: &[u8]) -> Option<Self> {
        let (algorithm, curve, key) = yasna::parse_der(info, |reader| {
            reader.read_sequence(|reader| {
                let (algorithm, curve) = reader.next().read_sequence(|reader| {
                    let algorithm = reader.next().read_oid()?;
                    // The algorithm's parameters: a curve's OID, absent, or NULL for RSA.
                    let parameters = reader.read_optional(|reader| reader.read_der())?.unwrap_or_default();
                    Ok((algorithm, yasna::parse_der(&parameters, |reader| reader.read_oid()).ok()))
                })?;
                let (key, _) = reader.next().read_bitvec_bytes()?;
                Ok((algorithm, curve, key))
            })
        })
        .ok()?;

        let curve = curve.map(|curve| curve.components().clone()).unwrap_or_default();
        match (&algorithm.components()[..], &curve[..]) {
            ([1, 2, 840, 113_549, 1, 1, 1], _) => Some(Self::Rsa(key)),
            ([1, 2, 840, 10_045, 2, 1], [1, 2, 840, 10_045, 3, 1, 7]) => Some(Self::P256(key)),
            ([1, 2, 840, 10_045, 2, 1], [1, 3, 132, 0, 34]) => Some(Self::P384(key)),
            ([1, 2, 840, 10_045, 2, 1], [1, 3, 132, 0, 35]) => Some(Self::P521(key)),
            ([1, 3, 101, 112], _) => Some(Self::Ed25519(key)),
            _ => None,
        }
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        if jwk["use"] == "enc" {
            return None;
        }

        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok();
        // Some issuers drop the leading zeros of a coordinate.
        let point = |size: usize| {
            let x = bytes("x")?;
            let y = bytes("y")?;
            Some([vec![4], vec![0; size.checked_sub(x.len())?], x, vec![0; size.checked_sub(y.len())?], y].concat())
        };

        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let numbers = [bytes("n")?, bytes("e")?];
                Some(Self::Rsa(yasna::construct_der(|writer| {
                    writer.write_sequence(|writer| {
                        numbers.iter().for_each(|number| writer.next().write_bigint_bytes(number, true));
                    });
                })))
            }
            ("EC", Some("P-256")) => point(32).map(Self::P256),
            ("EC", Some("P-384")) => point(48).map(Self::P384),
            ("EC", Some("P-521")) => point(66).map(Self::P521),
            ("OKP", Some("Ed25519")) => bytes("x").map(Self::Ed25519),
            _ => None,
        }
    }

    /// Whether this key has made the signature, by an algorithm of its own kind.
    fn verifies(&self, signed: &Signed<'_>) -> bool {
        let (algorithm, key): (&dyn VerificationAlgorithm, _) = match (self, signed.algorithm.as_str()) {
            (Self::Rsa(key), "RS256") => (&signature::RSA_PKCS1_2048_8192_SHA256, key),
            (Self::Rsa(key), "RS384") => (&signature::RSA_PKCS1_2048_8192_SHA384, key),
            (Self::Rsa(key), "RS512") => (&signature::RSA_PKCS1_2048_8192_SHA512, key),
            (Self::Rsa(key), "PS256") => (&signature::RSA_PSS_2048_8192_SHA256, key),
            (Self::Rsa(key), "PS384") => (&signature::RSA_PSS_2048_8192_SHA384, key),
            (Self::Rsa(key), "PS512") => (&signature::RSA_PSS_2048_8192_SHA512, key),
            (Self::P256(key), "ES256") => (&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), "ES384") => (&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::P521(key), "ES512") => return verify_p521(key, signed).is_ok(),
            (Self::Ed25519(key), "EdDSA") => (&signature::ED25519, key),
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, key).verify(signed.message, &signed.signature).is_ok()
    }
}

/// Verifies a P-521 signature with the `p521` crate, because ring lacks this curve.
fn verify_p521(key: &[u8], signed: &Signed<'_>) -> Result<(), p521::ecdsa::Error> {
    let signature = p521::ecdsa::Signature::from_slice(&signed.signature)?;
    p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify(signed.message, &signature)
}
