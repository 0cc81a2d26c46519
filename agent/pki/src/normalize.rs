//! Lets webpki validate certificates that Go accepts and the profile of the public web forbids.
//!
//! webpki is given an equivalent certificate, while [`OriginalSignature`] has the issuer's signature verified over the
//! bytes that were signed. Names, keys, times and usages are never changed:
//!
//! - Version 1 becomes version 3 without extensions, which cannot issue certificates.
//! - An end entity loses `CA:TRUE`, which `openssl req -x509` sets by default.
//! - Policies are no longer critical. They restrict a path only if the verifier or a `policyConstraints` extension
//!   demands a policy (RFC 5280 §6.1). lictor demands none, and that extension stays unsupported.
//! - An intermediate loses its constraints on URIs, which the caller must apply.

use crate::der;
use crate::uri::UriConstraints;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use std::borrow::Cow;
use yasna::Tag;

const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The number of fields of a version 1 certificate, which has neither a version nor extensions.
const VERSION_1_FIELDS: usize = 6;
/// The first byte of the field `[3] extensions`.
const EXTENSIONS: u8 = 0xa3;
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 30];
/// The value of `basicConstraints` for `CA:FALSE`.
const NOT_A_CA: &[u8] = &[4, 2, 0x30, 0];
/// `certificatePolicies`, `policyMappings` and `inhibitAnyPolicy`.
const POLICIES: [&[u8]; 3] = [&[6, 3, 0x55, 0x1d, 32], &[6, 3, 0x55, 0x1d, 33], &[6, 3, 0x55, 0x1d, 54]];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    EndEntity,
    Intermediate,
    /// A certificate of which only the public key is read, so that no extension matters.
    KeyHolder,
}

/// A certificate as it is passed to webpki, rewritten if necessary.
#[derive(Debug)]
pub(crate) struct Normalized<'a> {
    pub(crate) der: CertificateDer<'a>,
    pub(crate) uri_constraints: Vec<UriConstraints>,
    /// The signed part (`TBSCertificate`) of the original certificate, if rewriting has changed it.
    original_body: Option<&'a [u8]>,
}

impl<'a> Normalized<'a> {
    /// Rewrites a certificate for its role. A malformed one is left unchanged, so that webpki refuses it.
    pub(crate) fn new(certificate: &'a [u8], role: Role) -> Self {
        Self::rewritten(certificate, role).unwrap_or_else(|| Self {
            der: certificate.into(),
            uri_constraints: Vec::new(),
            original_body: None,
        })
    }

    /// The certificate without its extensions, for reading its key. A client that skips verification must not fail at
    /// an unsupported extension.
    pub(crate) fn key_only(certificate: &'a [u8]) -> CertificateDer<'a> {
        Self::new(certificate, Role::KeyHolder).der
    }

    fn rewritten(certificate: &'a [u8], role: Role) -> Option<Self> {
        let [original, algorithm, signature] = der::elements(certificate)?[..] else { return None };
        // No signature covers the outer tag and length, so rewriting must not repair them.
        if der::sequence(&[original, algorithm, signature]) != certificate {
            return None;
        }

        let fields = der::elements(original)?;
        let mut uri_constraints = Vec::new();
        let body = match fields.split_last()? {
            (last, others) if last.starts_with(&[EXTENSIONS]) => {
                der::sequence(&[others, &[&extensions(last, role, &mut uri_constraints)?]].concat())
            }
            _ if fields.len() == VERSION_1_FIELDS => der::sequence(&[&[VERSION_3], &fields[..]].concat()),
            _ => return None,
        };

        (body != original).then(|| Self {
            der: der::sequence(&[body.as_slice(), algorithm, signature]).into(),
            uri_constraints,
            original_body: Some(original),
        })
    }
}

fn extensions(field: &[u8], role: Role, uri_constraints: &mut Vec<UriConstraints>) -> Option<Vec<u8>> {
    let [list] = der::elements(field)?[..] else { return None };
    let mut kept = Vec::new();
    for extension in der::elements(list)? {
        match der::elements(extension)?[..] {
            _ if role == Role::KeyHolder => {}
            [BASIC_CONSTRAINTS, .., value] if role == Role::EndEntity && value != NOT_A_CA => {}
            [id, _critical, value] if POLICIES.contains(&id) => kept.push(Cow::Owned(der::sequence(&[id, value]))),
            [NAME_CONSTRAINTS, .., value] if role == Role::Intermediate => {
                match UriConstraints::split(der::content(value)?) {
                    Some((uris, others)) => {
                        uri_constraints.push(uris);
                        let value = yasna::construct_der(|writer| writer.write_bytes(&der::sequence(&others)));
                        kept.push(Cow::Owned(der::sequence(&[NAME_CONSTRAINTS, &value])));
                    }
                    None => kept.push(Cow::Borrowed(extension)),
                }
            }
            _ => kept.push(Cow::Borrowed(extension)),
        }
    }

    let list = der::sequence(&kept);
    Some(yasna::construct_der(|writer| writer.write_tagged(Tag::context(3), |writer| writer.write_der(&list))))
}

/// An algorithm that verifies the signature of a rewritten certificate over its original.
#[derive(Debug)]
pub(crate) struct OriginalSignature<'a> {
    pub(crate) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(crate) chain: &'a [Normalized<'a>],
}

impl SignatureVerificationAlgorithm for OriginalSignature<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // Compare pointers: two certificates with different constraints may be equal once they are rewritten.
        let holder = self.chain.iter().find(|certificate| certificate.der.as_ptr_range().contains(&message.as_ptr()));
        let signed = holder.and_then(|certificate| certificate.original_body).unwrap_or(message);
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
