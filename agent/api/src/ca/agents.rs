//! The operator's CA for TLS between agents, and the certificates that it signs. The cluster's own CA, which signs for
//! services and client agents, is separate (`authority.rs`).

use super::authority::{PublicKey, date, der, generate, named, sec1, trust_domain};
use super::pem;
use lictor_pki::{IssueError, Issuer, PrivateKey, TrustStore, Usage};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, Error, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair,
    KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::InconsistentKeys;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::net::IpAddr;
use std::time::Duration;
use uuid::Uuid;
use x509_parser::extensions::GeneralName;

/// One day in seconds.
const DAY: u64 = 24 * 3600;
/// Certificates are backdated by this many seconds, for machines whose clocks are behind the operator's.
const SKEW: u64 = 3600;

/// A certificate and its private key, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemPair {
    pub certificate: String,
    pub key: String,
}

/// The parameters of a new CA.
#[derive(Clone, Debug, Default)]
pub struct CaOptions {
    /// The common name; empty to derive one from the serial number.
    pub name: String,
    pub days: u32,
    /// The only domains that the CA may sign for; empty to allow any.
    pub domains: Vec<String>,
    pub trust_domain: Option<Uuid>,
}

/// The parameters of a new certificate.
#[derive(Clone, Debug, Default)]
pub struct CertificateOptions {
    /// The DNS names. The first is also the common name.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub days: u32,
    /// Whether the certificate is for agents, which use it both as TLS servers and as TLS clients.
    pub for_agents: bool,
}

impl CertificateOptions {
    /// Adds the names and addresses of a certificate in PEM, if it can be read.
    pub fn add_names_of(&mut self, certificate: &[u8]) {
        let Ok(der) = CertificateDer::from_pem_slice(certificate) else { return };
        self.add_names_of_der(&der);
    }

    pub fn add_names_of_der(&mut self, certificate: &[u8]) {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return };
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return };
        for name in &names.value.general_names {
            match *name {
                GeneralName::DNSName(name) if self.names.iter().all(|known| known != name) => {
                    self.names.push(name.to_owned())
                }
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                    self.addresses.extend(address.ok().filter(|address| !self.addresses.contains(address)));
                }
                _ => {}
            }
        }
    }
}

/// Why a certificate was not made.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    #[error("the CA's certificate cannot be read: it must be in PEM form")]
    Certificate,
    #[error("the CA's key cannot be read: it must be an unencrypted ECDSA, Ed25519 or RSA key in PEM form")]
    Key,
    #[error(
        "the CA's own certificate does not cover it ({}): does the key belong to it, and are these names allowed?",
        lictor_pki::describe(.0)
    )]
    NotCovered(rustls::Error),
    #[error("{0:?} cannot stand in a certificate")]
    Name(String),
    #[error(transparent)]
    Making(#[from] Error),
}

/// A random serial number of 16 bytes, which DER keeps positive.
fn serial() -> Result<[u8; 16], Error> {
    let mut serial = [0; 16];
    SystemRandom::new().fill(&mut serial).map_err(|_unspecified| Error::RingUnspecified)?;
    serial[0] = serial[0] & 0x7f | 0x40;
    Ok(serial)
}

fn valid_for(params: &mut CertificateParams, days: u32, unix_s: u64) {
    params.not_before = date(unix_s.saturating_sub(SKEW));
    params.not_after = date(unix_s + u64::from(days) * DAY);
}

/// Generates a self-signed CA.
pub fn generate_ca(options: &CaOptions, unix_s: u64) -> Result<PemPair, SigningError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = ca_params(options, unix_s)?.self_signed(&key)?;
    let private = sec1(key.serialized_der(), key.public_key_raw()).ok_or(Error::CouldNotParseKeyPair)?;
    Ok(PemPair { certificate: pem::certificate(certificate.der()), key: pem::key(&private) })
}

/// Generates a CA, and its certificate cross-signed by `old`, with which peers that trust only `old` accept the new CA.
pub fn generate_successor(old: &PemPair, days: u32, unix_s: u64) -> Result<(PemPair, String), SigningError> {
    let options = CaOptions { days, ..CaOptions::default() };
    let new = generate_ca(&options, unix_s)?;
    let (root, issuer) = issuer_of(old)?;
    let cross_signed = issuer.cross_sign(ca_params(&options, unix_s)?, &der(&new.certificate))?;
    // Verify a trial certificate, because the old CA's path length limit may be 0.
    let trial = certify(&CertificateOptions { days, ..CertificateOptions::default() }, &new, unix_s)?;
    verify_chain(&root, &der(&trial.certificate).to_vec().into(), std::slice::from_ref(&cross_signed), unix_s)?;
    Ok((new, pem::certificate(&cross_signed)))
}

/// The certificate in `authority` that belongs to its key, in PEM. The pair may hold several CA certificates.
pub fn signing_certificate(authority: &PemPair) -> Result<String, SigningError> {
    issuer_of(authority).map(|(root, _)| pem::certificate(&root))
}

fn issuer_of(authority: &PemPair) -> Result<(CertificateDer<'static>, Issuer), SigningError> {
    with_issuer(authority, |root, issuer| Ok((root.clone(), issuer)))
}

/// Calls `attempt` with each certificate of `authority` that matches its key, and returns the first success.
fn with_issuer<T>(
    authority: &PemPair,
    attempt: impl Fn(&CertificateDer<'static>, Issuer) -> Result<T, SigningError>,
) -> Result<T, SigningError> {
    let key = PrivateKey::from_pem(&authority.key).or(Err(SigningError::Key))?;
    let roots = lictor_pki::certificates(authority.certificate.as_bytes());
    let attempts = roots.iter().map(|root| match Issuer::new(root, &key) {
        Ok(issuer) => attempt(root, issuer),
        Err(IssueError::Certificate) => Err(SigningError::Certificate),
        Err(IssueError::KeyMismatch) => Err(SigningError::NotCovered(InconsistentKeys::KeyMismatch.into())),
    });
    attempts.min_by_key(Result::is_err).unwrap_or(Err(SigningError::Certificate))
}

fn ca_params(options: &CaOptions, unix_s: u64) -> Result<CertificateParams, SigningError> {
    let serial = serial()?;
    let mut params = CertificateParams::default();
    valid_for(&mut params, options.days, unix_s);
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params.distinguished_name = match options.name.as_str() {
        "" => named(&format!("Consul Agent CA {}", u128::from_be_bytes(serial))),
        name => named(name),
    };

    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    if let Some(id) = options.trust_domain {
        params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(format!("spiffe://{}", trust_domain(id)))?)];
    }
    if !options.domains.is_empty() {
        let permitted_subtrees = options.domains.iter().cloned().map(GeneralSubtree::DnsName).collect();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    Ok(params)
}

/// Makes a certificate and signs it as `authority`. Of several CA certificates, the one that belongs to the key is
/// used.
///
/// # Errors
/// [`SigningError`], also when the CA may not sign for these names.
pub fn certify(options: &CertificateOptions, authority: &PemPair, unix_s: u64) -> Result<PemPair, SigningError> {
    with_issuer(authority, |root, issuer| sign(options, root, &issuer, unix_s))
}

fn sign(
    options: &CertificateOptions,
    root: &CertificateDer<'static>,
    issuer: &Issuer,
    unix_s: u64,
) -> Result<PemPair, SigningError> {
    let mut params = CertificateParams::default();
    valid_for(&mut params, options.days, unix_s);
    params.serial_number = Some(SerialNumber::from_slice(&serial()?));
    params.distinguished_name = named(options.names.first().map_or("", String::as_str));

    for name in &options.names {
        let written = Ia5String::try_from(name.as_str()).map_err(|_bad| SigningError::Name(name.clone()))?;
        params.subject_alt_names.push(SanType::DnsName(written));
    }
    params.subject_alt_names.extend(options.addresses.iter().copied().map(SanType::IpAddress));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    if options.for_agents {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    }

    let key = generate()?;
    let certificate = issuer.sign(params, &PublicKey(&key.public))?;
    verify_chain(root, &certificate, &[], unix_s)?;
    Ok(PemPair { certificate: pem::certificate(&certificate), key: pem::key(&key.private) })
}

/// Verifies the certificate against the root, as a peer would.
fn verify_chain(
    root: &CertificateDer<'static>,
    signed: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    unix_s: u64,
) -> Result<(), SigningError> {
    let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
    TrustStore::new([root]).verify(signed, intermediates, Usage::Client, now).map_err(SigningError::NotCovered)
}

/// From when to when a certificate in DER is valid, in seconds since 1970; `None` if it cannot be read.
pub fn validity(certificate: &[u8]) -> Option<(u64, u64)> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or_default();
    Some((seconds(parsed.validity().not_before), seconds(parsed.validity().not_after)))
}

/// Whole days until the last of these certificates in PEM expires.
pub fn days_left(certificates: &str, unix_s: u64) -> u64 {
    let certificates = lictor_pki::certificates(certificates.as_bytes());
    let expiry = certificates.iter().filter_map(|certificate| Some(validity(certificate)?.1)).max();
    expiry.unwrap_or_default().saturating_sub(unix_s) / DAY
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn authority(domains: &[&str]) -> PemPair {
        let domains = domains.iter().map(|domain| (*domain).to_owned()).collect();
        generate_ca(&CaOptions { days: 10, domains, ..CaOptions::default() }, NOW).expect("an authority")
    }

    fn server(names: &[&str]) -> CertificateOptions {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        CertificateOptions { names, addresses: vec![[127, 0, 0, 1].into()], days: 5, for_agents: true }
    }

    #[test]
    fn a_clock_that_is_behind_accepts_a_new_certificate() {
        let ca = authority(&[]);
        let signed = certify(&server(&["a"]), &ca, NOW).expect("signed");
        let der = |pair: &PemPair| CertificateDer::from_pem_slice(pair.certificate.as_bytes()).expect("PEM");
        assert!(verify_chain(&der(&ca), &der(&signed), &[], NOW - SKEW).is_ok());
        assert!(verify_chain(&der(&ca), &der(&signed), &[], NOW - SKEW - 1).is_err());
    }

    #[test]
    fn a_renewal_keeps_names_and_addresses_once() {
        let mut former = server(&["a", "b"]);
        former.addresses.push("fd00::1".parse().expect("an address"));
        let mut renewal = server(&["a"]);
        renewal.add_names_of(certify(&former, &authority(&[]), NOW).expect("signed").certificate.as_bytes());
        assert_eq!((renewal.names, renewal.addresses), (former.names, former.addresses));
    }

    #[test]
    fn an_authority_signs_for_the_domains_it_is_for() {
        let any = authority(&[]);
        let limited = authority(&["consul", "localhost"]);
        for authority in [&any, &limited] {
            let made = certify(&server(&["server.dc1.consul", "localhost"]), authority, NOW).expect("signed");
            assert!(made.key.starts_with("-----BEGIN EC PRIVATE KEY-----\n"), "{}", made.key.len());
        }
        certify(&server(&["elsewhere.example"]), &any, NOW).expect("signed");
        let refused = certify(&server(&["elsewhere.example"]), &limited, NOW).expect_err("another domain");
        assert!(matches!(refused, SigningError::NotCovered(_)), "{refused}");
    }

    #[test]
    fn a_key_of_another_authority_and_rubbish_are_told_apart() {
        let ours = authority(&[]);
        let other = authority(&[]);
        let refused = |certificate: &str, key: &str| {
            let pair = PemPair { certificate: certificate.to_owned(), key: key.to_owned() };
            certify(&server(&["a"]), &pair, NOW).expect_err("unusable")
        };
        assert!(matches!(refused(&ours.certificate, &other.key), SigningError::NotCovered(_)));
        assert!(matches!(refused("rubbish", &ours.key), SigningError::Certificate));
        assert!(matches!(refused(&ours.certificate, &ours.certificate), SigningError::Key));
        let refused = certify(&server(&["é"]), &ours, NOW).expect_err("no such names");
        assert!(refused.to_string().contains("\"é\""), "{refused}");
    }
}
