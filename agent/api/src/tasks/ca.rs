//! The servers' work for the cluster's CA. A restore can remove or replace its root at any time.

use super::{LOG, leader};
use crate::forward::Host;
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

/// Calls `trust` with the active and the retired roots whenever they change, so that the server port accepts the agents
/// that they signed.
pub async fn trust_roots<H: Host, E: Display>(host: &H, trust: impl Fn(&[&Authority]) -> Result<(), E>) {
    let mut trusted = Vec::new();
    loop {
        let view = host.view();
        let retired =
            view.store.rotation().into_iter().flat_map(|rotation| &rotation.retired).map(|retired| &retired.root);
        let roots: Vec<_> = view.store.authority().map(|root| &**root).into_iter().chain(retired).collect();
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
