//! The CA of a datacenter that has no key for its root. Its key is generated there, and never leaves its servers.
//!
//! Its certificate is signed by the primary datacenter or by Vault.

use super::authority::{PublicKey, SKEW, date, fingerprint, issuer, root, serial_of};
use bytes::Bytes;
use lictor_catalog::Authority;
use rcgen::{BasicConstraints, DnType, Error, IsCa, KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256, SerialNumber};
use ring::digest;

/// A key for an intermediate CA.
pub struct IntermediateKey {
    /// A point on P-256, uncompressed.
    pub public: Vec<u8>,
    /// PKCS #8, DER.
    pub private: Bytes,
}

/// Generates a key on P-256.
///
/// # Errors
/// If the system's random number generator fails.
pub fn generate() -> Result<IntermediateKey, Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    Ok(IntermediateKey { public: key.public_key_raw().to_vec(), private: key.serialize_der().into() })
}

impl IntermediateKey {
    /// A certificate signing request in PEM, which proves only that the key is held.
    pub fn request(&self) -> Result<String, Error> {
        let request = rcgen::CertificateParams::default().serialize_request(&KeyPair::try_from(&*self.private)?)?;
        Ok(super::pem::wrapped("CERTIFICATE REQUEST", request.der()))
    }
}

/// A copy of `signer` whose leaf certificates expire no later than it does, if it is an intermediate CA.
pub fn limited(signer: &Authority, store: &lictor_catalog::Store, unix_s: u64) -> Authority {
    let mut signer = signer.clone();
    if !store.intermediates().is_empty() {
        let left = std::time::Duration::from_secs(signer.not_after.saturating_sub(unix_s).max(SKEW));
        signer.signing.leaf_life = signer.signing.leaf_life.min(left);
    }
    signer
}

/// The intermediate CA for a public key, signed by `parent`. It can sign no further CA.
///
/// # Errors
/// When the parent's private key is invalid.
pub fn sign(parent: &Authority, datacenter: &str, key: &[u8], unix_s: u64) -> Result<Authority, Error> {
    // An intermediate is renewed at half its lifetime, and must outlast the last leaf that it signs.
    let life = parent.signing.intermediate_life.max(parent.signing.leaf_life.saturating_mul(3));
    let not_before = unix_s.saturating_sub(SKEW);
    let not_after = unix_s.saturating_add(life.as_secs());
    let key_id = digest::digest(&digest::SHA256, key).as_ref()[..20].to_vec();

    let mut params = root(parent.trust_domain)?;
    params.distinguished_name.push(DnType::OrganizationalUnitName, format!("datacenter {datacenter}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.not_before = date(not_before);
    params.not_after = date(not_after);
    params.serial_number = Some(SerialNumber::from_slice(&serial_of(key)));
    params.key_identifier_method = KeyIdMethod::PreSpecified(key_id.clone());

    let certificate = issuer(parent)?.sign(params, &PublicKey(key))?;
    Ok(Authority {
        trust_domain: parent.trust_domain,
        id: fingerprint(&certificate),
        key_id: key_id.into(),
        not_before,
        not_after,
        certificate: Bytes::copy_from_slice(&certificate),
        ..Authority::default()
    })
}
