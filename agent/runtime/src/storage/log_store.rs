//! Opens the log store of a server, and restores the catalog that it holds.

use super::datadir::{self, DataDir};
use super::disk::Reopen;
use lictor_catalog::Store;
use lictor_catalog::store::Restore;
use lictor_config::Resolved;
use lictor_consensus::EngineId;
use lictor_consensus::file::{self, FileBackend, FileDirectory};
use lictor_consensus::store::{
    Identity as StoreIdentity, LogStore, OpenError, Recovered, SEGMENT_BYTES, SegmentOptions, Storage, Volatile,
    open_log,
};
use std::path::Path;
use uuid::Uuid;

/// Cache size of the log store in bytes. It is small because the log is read only at the start.
const STORE_CACHE: usize = 1 << 20;
/// Opens the log store, or an empty one in memory for `-dev`.
pub(crate) fn open(
    config: &Resolved,
    data_dir: Option<&DataDir>,
    node: Uuid,
) -> Result<(Recovered, Store, Box<dyn Storage>), String> {
    let fresh = fresh_engine()?;
    let (found, storage, store): (_, Box<dyn Storage>, Store) = match data_dir {
        None => (Volatile::recovered(fresh), Box::new(Volatile), Store::default()),
        Some(dir) => {
            let path = dir.log_store();
            let (log, found) = open_store(&path, StoreIdentity { fresh, node }).map_err(|error| error.to_string())?;
            let store = recover_state(&log, &path)?;
            if found.log.is_empty() && store.index().0 == 0 {
                super::takeover::warn_of_server_log(dir.path());
            }
            (found, Box::new(log), store)
        }
    };
    tracing::info!(engine = %found.engine, entries = found.log.len(), index = %store.index(), server = config.server, "log opened");
    Ok((found, store, storage))
}

fn fresh_engine() -> Result<EngineId, String> {
    let bytes = datadir::random().map_err(|error| format!("the system gives no randomness: {error}"))?;
    // Zero stands for no engine.
    Ok(EngineId(u64::from_le_bytes(bytes).max(1)))
}

/// Opens the log store. A new one is created under a temporary name and renamed once it is complete, so that an
/// interrupted first start leaves nothing that looks like a damaged log.
fn open_store(path: &Path, identity: StoreIdentity) -> Result<(LogStore, Recovered), OpenError> {
    if !path.exists() || path.metadata().is_ok_and(|file| file.len() == 0) {
        set_segments_aside(path)?;
    }
    if !path.exists() {
        let unfinished = path.with_extension("unfinished");
        // An earlier start may have left an unfinished file. If it cannot be removed, creating the log reports why.
        let _ = std::fs::remove_file(&unfinished);
        drop(LogStore::open(FileBackend::open(&unfinished)?, &unfinished, identity, STORE_CACHE)?);
        file::rename(&unfinished, path)?;
    }
    open_made(path, identity)
}

/// Renames segments that have lost their database. The new store would overwrite them.
fn set_segments_aside(database: &Path) -> Result<(), OpenError> {
    let count = FileDirectory::beside(database).set_aside()?;
    if count > 0 {
        tracing::warn!(
            "{} is missing or empty, so this server starts with an empty log. Its {count} segments are kept as *.orphaned: \
             delete them once the server has its data again",
            database.display()
        );
    }
    Ok(())
}

fn open_made(path: &Path, identity: StoreIdentity) -> Result<(LogStore, Recovered), OpenError> {
    let directory = Box::new(FileDirectory::beside(path));
    let options = SegmentOptions { directory, segment_bytes: SEGMENT_BYTES, migrate: true };
    let (log, found) = open_log(FileBackend::open(path)?, options, path, identity, STORE_CACHE)?;
    if log.discarded_bytes() > 0 {
        tracing::warn!(
            bytes = log.discarded_bytes(),
            "discarded an incomplete write at the end of the log, which is expected after a crash or a full disk"
        );
    }
    Ok((log, found))
}

fn recover_state(log: &LogStore, path: &Path) -> Result<Store, String> {
    let damaged = |cause: String| {
        format!(
            "{}: the stored catalog is damaged ({cause}); with other servers alive, empty the data directory and start again: \
             it is copied from them. With none, restore a backup",
            path.display()
        )
    };
    let mut restore = Restore::new();
    let mut empty = true;
    for chunk in log.chunks().map_err(|error| error.to_string())? {
        empty = false;
        let chunk = chunk.map_err(|error| error.to_string())?;
        restore.feed(&chunk).map_err(|error| damaged(error.to_string()))?;
    }
    if empty { Ok(Store::default()) } else { restore.finish().map_err(|error| damaged(error.to_string())) }
}

/// Reopens the log that this agent writes. It is never created anew: an empty log would have forgotten votes and
/// entries that other servers rely on.
pub(crate) fn reopening(data_dir: Option<&DataDir>, node: Uuid, engine: Option<EngineId>) -> Reopen {
    let path = data_dir.map(DataDir::log_store);
    Box::new(move || {
        let Some(path) = &path else { return Ok(Box::new(Volatile)) };
        let other = || format!("{}: the log of this server is gone; put it back", path.display());
        if !path.exists() {
            return Err(other());
        }
        let identity = StoreIdentity { fresh: fresh_engine()?, node };
        let (log, found) = open_made(path, identity).map_err(|error| error.to_string())?;
        if Some(found.engine) == engine { Ok(Box::new(log)) } else { Err(other()) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_without_their_database_are_kept_under_another_name() {
        let directory = std::env::temp_dir().join(format!("lictor-orphans-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a directory");
        std::fs::write(directory.join("0000000001.segment"), "entries").expect("a file");
        let identity = StoreIdentity { fresh: EngineId(1), node: Uuid::from_u128(1) };
        drop(open_store(&directory.join("log.redb"), identity).expect("a new store"));
        let kept = std::fs::read_to_string(directory.join("0000000001.segment.orphaned"));
        std::fs::remove_dir_all(&directory).expect("it is ours");
        assert_eq!(kept.expect("it was renamed"), "entries");
    }
}
