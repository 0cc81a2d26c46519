//! New roots: generated or given by the operator, and signed by the root that they replace.

use super::authority::{self, ImportError};
use super::identity::AgentIdentity;
use bytes::Bytes;
use lictor_catalog::command::{CaUpdate, Successor};
use lictor_catalog::model::{Authority, Signing};
use lictor_config::signing::CaSettings;
use lictor_pki::{Issuer, KeyError, PrivateKey, TrustStore, UnixTime, Usage};
use std::time::Duration;
use uuid::Uuid;

/// Why a new root could not be created.
#[derive(Debug, thiserror::Error)]
pub enum RootError {
    #[error("error generating CA root certificate: PrivateKey: {0}")]
    Key(#[from] KeyError),
    #[error("error configuring provider: RootCert cannot be imported: {0}")]
    Import(#[from] ImportError),
    #[error("error configuring provider: must provide a private key when providing a root cert")]
    NoKey,
    #[error("error configuring provider: RootCert is not a CA certificate, or is not valid now")]
    Unusable,
    #[error("error generating CA root certificate: lictor generates EC keys of 256, 384 or 521 bits only")]
    KeyKind,
    #[error(
        "the active root may not sign another CA, so proxies would refuse each other until they have the new root; \
         to accept that, use -force-without-cross-signing, or ForceWithoutCrossSigning in the API"
    )]
    PathLength,
    #[error(
        "this datacenter has no key for the active root, so proxies would refuse each other until they have the new \
         root; to accept that, use -force-without-cross-signing, or ForceWithoutCrossSigning in the API"
    )]
    ForeignRoot,
    #[error("the root may not sign intermediate CAs: use one with a path length of at least 1")]
    NoIntermediates,
    #[error(
        "the built-in proxy would refuse the certificates below this root: {0}; use another root, whose constraints allow spiffe:// URIs below .consul"
    )]
    Unverifiable(String),
    #[error(
        "the servers would refuse the certificates that this root gives to client agents: its constraints must allow \
         the names localhost, 127.0.0.1 and ::1"
    )]
    ExcludesAgents,
    #[error("the cluster has no root yet: correct connect.ca_provider and connect.ca_config on the servers")]
    Missing,
    #[error("error generating CA root certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

/// The root that these settings ask for.
pub fn root(trust_domain: Uuid, settings: &CaSettings, serial: u64, unix_s: u64) -> Result<Authority, RootError> {
    let CaSettings { signing, root_certificate, private_key, key_kind, .. } = settings;
    let root = match (root_certificate.is_empty(), private_key.reveal()) {
        (false, "") => return Err(RootError::NoKey),
        (false, key) => authority::import(trust_domain, root_certificate, key)?,
        (true, "") => {
            let key = match key_kind.unwrap_or(("ec", 256)) {
                ("rsa", bits) => PrivateKey::generate_rsa(bits),
                (_, bits) => PrivateKey::generate_ec(bits),
            };
            authority::self_signed(trust_domain, &key.ok_or(RootError::KeyKind)?, signing, serial, unix_s)?
        }
        (true, key) => authority::self_signed(trust_domain, &PrivateKey::from_pem(key)?, signing, serial, unix_s)?,
    };

    if path_length(&root).is_none() || !(root.not_before..root.not_after).contains(&unix_s) {
        return Err(RootError::Unusable);
    }

    let root = Authority { serial, signing: signing.clone(), ..root };
    verify_trial_leaf(&root, &root, unix_s)?;
    Ok(root)
}

/// Signs a trial leaf with `signer`, and verifies it as a proxy that trusts only `root` would. Verifying through a
/// cross-signature would hide a failure until the previous root is retired.
pub(super) fn verify_trial_leaf(root: &Authority, signer: &Authority, unix_s: u64) -> Result<(), RootError> {
    let leaf = authority::certify(signer, "trial", "trial", &[], &authority::generate()?.public, unix_s)?.der;
    verify(root, signer, leaf, unix_s).map_err(|error| RootError::Unverifiable(lictor_pki::describe(&error)))
}

/// As `verify_trial_leaf`, for the certificate of a client agent, which has more names.
pub(crate) fn verify_trial_agent(root: &Authority, signer: &Authority, unix_s: u64) -> Result<(), RootError> {
    let identity = AgentIdentity { node: "trial".to_owned(), token: None };
    let leaf = authority::certify_agent(signer, "trial", &identity, &[], &[], &authority::generate()?.public, unix_s)?;
    verify(root, signer, leaf, unix_s).or(Err(RootError::ExcludesAgents))
}

fn verify(root: &Authority, signer: &Authority, leaf: Vec<u8>, unix_s: u64) -> Result<(), rustls::Error> {
    let store = TrustStore::new([&root.certificate.to_vec().into()]);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
    let leaf = leaf.into();
    let verify = |usage| store.verify(&leaf, &[signer.certificate[..].into()], usage, now);
    verify(Usage::Server).and_then(|()| verify(Usage::Client))
}

/// The update that applies these settings. The root stays unless they name another key, certificate or kind of key.
pub(crate) fn update(
    active: &Authority,
    settings: &CaSettings,
    forced: bool,
    unix_ms: u64,
) -> Result<CaUpdate, RootError> {
    // A former secondary datacenter has no key for its root, so it needs a new root even with the same settings.
    let is_replaced = (forced && active.key.is_empty()) || !describes(settings, active)?;
    let successor = if is_replaced { Some(successor(active, settings, forced, unix_ms)?) } else { None };
    Ok(CaUpdate { signing: settings.signing.clone(), config: settings.written.clone(), forced, successor })
}

/// Whether `settings` describe `root`. They may lack its key, since the API omits that when it returns them.
fn describes(settings: &CaSettings, root: &Authority) -> Result<bool, RootError> {
    Ok(match (settings.root_certificate.is_empty(), settings.private_key.reveal()) {
        (false, _) if authority::der(&settings.root_certificate) != root.certificate => false,
        (false, "") => true,
        (true, "") => settings.key_kind.is_none_or(|kind| Some(kind) == lictor_pki::key_kind(&root.certificate)),
        (_, key) => Issuer::new(&root.certificate, &PrivateKey::from_pem(key)?).is_ok(),
    })
}

/// Replaces a root by one with the same settings. It is cross-signed if the old root is still valid.
pub fn renewal(active: &Authority, unix_ms: u64) -> Result<Successor, RootError> {
    let signing = active.signing.clone();
    let key_kind = lictor_pki::key_kind(&active.certificate);
    successor(active, &CaSettings { signing, key_kind, ..CaSettings::default() }, !active.is_valid_at(unix_ms), unix_ms)
}

fn successor(active: &Authority, settings: &CaSettings, forced: bool, unix_ms: u64) -> Result<Successor, RootError> {
    let root = root(active.trust_domain, settings, next_serial(active), unix_ms / 1000)?;
    succession(active, root, settings, forced, unix_ms)
}

pub(super) fn next_serial(active: &Authority) -> u64 {
    active.serial.max(authority::FIRST_SERIAL).saturating_add(1)
}

/// Makes `root` the successor of the active root, which cross-signs it unless the change is `forced`.
pub(super) fn succession(
    active: &Authority,
    root: Authority,
    settings: &CaSettings,
    forced: bool,
    unix_ms: u64,
) -> Result<Successor, RootError> {
    let cross_signed = match path_length(active) {
        _ if forced => Bytes::new(),
        _ if active.key.is_empty() => return Err(RootError::ForeignRoot),
        Some(0) => return Err(RootError::PathLength),
        _ => authority::cross_sign(active, &root)?,
    };
    let Signing { leaf_life, .. } = &settings.signing;
    let overlap = 2 * active.signing.leaf_life.max(*leaf_life).as_secs() * 1000;
    Ok(Successor { predecessor: active.id.clone(), root, cross_signed, trust_predecessor_until_ms: unix_ms + overlap })
}

/// Checks that the root's path length limit allows an intermediate CA, as secondary datacenters need.
pub fn allows_intermediates(root: &Authority) -> Result<(), RootError> {
    if path_length(root) == Some(0) { Err(RootError::NoIntermediates) } else { Ok(()) }
}

/// As `allows_intermediates`, for the new root of an update and for the chain through its cross-signature.
pub(crate) fn check_path_lengths(active: &Authority, update: &CaUpdate) -> Result<(), RootError> {
    let Some(Successor { root, cross_signed, .. }) = &update.successor else { return Ok(()) };
    allows_intermediates(root)?;
    if !cross_signed.is_empty() && path_length(active) == Some(1) { Err(RootError::PathLength) } else { Ok(()) }
}

pub(super) fn is_self_issued(root: &Authority) -> bool {
    x509_parser::parse_x509_certificate(&root.certificate).is_ok_and(|(_, parsed)| parsed.subject() == parsed.issuer())
}

/// How many CAs may follow this one in a chain; `None` if it is no CA.
fn path_length(root: &Authority) -> Option<u32> {
    let (_, certificate) = x509_parser::parse_x509_certificate(&root.certificate).ok()?;
    let constraints = certificate.basic_constraints().ok()??.value;
    constraints.ca.then(|| constraints.path_len_constraint.unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;
