//! The restore of a cluster's own backup returns no credential that was revoked, and passes no lock to another holder.
//! `revoked` and `holders` check that agents and clients see this.

use crate::{Simulation, locks};
use lictor_catalog::{Command, Entry, Index, Store};

pub(super) fn check_credentials(sim: &Simulation) -> Result<(), String> {
    each_step(sim, |before, after| {
        let returned = after.acl().tokens().find(|token| before.acl().token(token.accessor) != Some(token));
        returned.map(|token| format!("token {} has its former permissions again", token.accessor))
    })
}

pub(super) fn check_locks(sim: &Simulation) -> Result<(), String> {
    each_step(sim, |before, after| {
        let holder = |store: &Store, key: &str| {
            let entry = store.key(key)?.entry();
            Some((entry.session?, entry.lock_index))
        };
        let passed = locks::keys().find(|key| holder(before, key) != holder(after, key));
        passed.map(|key| format!("{key} went from {:?} to {:?}", holder(before, &key), holder(after, &key)))
    })
}

/// Compares the catalog before and after each committed step of a restore.
fn each_step(sim: &Simulation, violation: impl Fn(&Store, &Store) -> Option<String>) -> Result<(), String> {
    if !sim.world.discovery.restores_only_data {
        return Ok(());
    }

    let mut store = Store::default();
    for agreed in &sim.world.logs.commands {
        let before = matches!(agreed.command, Command::Restore(_)).then(|| store.clone());
        store.apply(Index(agreed.index), &Entry { time_ms: agreed.time_ms, id: 0, command: agreed.command.clone() });
        if let Some(problem) = before.and_then(|before| violation(&before, &store)) {
            return Err(format!("entry {}: {problem}", agreed.index));
        }
    }
    Ok(())
}
