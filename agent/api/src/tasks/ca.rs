//! The servers' work for the cluster's CA. A restore can remove or replace its root at any time.

use super::{LOG, leader};
use crate::forward::Host;
use lictor_catalog::Command;
use lictor_catalog::model::Authority;
use std::fmt::Display;

/// Creates a root whenever this server leads and the catalog has none. If another leader was faster, its root stays.
pub async fn ensure_root<H: Host, E: Display>(host: &H, generate: impl Fn() -> Result<Authority, E>) {
    leader::maintain(host, |view| {
        let root = view.store.authority().is_none().then(&generate)?;
        let root = root.inspect_err(|error| tracing::error!(target: LOG, "no root certificate can be made: {error}"));
        Some(Command::Authority(Box::new(root.ok()?)))
    })
    .await;
}

/// Calls `trust` with each root that the catalog holds, so that the server port accepts the agents that it signed.
pub async fn trust_root<H: Host, E: Display>(host: &H, trust: impl Fn(&Authority) -> Result<(), E>) {
    let mut trusted = None;
    loop {
        let view = host.view();
        if let Some(root) = view.store.authority().filter(|root| trusted.as_ref() != Some(&root.id)) {
            match trust(root) {
                Ok(()) => trusted = Some(root.id.clone()),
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
