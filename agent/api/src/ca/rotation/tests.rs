use super::*;
use crate::ca::identity::Identity;
use crate::ca::pem;
use lictor_base::json::Object;
use lictor_pki::{TrustStore, Usage};
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::{Value, json};
use std::time::Duration;

const NOW: u64 = 1_800_000_000;

fn first_root() -> Authority {
    authority::generate_root(Uuid::from_u128(7), Signing::default(), NOW).expect("a root")
}

fn updated(active: &Authority, config: &Value, forced: bool) -> Result<CaUpdate, RootError> {
    let settings = CaSettings::read(&Object::of(config).expect("an object")).expect("valid");
    update(active, &settings, forced, NOW * 1000)
}

/// Whether a peer that trusts only `root` accepts a leaf of `signer` with these intermediates.
fn accepts(root: &Authority, signer: &Authority, intermediates: &[&[u8]]) -> bool {
    let key = authority::generate().expect("a key").public;
    let leaf = authority::certify(signer, "dc1", "web", &[], &key, NOW).expect("signed").der;
    assert_eq!(Identity::of(&leaf), Identity::Service);
    let intermediates: Vec<_> = intermediates.iter().map(|der| CertificateDer::from(*der)).collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    let trust = TrustStore::new([&CertificateDer::from(root.certificate.to_vec())]);
    trust.verify(&leaf.into(), &intermediates, Usage::Client, now).is_ok()
}

#[test]
fn peers_with_only_the_old_root_accept_new_leaves_through_the_cross_signed_one() {
    let mut old = first_root();
    for (kind, bits) in [("ec", 384), ("ec", 521), ("rsa", 2048), ("ec", 256)] {
        let update = updated(&old, &json!({"PrivateKeyType": kind, "PrivateKeyBits": bits}), false).expect("rotated");
        let Successor { root, cross_signed, predecessor, trust_predecessor_until_ms } = update.successor.expect("new");
        assert_eq!((predecessor, lictor_pki::key_kind(&root.certificate)), (old.id.clone(), Some((kind, bits))));
        assert_eq!(trust_predecessor_until_ms, (NOW + 2 * 72 * 3600) * 1000);
        assert!(accepts(&old, &root, &[&cross_signed]) && accepts(&root, &root, &[&cross_signed]), "{bits}");
        assert!(!accepts(&old, &root, &[]), "{bits}");
        old = root;
    }
}

#[test]
fn a_root_is_imported_once_and_its_key_is_not_in_the_settings() {
    let old = first_root();
    let own = first_root();
    let certificate = pem::certificate(&own.certificate);
    let key = pem::wrapped("PRIVATE KEY", &own.key);
    let update = updated(&old, &json!({"RootCert": certificate, "private_key": key}), true).expect("imported");
    let Successor { root, cross_signed, .. } = update.successor.expect("new");
    assert!(root.id == own.id && cross_signed.is_empty() && !update.config.contains("PRIVATE KEY"));
    for same in [serde_json::from_str(&update.config).expect("JSON"), json!({"PrivateKey": key}), json!({})] {
        assert_eq!(updated(&root, &same, false).expect("valid").successor, None, "{same}");
    }
}

#[test]
fn unusable_roots_are_refused() {
    let old = first_root();
    let other = first_root();
    let expired = authority::generate_root(Uuid::nil(), Signing::default(), 1_000_000).expect("a root");
    let pair = |root: &Authority, key: &Authority| json!({"RootCert": pem::certificate(&root.certificate), "PrivateKey": pem::wrapped("PRIVATE KEY", &key.key)});
    for (config, text) in [
        (pair(&other, &old), "does not belong"),
        (pair(&expired, &expired), "not valid now"),
        (json!({"RootCert": pem::certificate(&other.certificate)}), "must provide a private key"),
        (json!({"PrivateKey": "x"}), "no private key"),
        (json!({"PrivateKeyBits": 224}), "EC keys"),
    ] {
        let error = updated(&old, &config, false).expect_err("refused").to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn a_root_of_several_datacenters_must_allow_their_longer_chains() {
    let constrained = |length| {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(length));
        json!({"RootCert": pem::certificate(params.self_signed(&key).expect("signed").der()),
            "PrivateKey": pem::key(&key.serialize_der()).replace("EC ", "")})
    };
    let rotate = |active: &Authority, length, forced| {
        let update = updated(active, &constrained(length), forced)?;
        check_path_lengths(active, &update).map(|()| update.successor.expect("new").root)
    };
    assert!(matches!(rotate(&first_root(), 0, true), Err(RootError::NoIntermediates)));
    let short = rotate(&first_root(), 1, false).expect("long enough for itself");
    assert!(matches!(rotate(&short, 2, false), Err(RootError::PathLength)));

    let copied = Authority { key: Bytes::new(), ..rotate(&short, 2, true).expect("forced") };
    assert!(matches!(rotate(&copied, 2, false), Err(RootError::ForeignRoot)));
    assert!(updated(&copied, &json!({}), true).expect("forced").successor.is_some());
}

#[test]
fn a_root_is_refused_if_proxies_cannot_verify_its_leaves() {
    for (domain, is_accepted) in [(b".consul", true), (b".others", false)] {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let permitted_uris = [&[0x30, 13, 0xa0, 11, 0x30, 9, 0x86, 7][..], domain].concat();
        params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], permitted_uris));
        let certificate = pem::certificate(params.self_signed(&key).expect("signed").der());
        let config = json!({"RootCert": certificate, "PrivateKey": pem::wrapped("PRIVATE KEY", &key.serialize_der())});
        let result = updated(&first_root(), &config, false);
        assert_eq!(result.is_ok(), is_accepted);
        assert!(result.err().is_none_or(|error| matches!(error, RootError::Unverifiable(_))));
    }
}

#[test]
fn a_root_for_agents_must_allow_their_names() {
    for (domain, allows_agents) in [("localhost", true), ("consul", false)] {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName(domain.to_owned())];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        let certificate = pem::certificate(params.self_signed(&key).expect("signed").der());
        let config = json!({"RootCert": certificate, "PrivateKey": pem::wrapped("PRIVATE KEY", &key.serialize_der())});
        let root = updated(&first_root(), &config, false).expect("fit for proxies").successor.expect("new").root;
        assert_eq!(verify_trial_agent(&root, &root, root.not_before + 1).is_ok(), allows_agents);
    }
}

#[test]
fn a_renewed_root_is_cross_signed_unless_the_old_one_has_expired() {
    let root_of_age = |days: u64| {
        authority::generate_root(Uuid::from_u128(7), Signing::default(), NOW - days * 86_400).expect("a root")
    };
    let [young, expiring, expired] = [3280, 3290, 3660].map(root_of_age);
    assert!(!young.is_expiring_at(NOW * 1000) && expiring.is_expiring_at(NOW * 1000));
    let Successor { root, cross_signed, .. } = renewal(&expiring, NOW * 1000).expect("a successor");
    assert!(accepts(&expiring, &root, &[&cross_signed]) && !root.is_expiring_at(NOW * 1000));
    assert_eq!(renewal(&expired, NOW * 1000).expect("a successor").cross_signed, Bytes::new());
}
