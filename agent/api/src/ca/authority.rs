//! Certificates: the root of a cluster, and what it signs for services and client agents. Private keys are
//! generated only here, with the system's randomness; the results are plain values.
//!
//! Generated keys are ECDSA over P-256, as in Consul, unless the operator asks for another root (`rotation.rs`).

use super::identity::{AgentIdentity, Identity, ROOT_NAME};
use bytes::Bytes;
use lictor_catalog::model::Signing;
use lictor_catalog::{Authority, Index};
use lictor_pki::{IssueError, Issuer, KeyError, PrivateKey};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber, SignatureAlgorithm,
};
use ring::digest;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use time::OffsetDateTime;
use uuid::Uuid;

/// Allowed clock difference between two machines, in seconds.
pub(super) const SKEW: u64 = 60;
/// Maximum length of a common name in characters (X.520).
const COMMON_NAME_MAX: usize = 64;

/// The characters that a path segment may have unescaped (RFC 3986 §2.3).
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The certificate of a service. The private part of its key stays with the agent that generated it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub service: String,
    pub uri: String,
    pub serial: Vec<u8>,
    pub der: Vec<u8>,
    /// The start of the validity period, in Unix seconds.
    pub not_before: u64,
    pub not_after: u64,
}

/// A key for a certificate.
#[derive(Clone, Debug)]
pub struct Key {
    /// A point on P-256, uncompressed.
    pub public: Vec<u8>,
    /// In SEC 1 form, DER.
    pub private: Vec<u8>,
}

/// The serial number of a cluster's first root. Earlier releases used 1; such a root keeps its original subject name.
pub const FIRST_SERIAL: u64 = 2;

/// The SPIFFE trust domain with this ID, which names a cluster in certificates.
pub(crate) fn trust_domain(id: Uuid) -> String {
    format!("{id}.consul")
}

/// Creates a root certificate with a new key.
#[cfg(test)]
pub(crate) fn generate_root(trust_domain: Uuid, signing: Signing, unix_s: u64) -> Result<Authority, Error> {
    let key = PrivateKey::generate_ec(256).ok_or(Error::RingUnspecified)?;
    self_signed(trust_domain, &key, &signing, 1, unix_s)
}

/// Creates a root certificate for this key.
pub(super) fn self_signed(
    trust_domain: Uuid,
    key: &PrivateKey,
    signing: &Signing,
    serial: u64,
    unix_s: u64,
) -> Result<Authority, Error> {
    let not_before = unix_s.saturating_sub(SKEW);
    let not_after = unix_s + signing.root_life.as_secs();

    let mut params = root(trust_domain)?;
    params.not_before = date(not_before);
    params.not_after = date(not_after);
    params.serial_number = Some(serial.into());
    if serial > FIRST_SERIAL {
        // Give each root its own name: some verifiers treat a certificate with its issuer's name as self-signed.
        params.distinguished_name.push(DnType::OrganizationalUnitName, format!("root {serial}"));
    }

    let certificate = Issuer::self_sign(params, key)?;
    Ok(Authority {
        trust_domain,
        id: fingerprint(&certificate),
        key_id: lictor_pki::subject_key_id(&certificate).unwrap_or_default().into(),
        serial,
        not_before,
        not_after,
        certificate: Bytes::copy_from_slice(&certificate),
        key: Bytes::copy_from_slice(key.pkcs8()),
        signing: signing.clone(),
        create_index: Index(0),
        modify_index: Index(0),
    })
}

/// The certificate of `new` as signed by `old`, in DER.
pub(super) fn cross_sign(old: &Authority, new: &Authority) -> Result<Bytes, Error> {
    let mut params = root(new.trust_domain)?;
    params.not_before = date(new.not_before);
    params.not_after = date(new.not_after);
    params.serial_number = Some(SerialNumber::from_slice(&serial_of(&new.certificate)));
    Ok(Bytes::copy_from_slice(&issuer(old)?.cross_sign(params, &new.certificate)?))
}

pub(super) fn issuer(authority: &Authority) -> Result<Issuer, Error> {
    let key = PrivateKey::from_pkcs8(&authority.key).or(Err(Error::CouldNotParseKeyPair))?;
    Issuer::new(&authority.certificate, &key).or(Err(Error::CouldNotParseCertificate))
}

/// A serial number from the hash of something that is signed only once. The top bit is cleared because DER would need
/// another byte for it.
pub(super) fn serial_of(unique: &[u8]) -> Vec<u8> {
    let mut serial = digest::digest(&digest::SHA256, unique).as_ref()[..16].to_vec();
    serial[0] = serial[0] & 0x7f | 0x40;
    serial
}

/// Why a root cannot be imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    #[error("its private key cannot be used: {0}")]
    Key(#[from] KeyError),
    #[error(transparent)]
    Issuer(#[from] IssueError),
}

/// An existing root with its key, both in PEM. It has the default settings, and neither serial number nor indexes.
pub fn import(trust_domain: Uuid, certificate: &str, key: &str) -> Result<Authority, ImportError> {
    let root = without_key(trust_domain, certificate).ok_or(IssueError::Certificate)?;
    let key = PrivateKey::from_pem(key)?;
    Issuer::new(&root.certificate, &key)?;
    Ok(Authority { key: Bytes::copy_from_slice(key.pkcs8()), ..root })
}

/// As [`import`], for a root without its private key, which can only verify. `None` if the text holds no certificate.
pub fn without_key(trust_domain: Uuid, certificate: &str) -> Option<Authority> {
    let certificate = der(certificate);
    let (not_before, not_after) = super::agents::validity(&certificate)?;
    let id = fingerprint(&certificate);
    let key_id = lictor_pki::subject_key_id(&certificate).unwrap_or_default().into();
    Some(Authority { trust_domain, id, key_id, not_before, not_after, certificate, ..Authority::default() })
}

/// The first certificate of a PEM text in DER; empty if there is none.
pub fn der(pem: &str) -> Bytes {
    lictor_pki::certificates(pem.as_bytes()).first().map(|der| Bytes::copy_from_slice(der)).unwrap_or_default()
}

pub(super) fn fingerprint(certificate: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, certificate).as_ref())
}

pub(super) fn root(trust_domain: Uuid) -> Result<CertificateParams, Error> {
    let uri = format!("spiffe://{}", self::trust_domain(trust_domain));
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(uri)?)];
    params.distinguished_name = named(&format!("{ROOT_NAME}{trust_domain}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Signs a certificate for a service with this public key, and these further DNS names.
///
/// # Errors
/// When the CA's private key is invalid, or a name cannot stand in a certificate.
pub fn certify(
    authority: &Authority,
    datacenter: &str,
    service: &str,
    dns_names: &[String],
    key: &[u8],
    unix_s: u64,
) -> Result<Certificate, Error> {
    let domain = trust_domain(authority.trust_domain);
    let name = utf8_percent_encode(service, SEGMENT);
    let uri = format!("spiffe://{domain}/ns/default/dc/{datacenter}/svc/{name}");

    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(uri.as_str())?)];
    for name in dns_names {
        params.subject_alt_names.push(match name.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(Ia5String::try_from(name.as_str())?),
        });
    }
    params.distinguished_name = named(&service.chars().take(COMMON_NAME_MAX).collect::<String>());

    let signed = sign(authority, params, key, unix_s)?;
    let Signed { serial, der, not_before, not_after } = signed;
    Ok(Certificate { service: service.to_owned(), uri, serial, der, not_before, not_after })
}

/// Signs a certificate, in DER, for a client agent with this public key. It is valid for `localhost`, the loopback
/// addresses, and the given names and addresses.
///
/// # Errors
/// When a name cannot stand in a certificate.
pub fn certify_agent(
    authority: &Authority,
    datacenter: &str,
    identity: &AgentIdentity,
    names: &[String],
    addresses: &[IpAddr],
    key: &[u8],
    unix_s: u64,
) -> Result<Vec<u8>, Error> {
    let domain = trust_domain(authority.trust_domain);
    let node = utf8_percent_encode(&identity.node, SEGMENT);
    let uri = format!("spiffe://{domain}/agent/client/dc/{datacenter}/id/{node}");

    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if let Some(token) = identity.token {
        params.distinguished_name.push(DnType::OrganizationalUnitName, token.to_string());
    }

    params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(uri)?)];
    for name in ["localhost"].into_iter().chain(names.iter().map(String::as_str)) {
        params.subject_alt_names.push(SanType::DnsName(Ia5String::try_from(name)?));
    }
    let own = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    params.subject_alt_names.extend(own.iter().chain(addresses).copied().map(SanType::IpAddress));

    sign(authority, params, key, unix_s).map(|signed| signed.der)
}

/// Whom a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Service,
    /// A client agent, which received the certificate from the servers.
    Agent,
    /// A root, or a certificate that a cluster's own CA has not signed.
    Other,
}

/// Whom a certificate in DER is for.
pub fn holder(certificate: &[u8]) -> Holder {
    match Identity::of(certificate) {
        Identity::Agent(_) => Holder::Agent,
        Identity::Service => Holder::Service,
        Identity::Root | Identity::External => Holder::Other,
    }
}

struct Signed {
    serial: Vec<u8>,
    der: Vec<u8>,
    not_before: u64,
    not_after: u64,
}

/// Signs a leaf certificate for the subject in `params`, for use as a server and as a client.
fn sign(authority: &Authority, mut params: CertificateParams, key: &[u8], unix_s: u64) -> Result<Signed, Error> {
    let not_before = unix_s.saturating_sub(SKEW);
    let not_after = unix_s + authority.signing.leaf_life.as_secs();
    let serial = serial_of(key);
    params.not_before = date(not_before);
    params.not_after = date(not_after);
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let der = issuer(authority)?.sign(params, &PublicKey(key))?.to_vec();
    Ok(Signed { serial, der, not_before, not_after })
}

/// Generates a key for a certificate.
///
/// # Errors
/// If the system's random number generator fails.
pub fn generate() -> Result<Key, Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let public = key.public_key_raw().to_vec();
    let private = sec1(key.serialized_der(), &public).ok_or(Error::CouldNotParseKeyPair)?;
    Ok(Key { public, private })
}

/// Converts a P-256 private key from PKCS #8, which some clients of Consul cannot read, to SEC 1.
pub(super) fn sec1(envelope: &[u8], public: &[u8]) -> Option<Vec<u8>> {
    /// A sequence with the version 1, and the header of a 32-byte string.
    const START: [u8; 7] = [0x30, 0x77, 2, 1, 1, 4, 32];
    /// The identifier of the curve, and the header of a public key of 65 bytes.
    const CURVE: [u8; 17] = [0xa0, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7, 0xa1, 68, 3, 66, 0];
    let private = envelope.windows(5).position(|window| *window == START[2..])? + 5;
    Some([&START[..], envelope.get(private..private + 32)?, &CURVE, public].concat())
}

/// A point on P-256, uncompressed.
pub(super) struct PublicKey<'a>(pub(super) &'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

pub(super) fn named(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// A time that dates cannot express becomes 1970, so that a certificate with it is invalid.
pub(super) fn date(unix_s: u64) -> OffsetDateTime {
    let seconds = i64::try_from(unix_s).unwrap_or_default();
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Whether this cluster has made the root, rather than an operator or Consul.
pub fn is_generated(root: &Authority) -> bool {
    let is_own = |name: &str| name.starts_with(ROOT_NAME) && name.contains(&root.trust_domain.to_string());
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(&root.certificate) else { return false };
    !root.key.is_empty() && certificate.subject().iter_common_name().any(|name| name.as_str().is_ok_and(is_own))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
    use std::sync::Arc;
    use std::time::Duration;

    const NOW: u64 = 1_800_000_000;

    fn trusting(authority: &Authority) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(authority.certificate.to_vec())).expect("a root");
        Arc::new(roots)
    }

    #[test]
    fn a_key_reads_in_sec_1_form() {
        let Key { public, private } = generate().expect("a key");
        let key = rustls::crypto::ring::sign::any_ecdsa_type(&PrivateKeyDer::Sec1(private.into())).expect("a key");
        assert!(key.public_key().expect("known").ends_with(&public));
    }

    #[test]
    fn a_leaf_verifies_against_its_root_for_as_long_as_it_is_valid() {
        let authority = generate_root(Uuid::from_u128(7), Signing::default(), NOW).expect("a root");
        let key = generate().expect("a key").public;
        let life = 72 * 3600;
        let leaf = certify(&authority, "dc1", "web", &[], &key, NOW).expect("signed");
        assert_eq!(leaf.uri, "spiffe://00000000-0000-0000-0000-000000000007.consul/ns/default/dc/dc1/svc/web");
        assert_eq!((leaf.not_before, leaf.not_after), (NOW - SKEW, NOW + life));
        let verify = |authority: &Authority, at: u64| {
            let verifier =
                WebPkiClientVerifier::builder_with_provider(trusting(authority), lictor_pki::provider().into());
            let verifier = verifier.build().expect("a verifier");
            let certificate = CertificateDer::from(leaf.der.clone());
            verifier.verify_client_cert(&certificate, &[], UnixTime::since_unix_epoch(Duration::from_secs(at))).is_ok()
        };
        assert!(verify(&authority, NOW) && verify(&authority, NOW + life - 1));
        assert!(!verify(&authority, NOW + life + 1), "expired");
        assert!(!verify(&authority, NOW - SKEW - 1), "not valid yet");
        assert!(
            !verify(&generate_root(Uuid::from_u128(7), Signing::default(), NOW).expect("another root"), NOW),
            "of another root"
        );
        let text = String::from_utf8_lossy(&leaf.der).into_owned();
        assert!(text.contains(&leaf.uri));
        let signing = Signing { leaf_life: Duration::from_secs(3600), ..Signing::default() };
        let leaf = certify(&Authority { signing, ..authority }, "dc1", "web", &[], &key, NOW).expect("signed");
        assert_eq!(leaf.not_after, NOW + 3600);
    }

    #[test]
    fn a_root_from_1970_is_renewed_in_its_trust_domain() {
        let old = generate_root(Uuid::from_u128(7), Signing::default(), 100).expect("a root");
        assert!(is_generated(&old) && !old.is_valid_at(NOW * 1000));
        let new = crate::ca::rotation::renewal(&old, NOW * 1000).expect("a successor").root;
        assert!(is_generated(&new) && new.is_valid_at(NOW * 1000) && new.trust_domain == old.trust_domain);
        assert!(!is_generated(&Authority { trust_domain: Uuid::from_u128(8), ..new }), "imported from another cluster");
    }

    #[test]
    fn a_certificate_says_whom_it_is_for() {
        let authority = generate_root(Uuid::from_u128(7), Signing::default(), NOW).expect("a root");
        let key = generate().expect("a key").public;
        let service = certify(&authority, "dc1", "x/agent/client/", &[], &key, NOW).expect("signed");
        let names = ["server.dc1.consul".to_owned()];
        let identity = AgentIdentity { node: "n1".to_owned(), token: None };
        let agent = certify_agent(&authority, "dc1", &identity, &names, &[], &key, NOW).expect("signed");
        assert_eq!((holder(&service.der), holder(&agent)), (Holder::Service, Holder::Agent));
        assert_eq!((holder(&authority.certificate), holder(b"rubbish")), (Holder::Other, Holder::Service));
    }

    #[test]
    fn an_imported_root_signs_for_services_and_not_for_servers() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key");
        let mut params = root(Uuid::from_u128(7)).expect("a URI");
        params.distinguished_name = named("pri-abc.consul.ca.00000000.consul");
        let certificate = super::super::pem::certificate(params.self_signed(&key).expect("signed").der());
        let pem = |key: &KeyPair| super::super::pem::wrapped("PRIVATE KEY", key.serialized_der());
        let authority = import(Uuid::from_u128(7), &certificate, &pem(&key)).expect("imported");
        let leaf = certify(&authority, "dc1", "web", &[], &generate().expect("a key").public, NOW).expect("signed");
        let verifier = WebPkiClientVerifier::builder_with_provider(trusting(&authority), lictor_pki::provider().into());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
        verifier.build().expect("a verifier").verify_client_cert(&leaf.der.clone().into(), &[], now).expect("valid");
        assert_eq!(
            (Identity::of(&leaf.der), Identity::of(&authority.certificate)),
            (Identity::Service, Identity::Root)
        );
        let other = pem(&KeyPair::generate().expect("a key"));
        assert_eq!(import(Uuid::nil(), &certificate, &other), Err(IssueError::KeyMismatch.into()));
    }

    #[test]
    fn two_services_shake_hands_with_their_certificates() {
        let provider = Arc::new(lictor_pki::provider());
        let authority = generate_root(Uuid::from_u128(7), Signing::default(), NOW).expect("a root");
        let service = |name: &str| {
            let key = generate().expect("a key");
            let leaf = certify(&authority, "dc1", name, &[], &key.public, NOW).expect("signed");
            (vec![CertificateDer::from(leaf.der)], PrivateKeyDer::Sec1(key.private.into()))
        };
        let at_now = Arc::new(Fixed);
        let roots = trusting(&authority);
        let (chain, key) = service("web");
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build();
        let server = ServerConfig::builder_with_details(Arc::clone(&provider), at_now.clone())
            .with_safe_default_protocol_versions()
            .expect("TLS 1.3")
            .with_client_cert_verifier(clients.expect("a verifier"))
            .with_single_cert(chain, key)
            .expect("the key belongs to the certificate");
        let (chain, key) = service("api");
        // A service certificate names no host: clients verify its URI instead.
        let client = ClientConfig::builder_with_details(lictor_pki::peer_provider().into(), at_now)
            .with_safe_default_protocol_versions()
            .expect("TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Chain(roots, provider)))
            .with_client_auth_cert(chain, key)
            .expect("the key belongs to the certificate");
        let name = ServerName::try_from("web").expect("a name");
        let mut client = ClientConnection::new(Arc::new(client), name).expect("a client");
        let mut server = ServerConnection::new(Arc::new(server)).expect("a server");
        while client.is_handshaking() || server.is_handshaking() {
            let mut wire = Vec::new();
            client.write_tls(&mut wire).expect("in memory");
            server.read_tls(&mut &wire[..]).expect("in memory");
            server.process_new_packets().expect("what a client says");
            wire.clear();
            server.write_tls(&mut wire).expect("in memory");
            client.read_tls(&mut &wire[..]).expect("in memory");
            client.process_new_packets().expect("what a server says");
        }
        assert_eq!(server.peer_certificates().map(<[_]>::len), Some(1));
        assert_eq!(client.peer_certificates().map(<[_]>::len), Some(1));
        assert_eq!(
            client.negotiated_key_exchange_group().map(|group| group.name()),
            Some(rustls::NamedGroup::X25519MLKEM768)
        );
    }

    #[derive(Debug)]
    struct Fixed;

    impl rustls::time_provider::TimeProvider for Fixed {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(Duration::from_secs(NOW)))
        }
    }

    /// Trusts every certificate that the root has signed.
    #[derive(Debug)]
    struct Chain(Arc<RootCertStore>, Arc<rustls::crypto::CryptoProvider>);

    impl rustls::client::danger::ServerCertVerifier for Chain {
        fn verify_server_cert(
            &self,
            certificate: &CertificateDer<'_>,
            between: &[CertificateDer<'_>],
            _: &ServerName<'_>,
            _: &[u8],
            now: UnixTime,
        ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
            let parsed = rustls::server::ParsedCertificate::try_from(certificate)?;
            let algorithms = self.1.signature_verification_algorithms.all;
            rustls::client::verify_server_cert_signed_by_trust_anchor(&parsed, &self.0, between, now, algorithms)?;
            Ok(rustls::client::danger::ServerCertVerified::assertion())
        }

        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &self.1.signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &self.1.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.1.signature_verification_algorithms.supported_schemes()
        }
    }
}
