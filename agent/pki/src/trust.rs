//! Verifies a peer's certificate chain and name.

use crate::der;
use crate::error::from_webpki;
use crate::normalize::{Normalized, OriginalSignature, Role};
use crate::provider::ALGORITHMS;
use crate::uri::UriConstraints;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DistinguishedName, Error};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath};
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Server,
    Client,
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        // The OIDs of anyExtendedKeyUsage, serverAuth and clientAuth (RFC 5280 §4.2.1.12).
        const ANY: KeyPurposeId<'_> = KeyPurposeId::new(&[0x55, 0x1d, 37, 0]);
        let required = KeyPurposeId::new(match self {
            Self::Server => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
            Self::Client => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
        });
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        if purposes.is_empty() || purposes.contains(&required) || purposes.contains(&ANY) {
            return Ok(());
        }
        Err(webpki::Error::RequiredEkuNotFoundContext(webpki::RequiredEkuNotFoundContext {
            required: match self {
                Self::Server => webpki::KeyUsage::server_auth(),
                Self::Client => webpki::KeyUsage::client_auth(),
            },
            present: purposes.iter().map(KeyPurposeId::to_decoded_oid).collect(),
        }))
    }
}

/// Trusted certificates. Each is accepted itself (pinning), and as an issuer if it is a CA.
#[derive(Clone, Debug, Default)]
pub struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    /// For each of `anchors`, the URI name constraints that were removed from it because webpki refuses them.
    uri_constraints: Vec<Option<UriConstraints>>,
    subjects: Vec<DistinguishedName>,
}

impl TrustStore {
    /// Skips certificates that cannot be parsed, so that one in a bundle does not disable the others.
    pub fn new<'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> Self {
        let mut store = Self::default();
        for certificate in certificates {
            let Ok(anchor) = webpki::anchor_from_trusted_cert(certificate) else { continue };
            store.subjects.push(DistinguishedName::in_sequence(&anchor.subject));
            store.certificates.push(certificate.clone());
            if !is_end_entity(certificate) {
                store.add_anchor(anchor.to_owned());
            }
        }
        store
    }

    fn add_anchor(&mut self, mut anchor: TrustAnchor<'static>) {
        // An anchor has its constraints without their tag and length.
        let split =
            anchor.name_constraints.as_ref().and_then(|fields| UriConstraints::split(&der::sequence(&[fields])));
        if let Some((_, others)) = &split {
            anchor.name_constraints = Some(others.concat().into());
        }
        self.uri_constraints.push(split.map(|(uris, _)| uris));
        self.anchors.push(anchor);
    }

    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// The subjects of the trusted certificates, from which a client chooses the certificate to present.
    pub(crate) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Verifies everything but the name.
    ///
    /// # Errors
    /// Why the certificate is not trusted.
    pub fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        if !self.certificates.iter().any(|trusted| trusted[..] == certificate[..]) {
            return verify_path(certificate, intermediates, self, usage, now).map_err(from_webpki);
        }
        // A pinned certificate needs no issuer. webpki checks its validity and usage before it looks for one.
        match verify_path(certificate, &[], &Self::default(), usage, now) {
            Err(webpki::Error::UnknownIssuer) => Ok(()),
            result => result.map_err(from_webpki),
        }
    }
}

/// Whether a certificate is not a CA. One without basic constraints is a CA if it is self-issued, as old roots are.
fn is_end_entity(certificate: &[u8]) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return false };
    match parsed.basic_constraints() {
        Ok(Some(constraints)) => !constraints.value.ca,
        _ => parsed.subject().as_raw() != parsed.issuer().as_raw(),
    }
}

fn verify_path(
    certificate: &[u8],
    intermediates: &[CertificateDer<'_>],
    store: &TrustStore,
    usage: Usage,
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let mut chain = vec![Normalized::new(certificate, Role::EndEntity)];
    chain.extend(intermediates.iter().map(|certificate| Normalized::new(certificate, Role::Intermediate)));
    let intermediates: Vec<_> =
        chain[1..].iter().map(|certificate| CertificateDer::from(&certificate.der[..])).collect();

    let wrapped: Vec<_> =
        ALGORITHMS.all.iter().map(|&algorithm| OriginalSignature { algorithm, chain: &chain }).collect();
    let algorithms: Vec<_> = wrapped.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();

    let end_entity = EndEntityCert::try_from(&chain[0].der)?;
    let check_uris = |path: &VerifiedPath<'_>| {
        if allows_uris(path, &chain, store) == Some(true) {
            Ok(())
        } else {
            Err(webpki::Error::NameConstraintViolation)
        }
    };
    end_entity
        .verify_for_usage(&algorithms, &store.anchors, &intermediates, now, usage, None, Some(&check_uris))
        .map(drop)
}

/// Whether the constraints of each CA in a path allow the URIs of all certificates below it.
fn allows_uris(path: &VerifiedPath<'_>, chain: &[Normalized<'_>], store: &TrustStore) -> Option<bool> {
    let mut below = vec![chain.first()?];
    let allow_all = |constraints: &UriConstraints, below: &[&Normalized<'_>]| {
        below.iter().all(|certificate| constraints.allow(&certificate.der))
    };
    for intermediate in path.intermediate_certificates() {
        // Compare pointers: certificates that differ only in URI constraints are equal once they are normalized.
        let issuer = chain.iter().find(|certificate| std::ptr::eq(&certificate.der[..], &intermediate.der()[..]))?;
        if !issuer.uri_constraints.iter().all(|constraints| allow_all(constraints, &below)) {
            return Some(false);
        }
        below.push(issuer);
    }
    let anchor = store.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()))?;
    Some(store.uri_constraints.get(anchor)?.iter().all(|constraints| allow_all(constraints, &below)))
}

/// Verifies that a certificate is valid for `name`.
///
/// # Errors
/// When none of the certificate's subject alternative names matches.
pub fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let normalized = Normalized::new(certificate, Role::EndEntity);
    match verify_server_name(&ParsedCertificate::try_from(&normalized.der)?, name) {
        Err(_) if has_short_wildcard(certificate, name) == Some(true) => Ok(()),
        result => result,
    }
}

/// Whether a wildcard over one label, such as `*.internal`, matches. webpki requires two labels.
fn has_short_wildcard(certificate: &[u8], name: &ServerName<'_>) -> Option<bool> {
    let ServerName::DnsName(name) = name else { return None };
    let (_, domain) = name.as_ref().trim_end_matches('.').split_once('.').filter(|(_, rest)| !rest.contains('.'))?;
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let wildcard = format!("*.{domain}");
    let mut names = parsed.subject_alternative_name().ok()??.value.general_names.iter();
    Some(names.any(|name| matches!(name, GeneralName::DNSName(name) if name.eq_ignore_ascii_case(&wildcard))))
}
