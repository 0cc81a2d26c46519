//! Detects this agent's problems (`tasks/conditions.rs`), adding checks of its certificates, addresses and disk.

use crate::driver::dispatch::Dispatcher;
use crate::net::address;
use crate::os::clock;
use crate::os::fs::DiskSpace;
use crate::storage::datadir;
use crate::tls::Tls;
use futures_util::future::join_all;
use lictor_api::conditions::{Conditions, Source};
use lictor_base::backoff::stretch;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_dispatch::host::{Machine as _, StateMachine as _};
use lictor_dispatch::{servers, tasks};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The file in the data directory with the active conditions, for `lictor doctor`. Unlike the API it needs no token,
/// which an isolated agent could not verify. No agent reads it.
const FILE: &str = "conditions.json";
const FORMAT: u32 = 1;
const PACKET_SIZE_INTERVAL: Duration = Duration::from_secs(15);
const PACKET_SIZE_SPREAD: Duration = Duration::from_secs(60);
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Deserialize, Serialize)]
struct ConditionsFile {
    format: u32,
    /// `DataDir::starts` of the agent that wrote the file, so that a file of an earlier run is ignored.
    start: Option<u64>,
    conditions: Vec<Condition>,
}

/// A disk is almost full if its free space is below both `1 / LOW_DIVISOR` of its size and `LOW_BYTES`.
const LOW_DIVISOR: u64 = 20;
const LOW_BYTES: u64 = 1 << 30;
/// With fewer free bytes, the next transaction may fail.
const FULL_BYTES: u64 = 64 << 10;

pub(crate) async fn run(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let data_dir = &dispatcher.handle.facts.config.data_dir;
    let conditions = dispatcher.state.conditions();
    let addresses = address::own(&dispatcher.handle.facts.config);

    let machine = || async {
        let mut found = tls.conditions();
        found.extend(address::lost(&addresses));
        if let Some(dir) = data_dir.clone() {
            // Use a blocking thread, since a stalled disk would block this call.
            found.extend(tokio::task::spawn_blocking(move || of_disk(&dir)).await.ok().flatten());
        }
        // Also report failed writes: an exceeded quota does not show in the free space.
        let failure = dispatcher.handle.write_failure.load_full();
        found.extend(failure.map(|cause| Condition::new(ConditionKind::DiskFull, format!("cannot write {cause}"))));
        found
    };
    let save = async {
        if let Some(dir) = data_dir {
            save_changes(conditions, dir).await;
        }
    };

    tokio::join!(
        tasks::conditions::run(&*dispatcher, conditions, machine),
        save,
        detect_large_packet_loss(&dispatcher)
    );
}

/// Raises a condition if only large packets to a server are lost. It probes after a response was lost.
async fn detect_large_packet_loss(dispatcher: &Dispatcher) {
    let mut suspect: Option<std::net::SocketAddr> = None;
    loop {
        if suspect.is_none() {
            dispatcher.client.response_lost.notified().await;
            // Spread the probes out: each costs a handshake, and an overloaded server loses many agents' responses.
            let window = PACKET_SIZE_SPREAD * (stretch(dispatcher.local().members.len()) - 1);
            let delay = dispatcher.rng().span(window);
            tokio::time::sleep(delay).await;
        }
        let mut servers = servers::addresses(dispatcher);
        servers.sort_unstable();
        let probes = servers.iter().map(|server| dispatcher.client.loses_large_packets(*server));
        let found = servers.iter().zip(join_all(probes).await).find_map(|(server, loses)| loses.then_some(*server));
        // A single failure may be a pause of the server, so it takes two in a row.
        let confirmed = if suspect.is_some() { found } else { None };
        suspect = found;
        let detail =
            confirmed.map(|server| format!("the server at {server} responds to small requests, but not to large ones"));
        let condition = detail.map(|detail| Condition::new(ConditionKind::LargePackets, detail));
        dispatcher.state.conditions().set(Source::PacketSize, condition, clock::now());
        if found == confirmed {
            tokio::time::sleep(PACKET_SIZE_INTERVAL).await;
        }
    }
}

/// Keeps the file equal to the active conditions. It does not exist while there are none.
async fn save_changes(conditions: &Conditions, data_dir: &Path) {
    let mut saved = None;
    loop {
        let active: Vec<_> = conditions.active(clock::now()).into_iter().map(|active| active.condition).collect();
        if saved.as_ref() != Some(&active) {
            let dir = data_dir.to_owned();
            let content = active.clone();
            // A failure is not logged: the disk has a condition of its own.
            let result = tokio::task::spawn_blocking(move || save(&dir, content)).await;
            saved = matches!(result, Ok(Ok(()))).then_some(active);
        }
        tokio::time::sleep(clock::now().until_tick(SAVE_INTERVAL)).await;
    }
}

pub(super) fn save(data_dir: &Path, conditions: Vec<Condition>) -> std::io::Result<()> {
    let file = data_dir.join(FILE);
    if conditions.is_empty() {
        return if file.exists() { std::fs::remove_file(file) } else { Ok(()) };
    }
    let content = ConditionsFile { format: FORMAT, start: datadir::last_start(data_dir), conditions };
    datadir::replace(&file, &serde_json::to_vec(&content)?).inspect_err(|_| {
        // Remove the file, since readers would take its outdated list for the current one.
        let _ = std::fs::remove_file(&file);
    })
}

/// The conditions of the agent that runs in this data directory, if they can be read.
pub fn saved(data_dir: &Path) -> Vec<Condition> {
    let saved =
        std::fs::read(data_dir.join(FILE)).ok().and_then(|text| serde_json::from_slice::<ConditionsFile>(&text).ok());
    let is_current = |saved: &ConditionsFile| saved.format == FORMAT && saved.start == datadir::last_start(data_dir);
    saved.filter(is_current).map(|saved| saved.conditions).unwrap_or_default()
}

/// The condition of the file system that holds the data directory.
pub fn of_disk(data_dir: &Path) -> Option<Condition> {
    let space = DiskSpace::of(data_dir)?;
    let (kind, state) = classify(space.free_bytes, space.total_bytes, space.has_inodes)?;
    Some(Condition::new(kind, format!("the file system of {} {state}", data_dir.display())))
}

/// The disk's condition, if any, with a description. That has no byte counts, which would change with every write.
fn classify(free: u64, size: u64, has_inodes: bool) -> Option<(ConditionKind, &'static str)> {
    if size == 0 {
        // Some file systems report no size.
        None
    } else if free < FULL_BYTES {
        Some((ConditionKind::DiskFull, "has no space left"))
    } else if !has_inodes {
        Some((ConditionKind::DiskFull, "has no inodes left"))
    } else if free < LOW_BYTES.min(size / LOW_DIVISOR) {
        Some((ConditionKind::DiskLow, "is more than 95 % full"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_low_by_its_share_and_by_its_bytes() {
        let kind = |free, size, has_inodes| classify(free, size, has_inodes).map(|(kind, _)| kind);
        assert_eq!(kind(2 << 20, 16 << 20, true), None, "a small disk");
        assert_eq!(kind(2 << 30, 1 << 40, true), None, "a large disk");
        assert_eq!(kind(0, 0, true), None);
        assert_eq!(kind(100 << 20, 10 << 30, true), Some(ConditionKind::DiskLow));
        assert_eq!(kind(4096, 16 << 20, true), Some(ConditionKind::DiskFull));
        assert_eq!(kind(5 << 30, 10 << 30, false), Some(ConditionKind::DiskFull));
    }
}
