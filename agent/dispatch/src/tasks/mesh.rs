//! Writes the entries of `config_entries.bootstrap`.

use super::leader;
use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use crate::wan;
use lictor_api::http::mesh::entries::prepare;
use lictor_api::http::refusal;
use lictor_catalog::mesh::ConfigEntry;
use lictor_catalog::{Command, Index, MeshCommand, Outcome, Refusal};
use std::sync::Arc;

/// Writes the entries that do not exist, the first time that this server leads. They may be in any order. A
/// secondary datacenter has those of its primary instead.
pub async fn bootstrap<H: Host>(host: &H, entries: Vec<ConfigEntry>) {
    let report = |entry: &ConfigEntry, cause: &str| {
        tracing::error!("config_entries.bootstrap: {}/{} is not written: {cause}", entry.kind(), entry.name());
    };
    let prepared = |mut entry| match prepare(&mut entry) {
        Ok(()) => Some(Arc::new(entry)),
        Err(invalid) => {
            report(&entry, &invalid.0);
            None
        }
    };
    let mut pending: Vec<_> = entries.into_iter().filter_map(prepared).collect();
    while !pending.is_empty() {
        let mut refused = Vec::new();
        for entry in &pending {
            if let Err(cause) = create(host, entry).await {
                refused.push((Arc::clone(entry), cause));
            }
        }
        // An entry may depend on a later one, so retry until a round writes nothing.
        if refused.len() == pending.len() {
            for (entry, cause) in &refused {
                report(entry, &refusal::text(cause));
            }
            return;
        }
        pending = refused.into_iter().map(|(entry, _)| entry).collect();
    }
}

async fn create<H: Host>(host: &H, entry: &Arc<ConfigEntry>) -> Result<(), Refusal> {
    let mut batches = leader::Batches::default();
    loop {
        let view = host.view();
        let applied = view.applied;
        let can_write = view.leading;
        let exists = || view.store.config_entries().get(entry.kind(), entry.name()).is_some();
        if can_write && (exists() || wan::is_secondary(host, &view.store)) {
            return Ok(());
        }
        drop(view);
        let command = Command::Mesh(MeshCommand::Put { entry: Arc::clone(entry), cas: Some(Index(0)) });
        if can_write && let Ok(outcome) = host.write(command, host.now() + CALL_TIMEOUT).await {
            return if let Outcome::Refused(cause) = outcome { Err(cause) } else { Ok(()) };
        }
        batches.next(host, applied).await;
    }
}
