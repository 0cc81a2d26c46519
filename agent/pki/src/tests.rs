//! Files that openssl writes are tested against the binary, in `agent/tests/whole/security/certificates.rs`.

use super::*;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, NameConstraints, date_time_ymd,
};
use rustls::pki_types::{ServerName, UnixTime};
use std::time::Duration;

const IN_2020: u64 = 1_590_000_000;

struct Holder {
    certificate: CertificateDer<'static>,
    key: PrivateKey,
}

/// A certificate for `name`, valid during 2020; self-signed without an issuer.
fn issue(name: &str, issuer: Option<&Holder>, change: impl FnOnce(&mut CertificateParams)) -> Holder {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2021, 1, 1);
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    let certificate = match issuer {
        Some(ca) => Issuer::new(&ca.certificate, &ca.key).unwrap().sign(params, &key).unwrap(),
        None => params.self_signed(&key).unwrap().der().clone(),
    };
    Holder { certificate, key: PrivateKey::from_pkcs8(key.serialized_der()).unwrap() }
}

fn ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn critical(params: &mut CertificateParams, oid: &[u64]) {
    let mut extension = CustomExtension::from_oid_content(oid, vec![0x30, 7, 0x30, 5, 6, 3, 0x88, 0x37, 1]);
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
}

fn verify_at(trusted: &Holder, chain: &[&Holder], unix_s: u64) -> Result<(), String> {
    let chain: Vec<_> = chain.iter().map(|holder| holder.certificate.clone()).collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
    let store = TrustStore::new([&trusted.certificate]);
    store.verify(&chain[0], &chain[1..], Usage::Client, now).map_err(|error| describe(&error))
}

#[track_caller]
fn refused(trusted: &Holder, chain: &[&Holder], cause: &str) {
    let error = verify_at(trusted, chain, IN_2020).unwrap_err();
    assert!(error.contains(cause), "{error}");
}

#[test]
fn a_pinned_certificate_is_limited_by_its_validity_and_usage() {
    let root = issue("root", None, ca);
    for pinned in [issue("a", None, ca), issue("a", None, |_| {}), issue("a", Some(&root), |_| {})] {
        assert_eq!(verify_at(&pinned, &[&pinned], IN_2020), Ok(()));
        assert!(verify_at(&pinned, &[&pinned], 2 * IN_2020).unwrap_err().contains("expired"));
        assert!(verify_at(&pinned, &[&pinned], IN_2020 / 2).unwrap_err().contains("not valid yet"));
        assert!(verify_at(&pinned, &[&issue("a", None, ca)], IN_2020).is_err());
    }
    let server = issue("a", None, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    refused(&server, &[&server], "extended key usage");
}

#[test]
fn an_end_entity_cannot_issue_certificates() {
    let pinned = issue("a", None, |params| params.is_ca = IsCa::ExplicitNoCa);
    refused(&pinned, &[&issue("b", Some(&pinned), |_| {}), &pinned], "not a CA");
    let root = issue("root", None, ca);
    let leaf = issue("a", Some(&root), |params| critical(params, &[2, 5, 29, 32]));
    refused(&root, &[&issue("b", Some(&leaf), |_| {}), &leaf], "not a CA");
}

#[test]
fn a_rewritten_certificate_needs_the_signature_of_its_original() {
    let unusual = |params: &mut CertificateParams| {
        ca(params);
        critical(params, &[2, 5, 29, 32]);
    };
    let root = issue("root", None, ca);
    let intermediate = issue("intermediate", Some(&root), unusual);
    let mut leaf = issue("aaaa", Some(&intermediate), unusual);
    assert_eq!(verify_at(&root, &[&leaf, &intermediate], IN_2020), Ok(()));
    refused(&issue("root", None, ca), &[&leaf, &intermediate], "signature does not verify");
    let original = leaf.certificate.to_vec();
    for position in 0..original.len() {
        let mut changed = original.clone();
        changed[position] ^= 1;
        leaf.certificate = changed.into();
        assert!(verify_at(&root, &[&leaf, &intermediate], IN_2020).is_err(), "byte {position}");
    }
}

#[test]
fn constraints_and_unknown_critical_extensions_still_apply() {
    let root = issue("root", None, |params| {
        ca(params);
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    assert_eq!(verify_at(&root, &[&issue("a.example", Some(&root), ca)], IN_2020), Ok(()));
    for name in ["a.other", "*.other"] {
        refused(&root, &[&issue(name, Some(&root), ca)], "name constraints");
    }
    for oid in [&[2, 5, 29, 36][..], &[2, 999, 1]] {
        refused(&root, &[&issue("a.example", Some(&root), |params| critical(params, oid))], "critical extension");
    }
}

#[test]
fn a_wildcard_covers_one_label() {
    let certificate = issue("*.internal", None, |_| {}).certificate;
    let verify =
        |name| verify_name(&certificate, &ServerName::try_from(name).unwrap()).map_err(|error| describe(&error));
    assert_eq!(verify("Web.Internal"), Ok(()));
    for name in ["internal", "a.web.internal", "web.other"] {
        assert!(verify(name).unwrap_err().contains("only for *.internal;"), "{name}");
    }
}

#[test]
fn keys_are_identified() {
    let kind = |algorithm| PrivateKey::from_pkcs8(KeyPair::generate_for(algorithm).unwrap().serialized_der());
    assert_eq!(kind(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().kind(), ("ec", 256));
    assert_eq!(kind(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap().kind(), ("ec", 384));
    assert_eq!(kind(&rcgen::PKCS_ED25519).unwrap().kind(), ("ed25519", 256));
    let block = |label: &str| PrivateKey::from_pem(&format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n"));
    assert_eq!(block("CERTIFICATE").unwrap_err(), KeyError::Missing);
    assert_eq!(block("ENCRYPTED PRIVATE KEY").unwrap_err(), KeyError::Encrypted);
    assert_eq!(block("PRIVATE KEY").unwrap_err(), KeyError::Unsupported);
    let one = issue("a", None, ca);
    let other = issue("a", None, ca);
    assert_eq!(Issuer::new(&one.certificate, &other.key).unwrap_err(), IssueError::KeyMismatch);
}

#[test]
fn damaged_pem_blocks_are_skipped() {
    let block = |body: &str| format!("-----BEGIN CERTIFICATE-----\r\n{body}\r\n-----END CERTIFICATE-----\r\n");
    let text = format!("text\n{}{}-----BEGIN CERTIFICATE-----\nAA", block("!"), block("AAAA"));
    assert_eq!(certificates(text.as_bytes()).len(), 1);
}

/// Permits DNS names below `test`, and permits or excludes URIs in one domain.
fn constrained(domain: &str, is_permitted: bool) -> impl Fn(&mut CertificateParams) {
    let subtree = |tag: u8, name: &str| der::sequence(&[[&[tag, name.len() as u8], name.as_bytes()].concat()]);
    let field = |number, subtrees: &[Vec<u8>]| der::implicit_sequence(yasna::Tag::context(number), subtrees);
    let [dns, uri] = [subtree(0x82, "test"), subtree(0x86, domain)];
    let fields = if is_permitted { vec![field(0, &[dns, uri])] } else { vec![field(0, &[dns]), field(1, &[uri])] };
    move |params| {
        ca(params);
        let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 30], der::sequence(&fields));
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    }
}

#[test]
fn constraints_on_uris_apply_at_a_root_and_at_an_intermediate() {
    for (domain, is_permitted, name, uri, is_valid) in [
        (".consul", true, "a.test", "spiffe://id.Consul:1/svc/web", true),
        (".consul", true, "a.other", "spiffe://id.consul/svc/web", false),
        (".consul", true, "a.test", "spiffe://consul/svc/web", false),
        (".consul", true, "a.test", "spiffe://id.consul@other/id.consul", false),
        (".consul", true, "a.test", "urn:id.consul", false),
        ("id.consul", true, "a.test", "spiffe://id.consul", true),
        ("consul", true, "a.test", "spiffe://id.consul", false),
        ("consul", false, "a.test", "spiffe://id.consul", false),
        ("consul", false, "a.test", "spiffe://id.consul.", false),
        ("consul", false, "a.test", "spiffe://myconsul", true),
    ] {
        let root = issue("root", None, ca);
        let issuer = issue("ca.test", Some(&root), constrained(domain, is_permitted));
        let middle = issue("middle.test", Some(&issuer), ca);
        let leaf = issue(name, Some(&middle), |params| {
            params.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().unwrap()))
        });
        for trusted in [&root, &issuer] {
            assert_eq!(
                verify_at(trusted, &[&leaf, &middle, &issuer], IN_2020).is_ok(),
                is_valid,
                "{domain} {name} {uri}"
            );
        }
    }
}

#[test]
fn constraints_on_uris_cannot_be_changed_under_their_signature() {
    let root = issue("root", None, ca);
    let issuer = issue("ca.test", Some(&root), constrained(".first", true));
    let leaf = issue("a.test", Some(&issuer), |params| {
        params.subject_alt_names.push(rcgen::SanType::URI("spiffe://a.other".try_into().unwrap()));
    });
    let mut changed = issuer.certificate.to_vec();
    let start = changed.windows(6).position(|window| window == b".first").unwrap();
    changed[start..start + 6].copy_from_slice(b".other");
    let forged = Holder { certificate: changed.into(), ..issue("unused", None, ca) };
    assert!(verify_at(&root, &[&leaf, &issuer, &forged], IN_2020).is_err());
    assert!(verify_at(&root, &[&leaf, &forged, &issuer], IN_2020).is_err());
}
