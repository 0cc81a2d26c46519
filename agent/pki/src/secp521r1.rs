//! Signing and key exchange on P-521 for rustls. ring lacks this curve.

use p521::ecdsa::signature::Signer as _;
use p521::elliptic_curve::ecdh::diffie_hellman;
use p521::pkcs8::DecodePrivateKey as _;
use p521::{PublicKey, SecretKey, ecdsa};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
/// The first byte of an uncompressed point, the only form that TLS allows.
const UNCOMPRESSED: u8 = 4;

#[derive(Clone, Debug)]
pub(crate) struct Key(ecdsa::SigningKey);

impl Key {
    pub(crate) fn from_pkcs8(der: &[u8]) -> Option<Self> {
        SecretKey::from_pkcs8_der(der).ok().map(|key| Self(key.into()))
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}

/// ECDHE on P-521. A TLS 1.2 server uses a P-521 certificate only with clients that offer this group (RFC 8422 §5.1).
#[derive(Debug)]
pub(crate) struct Group;

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut scalar = [0; 66];
        SystemRandom::new().fill(&mut scalar).or(Err(Error::FailedToGetRandomBytes))?;
        // 521 bits. The chance that they are not below the group's order is negligible.
        scalar[0] &= 1;
        let secret = SecretKey::from_slice(&scalar).or(Err(Error::FailedToGetRandomBytes))?;
        let public = ecdsa::VerifyingKey::from(secret.public_key()).to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct Exchange {
    secret: SecretKey,
    public: Vec<u8>,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        if !peer.starts_with(&[UNCOMPRESSED]) {
            return Err(PeerMisbehaved::InvalidKeyShare.into());
        }

        let point = PublicKey::from_sec1_bytes(peer).or(Err(PeerMisbehaved::InvalidKeyShare))?;
        let shared = diffie_hellman(self.secret.to_nonzero_scalar(), point.as_affine());
        Ok(SharedSecret::from(&shared.raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
