//! The servers' work for the cluster's CA. A restore can remove or replace its root at any time.

use super::{LOG, leader};
use crate::host::Host;
use crate::wan;
use lictor_catalog::command::{CaUpdate, MESH_LEVEL};
use lictor_catalog::model::Authority;
use lictor_catalog::{Command, MeshCommand, Store};
use lictor_config::signing::CaSettings;
use std::fmt::Display;

/// While this server leads: creates a root if the catalog has none, records the `settings` that it was made with, and
/// drops retired roots when their time is over. If another leader was faster, its root stays.
pub async fn maintain<H: Host, E: Display>(
    host: &H,
    settings: Option<&CaSettings>,
    generate: impl Fn() -> Result<Authority, E>,
) {
    leader::maintain(host, |view| {
        if wan::is_secondary(host, &view.store) {
            return None;
        }
        if let Some(root) = view.store.authority() {
            return next_change(&view.store, root, settings, host.unix_ms()).map(Command::Mesh);
        }
        let root =
            generate().inspect_err(|error| tracing::error!(target: LOG, "no root certificate can be made: {error}"));
        Some(Command::Authority(Box::new(root.ok()?)))
    })
    .await;
}

fn next_change(store: &Store, root: &Authority, settings: Option<&CaSettings>, now_ms: u64) -> Option<MeshCommand> {
    if let Some(rotation) = store.rotation() {
        let is_due = rotation.retired.iter().any(|retired| retired.until_ms <= now_ms);
        return is_due.then_some(MeshCommand::PruneRoots { now_ms });
    }
    let is_as_created = root.modify_index == root.create_index && store.feature_level() >= MESH_LEVEL;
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
        [] => std::iter::once(&**root).chain(retired).collect(),
        intermediates => {
            let from_before_replication = retired.filter(|retired| retired.trust_domain != root.trust_domain);
            intermediates.iter().rev().map(|one| &*one.authority).chain(from_before_replication).collect()
        }
    }
}

/// Calls `trust` with the active and the earlier CAs whenever they change, so that the server port accepts the agents
/// that they signed.
pub async fn trust_roots<H: Host, E: Display>(host: &H, trust: impl Fn(&[&Authority]) -> Result<(), E>) {
    let mut trusted = Vec::new();
    loop {
        let view = host.view();
        let roots = issuers(&view.store);
        if !roots.is_empty() && !roots.iter().map(|root| &root.id).eq(&trusted) {
            match trust(&roots) {
                Ok(()) => trusted = roots.iter().map(|root| root.id.clone()).collect(),
                Err(error) => {
                    tracing::error!(target: LOG, "agents with certificates of this cluster are not trusted: {error}");
                }
            }
        }
        let applied = view.applied;
        drop(view);
        leader::next_batch(host, applied).await;
    }
}
