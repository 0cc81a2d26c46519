//! Signs certificates in the name of an existing CA.

use crate::{PrivateKey, der};
use rcgen::{CertificateParams, KeyIdMethod, PKCS_ED25519, PublicKeyData, SignatureAlgorithm};
use rustls::SignatureScheme;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, alg_id};
use x509_parser::extensions::ParsedExtension;

/// The signature that each kind of key makes.
const SCHEMES: [(SignatureScheme, AlgorithmIdentifier); 5] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, alg_id::ECDSA_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, alg_id::ECDSA_SHA384),
    (SignatureScheme::ECDSA_NISTP521_SHA512, alg_id::ECDSA_SHA512),
    (SignatureScheme::ED25519, alg_id::ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, alg_id::RSA_PKCS1_SHA256),
];

/// Why a CA cannot issue certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    #[error("the CA certificate cannot be read: it must be an X.509 certificate")]
    Certificate,
    #[error("the private key does not belong to the CA certificate")]
    KeyMismatch,
}

/// A CA certificate with its key.
///
/// [`rcgen::Issuer`] cannot sign on P-521, and holds each attribute of a name only once, so it changes a name such as
/// `DC=com, DC=example`. This type lets rcgen encode the certificate, and then supplies the issuer and the signature.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The CA's subject in DER.
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
    key: PrivateKey,
}

/// The subject key identifier of a certificate in DER.
pub fn subject_key_id(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

impl Issuer {
    /// Pairs a CA `certificate` in DER with its private key.
    pub fn new(certificate: &[u8], key: &PrivateKey) -> Result<Self, IssueError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).or(Err(IssueError::Certificate))?;
        if !key.has_public_key(parsed.public_key().raw) {
            return Err(IssueError::KeyMismatch);
        }
        let key_id = subject_key_id(certificate);
        Ok(Self { name: parsed.subject().as_raw().to_vec(), key_id, key: key.clone() })
    }

    /// Signs a certificate for the key `subject`. Its issuer is the CA's subject byte for byte, and its authority key
    /// identifier is the CA's subject key identifier, if there is one.
    ///
    /// # Errors
    /// If `params` cannot be encoded, or random bytes cannot be generated.
    pub fn sign(
        &self,
        params: CertificateParams,
        subject: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        self.complete(&self.draft(params, subject)?, None, None)
    }

    /// Makes a root certificate for a key.
    ///
    /// # Errors
    /// As [`Self::sign`].
    pub fn self_sign(mut params: CertificateParams, key: &PrivateKey) -> Result<CertificateDer<'static>, rcgen::Error> {
        let public = key.signer.public_key().ok_or(rcgen::Error::CouldNotParseKeyPair)?;
        let key_id = ring::digest::digest(&ring::digest::SHA256, &public).as_ref()[..20].to_vec();
        params.key_identifier_method = KeyIdMethod::PreSpecified(key_id.clone());
        let mut issuer = Self { name: Vec::new(), key_id: Some(key_id), key: key.clone() };
        let draft = issuer.draft(params, &Placeholder)?;
        // The subject is the sixth field of a TBSCertificate (RFC 5280 §4.1).
        let subject = fields(&draft).and_then(|fields| fields.get(5).copied());
        issuer.name = subject.ok_or(rcgen::Error::CouldNotParseCertificate)?.to_vec();
        issuer.complete(&draft, None, Some(&public))
    }

    /// Signs a certificate with the subject, key and key identifier of the CA certificate `other`, so that the
    /// certificates issued by `other` also chain up to this CA.
    ///
    /// # Errors
    /// As [`Self::sign`].
    pub fn cross_sign(
        &self,
        mut params: CertificateParams,
        other: &[u8],
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        let (_, parsed) = x509_parser::parse_x509_certificate(other).or(Err(rcgen::Error::CouldNotParseCertificate))?;
        if let Some(key_id) = subject_key_id(other) {
            params.key_identifier_method = KeyIdMethod::PreSpecified(key_id);
        }
        self.complete(
            &self.draft(params, &Placeholder)?,
            Some(parsed.subject().as_raw()),
            Some(parsed.public_key().raw),
        )
    }

    /// A certificate as rcgen encodes it, with a placeholder for its issuer and no signature.
    fn draft(&self, mut params: CertificateParams, subject: &impl PublicKeyData) -> Result<Vec<u8>, rcgen::Error> {
        params.use_authority_key_identifier_extension = self.key_id.is_some();
        let mut ca = CertificateParams::default();
        ca.key_identifier_method = KeyIdMethod::PreSpecified(self.key_id.clone().unwrap_or_default());
        Ok(params.signed_by(subject, &rcgen::Issuer::new(ca, Placeholder))?.der().to_vec())
    }

    /// Signs a draft. Its subject and its public key can be replaced by others in DER.
    fn complete(
        &self,
        draft: &[u8],
        subject: Option<&[u8]>,
        key: Option<&[u8]>,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        self.signed(draft, subject, key).map(CertificateDer::from).ok_or(rcgen::Error::RingUnspecified)
    }

    fn signed(&self, draft: &[u8], subject: Option<&[u8]>, key: Option<&[u8]>) -> Option<Vec<u8>> {
        let mut schemes = SCHEMES.iter();
        let (signer, id) = schemes.find_map(|(scheme, id)| Some((self.key.signer.choose_scheme(&[*scheme])?, id)))?;
        let algorithm = der::sequence(&[id]);
        let [version, serial, _algorithm, _issuer, validity, own_subject, own_key, ref rest @ ..] = fields(draft)?[..]
        else {
            return None;
        };
        let subject = subject.unwrap_or(own_subject);
        let key = key.unwrap_or(own_key);
        let body = der::sequence(&[&[version, serial, &algorithm, &self.name, validity, subject, key], rest].concat());
        let signature = signer.sign(&body).ok()?;
        let signature = yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
        Some(der::sequence(&[body, algorithm, signature]))
    }
}

/// The fields of the TBSCertificate, which is the part that the signature covers.
fn fields(certificate: &[u8]) -> Option<Vec<&[u8]>> {
    der::elements(der::elements(certificate)?.first()?)
}

/// A dummy key for draft certificates. It makes an empty signature.
struct Placeholder;

impl PublicKeyData for Placeholder {
    fn der_bytes(&self) -> &[u8] {
        &[]
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl rcgen::SigningKey for Placeholder {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(Vec::new())
    }
}
