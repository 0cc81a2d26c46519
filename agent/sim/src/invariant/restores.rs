//! The restore of a cluster's own backup returns no credential that was revoked, and passes no lock to another holder.
//! `revoked` and `holders` check that agents and clients see this. No restore undoes a write that no server has saved.

use crate::{Simulation, locks};
use lictor_base::sync::lock;
use lictor_catalog::{Command, Entry, Index, KvRow, Service, Store};

pub(super) fn check_credentials(sim: &Simulation) -> Result<(), String> {
    each_data_step(sim, |before, after| {
        let returned = after.acl().tokens().find(|token| before.acl().token(token.accessor) != Some(token));
        returned.map(|token| format!("token {} has its former permissions again", token.accessor))
    })
}

pub(super) fn check_locks(sim: &Simulation) -> Result<(), String> {
    each_data_step(sim, |before, after| {
        let holder = |store: &Store, key: &str| {
            let entry = store.key(key)?.entry();
            Some((entry.session?, entry.lock_index))
        };
        let passed = locks::keys().find(|key| holder(before, key) != holder(after, key));
        passed.map(|key| format!("{key} went from {:?} to {:?}", holder(before, &key), holder(after, &key)))
    })
}

pub(super) fn check_writes(sim: &Simulation) -> Result<(), String> {
    let files = lock(&sim.world.discovery.former_data);
    each_step(sim, |before, after| {
        let files = Vec::from_iter(files.iter().filter(|file| file.index() <= before.index()));
        let stores = || [after].into_iter().chain(files.iter().copied());

        let mut keys = [before, after].into_iter().flat_map(|store| store.keys_under("")).map(KvRow::key);
        let key = keys.find(|key| stores().all(|store| value(store, key) != value(before, key)));
        let has_instance = |store: &Store, row: &Service| store.service(&row.node, &row.id).is_some();
        let instance = before.services().find(|row| stores().all(|store| !has_instance(store, row)));
        let lost = key.or_else(|| instance.map(|row| row.id.as_str()))?;
        Some(format!("the last write of {lost} is neither in the restored state nor in a saved one"))
    })
}

fn value<'a>(store: &'a Store, key: &str) -> Option<&'a [u8]> {
    store.key(key).map(|row| row.entry().value)
}

/// As [`each_step`], but only in a run whose restores keep the current tokens and sessions.
fn each_data_step(sim: &Simulation, violation: impl Fn(&Store, &Store) -> Option<String>) -> Result<(), String> {
    if sim.world.discovery.restores_only_data { each_step(sim, violation) } else { Ok(()) }
}

/// Compares the catalog before and after each committed step of a restore.
fn each_step(sim: &Simulation, violation: impl Fn(&Store, &Store) -> Option<String>) -> Result<(), String> {
    if !sim.world.discovery.has_restored() {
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
