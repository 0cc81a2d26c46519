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

impl Issuer {
    /// `certificate` is in DER.
    ///
    /// # Errors
    /// [`IssueError`].
    pub fn new(certificate: &[u8], key: &PrivateKey) -> Result<Self, IssueError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).or(Err(IssueError::Certificate))?;
        if !key.has_public_key(parsed.public_key().raw) {
            return Err(IssueError::KeyMismatch);
        }
        let key_id = parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        Ok(Self { name: parsed.subject().as_raw().to_vec(), key_id, key: key.clone() })
    }

    /// The CA's subject key identifier.
    #[must_use]
    pub fn key_id(&self) -> Option<&[u8]> {
        self.key_id.as_deref()
    }

    /// Signs a certificate for the key `subject`. Its issuer is the CA's subject byte for byte, and its authority key
    /// identifier is the CA's subject key identifier, if there is one.
    ///
    /// # Errors
    /// When `params` cannot be encoded, or the system gives no randomness.
    pub fn sign(
        &self,
        mut params: CertificateParams,
        subject: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        params.use_authority_key_identifier_extension = self.key_id.is_some();
        let mut ca = CertificateParams::default();
        ca.key_identifier_method = KeyIdMethod::PreSpecified(self.key_id.clone().unwrap_or_default());
        let draft = params.signed_by(subject, &rcgen::Issuer::new(ca, Placeholder))?;
        self.complete(draft.der()).map(CertificateDer::from).ok_or(rcgen::Error::RingUnspecified)
    }

    fn complete(&self, draft: &[u8]) -> Option<Vec<u8>> {
        let mut schemes = SCHEMES.iter();
        let (signer, id) = schemes.find_map(|(scheme, id)| Some((self.key.signer.choose_scheme(&[*scheme])?, id)))?;
        let algorithm = der::sequence(&[id]);
        let fields = der::elements(der::elements(draft)?.first()?)?;
        let [version, serial, _algorithm, _issuer, ref rest @ ..] = fields[..] else { return None };
        let body = der::sequence(&[&[version, serial, &algorithm, &self.name], rest].concat());
        let signature = signer.sign(&body).ok()?;
        let signature = yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
        Some(der::sequence(&[body, algorithm, signature]))
    }
}

/// The key of a draft, which has no signature.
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
