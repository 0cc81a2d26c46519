//! The servers' work for the cluster's CA. A restore can remove or replace its root at any time.

use super::{date, leader};
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use crate::wan;
use futures_util::future::join;
use lictor_api::ca::{authority, rotation};
use lictor_catalog::command::CaUpdate;
use lictor_catalog::model::Authority;
use lictor_catalog::{Command, MeshCommand, Store};
use lictor_config::signing::CaSettings;
use std::fmt::Display;
use std::time::Duration;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// The start of 2020. No correct clock shows an earlier date.
const EARLIEST_MS: u64 = 1_577_836_800_000;

/// While this server leads: creates a root if the catalog has none, records the `settings` that it was made with, and
/// drops retired roots when their time is over. If another leader was faster, its root stays.
pub async fn maintain<H: Host, E: Display>(
    host: &H,
    settings: Option<&CaSettings>,
    generate: impl Fn() -> Result<Authority, E>,
) {
    let create = leader::maintain(host, |view| {
        if wan::is_secondary(host, &view.store) || settings.is_some_and(|settings| settings.vault.is_some()) {
            return None;
        }
        if let Some(root) = view.store.authority() {
            return record_settings(&view.store, root, settings).map(Command::Mesh);
        }
        let root = generate().inspect_err(|error| tracing::error!("no root certificate can be made: {error}"));
        Some(Command::Authority(Box::new(root.ok()?)))
    });
    let expire = async {
        loop {
            sleep(host, EXPIRY_INTERVAL).await;
            if let Some(command) = expiry(host, settings).await {
                let _ = host.write(Command::Mesh(command), host.now() + CALL_TIMEOUT).await;
            }
        }
    };
    let vault = async {
        if host.state().vault.is_some() {
            super::vault::run(host, host.state(), settings).await;
        }
    };
    join(join(create, expire), vault).await;
}

/// Drops retired roots whose time is over, and replaces a generated root that is expiring or not valid.
async fn expiry<H: Host>(host: &H, settings: Option<&CaSettings>) -> Option<MeshCommand> {
    let view = Some(host.view()).filter(|view| view.leading && !wan::is_secondary(host, &view.store))?;
    let root = view.store.authority()?;
    let rotation = view.store.rotation().cloned().unwrap_or_default();
    let has_ended = |now_ms| rotation.retired.iter().any(|retired| retired.until_ms <= now_ms);

    if has_ended(host.unix_ms())
        && let Some(now_ms) = date::confirmed_ms(host).await.filter(|now_ms| has_ended(*now_ms))
    {
        return Some(MeshCommand::PruneRoots { now_ms });
    }

    let config = if view.store.rotation().is_some() {
        &rotation.config
    } else {
        settings.filter(|settings| settings.vault.is_none()).map_or("", |settings| &settings.written)
    };
    let is_generated = authority::is_generated(root) && !config.contains("BEGIN CERTIFICATE");
    let is_due = |now_ms: &u64| *now_ms >= EARLIEST_MS && (!root.is_valid_at(*now_ms) || root.is_expiring_at(*now_ms));
    if !is_generated || !is_due(&host.unix_ms()) {
        return None;
    }

    // A root that expired before 2020 was made with a wrong clock, so no other server needs to confirm the date.
    let certain_ms = (root.not_after < EARLIEST_MS / 1000).then(|| host.unix_ms());
    let now_ms = date::confirmed_ms(host).await.or(certain_ms).filter(is_due)?;
    // If this fails, the condition `mesh-root` keeps reporting the root.
    let successor = rotation::renewal(root, now_ms).ok()?;
    let state = if root.is_valid_at(now_ms) { "expires soon" } else { "is not valid at this date" };
    tracing::warn!("replacing the root of the mesh, which {state}");

    let update = CaUpdate {
        signing: root.signing.clone(),
        config: config.to_owned(),
        forced: rotation.forced,
        successor: Some(successor),
    };
    Some(MeshCommand::ConfigureCa(Box::new(update)))
}

fn record_settings(store: &Store, root: &Authority, settings: Option<&CaSettings>) -> Option<MeshCommand> {
    let is_as_created = store.rotation().is_none() && root.modify_index == root.create_index;
    let CaSettings { signing, written, .. } =
        settings.filter(|settings| is_as_created && settings.signing == root.signing)?;
    let update = CaUpdate { signing: signing.clone(), config: written.clone(), forced: false, successor: None };
    Some(MeshCommand::ConfigureCa(Box::new(update)))
}

/// The CAs that sign, or have signed, for this datacenter's agents. Those of the primary's agents are not among them.
fn issuers(store: &Store) -> Vec<&Authority> {
    let Some(root) = store.authority() else { return Vec::new() };
    let retired = store.rotation().into_iter().flat_map(|rotation| &rotation.retired).map(|retired| &retired.root);
    match store.intermediates() {
        [] => std::iter::once(&**root)
            .chain(retired)
            .chain(store.retired_intermediates().map(|intermediate| &*intermediate.authority))
            .collect(),
        intermediates => {
            let own =
                retired.filter(|retired| store.ca_provider().is_some() || retired.trust_domain != root.trust_domain);
            intermediates.iter().rev().map(|intermediate| &*intermediate.authority).chain(own).collect()
        }
    }
}

/// Calls `trust` with the active and the earlier CAs whenever they change, so that the server port accepts the agents
/// that they signed.
pub async fn trust_roots<H: Host, E: Display>(host: &H, trust: impl Fn(&[&Authority]) -> Result<(), E>) {
    let mut trusted = Vec::new();
    let mut batches = leader::Batches::default();
    loop {
        let view = host.view();
        let roots = issuers(&view.store);
        if !roots.is_empty() && !roots.iter().map(|root| &root.id).eq(&trusted) {
            match trust(&roots) {
                Ok(()) => trusted = roots.iter().map(|root| root.id.clone()).collect(),
                Err(error) => {
                    tracing::error!("agents with certificates of this cluster are not trusted: {error}");
                }
            }
        }
        let applied = view.applied;
        drop(view);
        batches.next(host, applied).await;
    }
}
