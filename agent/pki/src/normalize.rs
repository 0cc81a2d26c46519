//! Lets webpki validate certificates that Go accepts and the profile of the public web forbids.
//!
//! webpki is given an equivalent certificate, while [`OriginalSignature`] has the issuer's signature verified over the
//! bytes that were signed. Names, keys, times, usages and constraints on issuers are never changed:
//!
//! - Version 1 becomes version 3 without extensions, which cannot issue certificates.
//! - An end entity loses `CA:TRUE`, which `openssl req -x509` sets by default.
//! - Policies are no longer critical. They restrict a path only if the verifier or a `policyConstraints` extension
//!   demands a policy (RFC 5280 §6.1). lictor demands none, and that extension stays unsupported.

use crate::der;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use std::borrow::Cow;
use yasna::Tag;

const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The number of fields of a version 1 certificate, which has neither a version nor extensions.
const VERSION_1_FIELDS: usize = 6;
/// The first byte of the field `[3] extensions`.
const EXTENSIONS: u8 = 0xa3;
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 19];
/// The value of `basicConstraints` for `CA:FALSE`.
const NOT_A_CA: &[u8] = &[4, 2, 0x30, 0];
/// `certificatePolicies`, `policyMappings` and `inhibitAnyPolicy`.
const POLICIES: [&[u8]; 3] = [&[6, 3, 0x55, 0x1d, 32], &[6, 3, 0x55, 0x1d, 33], &[6, 3, 0x55, 0x1d, 54]];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    EndEntity,
    Intermediate,
    /// Only the public key is read, so no extension matters.
    KeyHolder,
}

/// A certificate as webpki is to see it.
#[derive(Debug)]
pub(crate) struct Normalized<'a> {
    pub(crate) der: CertificateDer<'a>,
    /// The signed part of `der` and that of the original, if they differ.
    bodies: Option<(Vec<u8>, &'a [u8])>,
}

impl<'a> Normalized<'a> {
    /// A malformed certificate stays as it is, for webpki to refuse.
    pub(crate) fn new(certificate: &'a [u8], role: Role) -> Self {
        Self::rewritten(certificate, role).unwrap_or_else(|| Self { der: certificate.into(), bodies: None })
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
        let body = match fields.split_last()? {
            (last, others) if last.starts_with(&[EXTENSIONS]) => {
                der::sequence(&[others, &[&extensions(last, role)?]].concat())
            }
            _ if fields.len() == VERSION_1_FIELDS => der::sequence(&[&[VERSION_3], &fields[..]].concat()),
            _ => return None,
        };
        (body != original).then(|| Self {
            der: der::sequence(&[body.as_slice(), algorithm, signature]).into(),
            bodies: Some((body, original)),
        })
    }
}

fn extensions(field: &[u8], role: Role) -> Option<Vec<u8>> {
    let [list] = der::elements(field)?[..] else { return None };
    let mut kept = Vec::new();
    for extension in der::elements(list)? {
        match der::elements(extension)?[..] {
            _ if role == Role::KeyHolder => {}
            [BASIC_CONSTRAINTS, .., value] if role == Role::EndEntity && value != NOT_A_CA => {}
            [id, _critical, value] if POLICIES.contains(&id) => kept.push(Cow::Owned(der::sequence(&[id, value]))),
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
        let mut bodies = self.chain.iter().filter_map(|certificate| certificate.bodies.as_ref());
        let signed = bodies.find(|(rewritten, _)| rewritten == message).map_or(message, |(_, original)| original);
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
