//! Opens the log store of a server, and restores the catalog that it holds.

use super::datadir::{self, DataDir};
use super::disk::Reopen;
use crate::os::machine;
use lictor_catalog::Store;
use lictor_catalog::store::{Damaged, Restore};
use lictor_consensus::EngineId;
use lictor_consensus::file::{self, FileBackend, FileDirectory};
use lictor_consensus::store::{
    Directory as _, DisplayPath, Identity as StoreIdentity, Integrity, LogStore, OpenError, REBUILD, Recovered,
    SEGMENT_BYTES, SegmentOptions, Storage, Volatile, open_log, open_or_read_log,
};
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Cache size of the log store in bytes. It is small because the log is read only at the start.
const STORE_CACHE: usize = 1 << 20;

/// Why the log store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogStoreError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{}: the stored catalog is damaged ({cause}). {REBUILD}", path.display())]
    Catalog { path: PathBuf, cause: Damaged },
    /// The log that this server was writing was removed or replaced.
    #[error("{}: the log of this server is gone; put it back", path.display())]
    Gone { path: PathBuf },
    #[error("cannot generate random numbers: {0}")]
    Random(io::Error),
}

/// A log store, and what it held.
pub(crate) struct OpenLog {
    pub(crate) storage: Box<dyn Storage>,
    /// The log's entries and the consensus state.
    pub(crate) recovered: Recovered,
    /// The catalog at the snapshot.
    pub(crate) snapshot: Store,
    pub(crate) integrity: Integrity,
    /// The disk is too full for a write.
    pub(crate) is_read_only: bool,
    /// Whether the directory has `*.orphaned` files of an earlier log.
    pub(crate) has_orphans: bool,
}

/// Opens the log store, or an empty one in memory for `-dev`. `can_join`: other servers may be able to replace a lost log.
pub(crate) fn open(data_dir: Option<&DataDir>, node: Uuid, can_join: bool) -> Result<OpenLog, LogStoreError> {
    let fresh = new_engine_id()?;
    let log = match data_dir {
        None => OpenLog {
            storage: Box::new(Volatile),
            recovered: Volatile::recovered(fresh),
            snapshot: Store::default(),
            integrity: Integrity::Intact,
            is_read_only: false,
            has_orphans: false,
        },
        Some(dir) => {
            let path = dir.log_store();
            let (log, recovered) = open_store(&path, StoreIdentity { fresh, node }, can_join)?;
            let snapshot = recover_state(&log, &path)?;
            if recovered.log.is_empty() && snapshot.index().0 == 0 {
                super::takeover::warn_of_server_log(dir.path());
            }
            let has_orphans = has_orphans(&path).map_err(|cause| unreadable(&path, cause))?;
            OpenLog {
                integrity: log.integrity(),
                is_read_only: log.is_read_only(),
                storage: Box::new(log),
                recovered,
                snapshot,
                has_orphans,
            }
        }
    };

    let OpenLog { recovered, snapshot, .. } = &log;
    tracing::info!(engine = %recovered.engine, entries = recovered.log.len(), index = %snapshot.index(), server = true, "log opened");
    Ok(log)
}

fn has_orphans(database: &Path) -> io::Result<bool> {
    let entries = std::fs::read_dir(database.with_file_name("."))?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.iter().any(|entry| entry.path().extension().is_some_and(|extension| extension == file::ORPHANED)))
}

fn unreadable(path: &Path, cause: io::Error) -> OpenError {
    OpenError::Io { path: DisplayPath(path.to_owned()), cause }
}

fn new_engine_id() -> Result<EngineId, LogStoreError> {
    let bytes = datadir::random().map_err(LogStoreError::Random)?;
    // Zero stands for no engine.
    Ok(EngineId(u64::from_le_bytes(bytes).max(1)))
}

fn open_store(path: &Path, identity: StoreIdentity, can_join: bool) -> Result<(LogStore, Recovered), OpenError> {
    if !datadir::has_content(path) {
        set_remains_aside(path, can_join)?;
        datadir::create_database(path, |file, path| LogStore::open(file, path, identity, STORE_CACHE))?;
    }
    let files = || Ok((FileBackend::open(path)?, options(path)));
    let (log, recovered) = open_or_read_log(files, path, identity, STORE_CACHE)?;
    if log.integrity() == Integrity::Shortened {
        tracing::error!("the end of the log is missing; it is copied from the other servers. Check the disk");
    } else if log.discarded_bytes() > 0 {
        tracing::warn!(
            bytes = log.discarded_bytes(),
            "discarded an incomplete write at the end of the log, which is expected after a crash or a full disk"
        );
    }
    Ok((log, recovered))
}

/// Renames what is left of a store whose database is missing or empty.
fn set_remains_aside(database: &Path, can_join: bool) -> Result<(), OpenError> {
    let segments = FileDirectory::beside(database);
    let exists = database.symlink_metadata().is_ok();
    if !exists && segments.list().map_err(|cause| unreadable(database, cause))?.is_empty() {
        return Ok(());
    }
    if !can_join {
        let what = "it is missing or empty".to_owned();
        return Err(OpenError::Damaged { path: DisplayPath(database.to_owned()), what });
    }

    let count = segments.set_aside()?;
    if exists {
        file::orphan(database).map_err(|cause| unreadable(database, cause))?;
    }
    tracing::warn!(
        "{} is missing or empty, so this server starts with an empty log. Its {count} segments are kept as *.orphaned: \
         delete them once the server has its data again, or remove that extension if you put the file back",
        database.display()
    );
    Ok(())
}

fn options(database: &Path) -> SegmentOptions {
    let directory = Box::new(FileDirectory::beside(database).with_boot_id(machine::boot_id()));
    SegmentOptions { directory, segment_bytes: SEGMENT_BYTES, migrate: true }
}

fn recover_state(log: &LogStore, path: &Path) -> Result<Store, LogStoreError> {
    let damaged = |cause| LogStoreError::Catalog { path: path.to_owned(), cause };
    let mut restore = Restore::new();
    let mut empty = true;
    for chunk in log.chunks()? {
        empty = false;
        restore.feed(&chunk?).map_err(damaged)?;
    }
    if empty { Ok(Store::default()) } else { restore.finish().map_err(damaged) }
}

/// Reopens the log that this agent writes. It is never created anew: an empty log would have forgotten votes and
/// entries that other servers rely on.
pub(crate) fn reopener(data_dir: Option<&DataDir>, node: Uuid, engine: EngineId) -> Reopen {
    let path = data_dir.map(DataDir::log_store);
    Box::new(move || match &path {
        Some(path) => Ok(Box::new(reopen(path, node, engine).map_err(|error| error.to_string())?)),
        None => Ok(Box::new(Volatile)),
    })
}

fn reopen(path: &Path, node: Uuid, engine: EngineId) -> Result<LogStore, LogStoreError> {
    let gone = || LogStoreError::Gone { path: path.to_owned() };
    if !datadir::has_content(path) {
        return Err(gone());
    }
    let identity = StoreIdentity { fresh: new_engine_id()?, node };
    let (log, recovered) = open_log(FileBackend::open(path)?, options(path), path, identity, STORE_CACHE)?;
    if recovered.engine == engine { Ok(log) } else { Err(gone()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_without_their_database_are_kept_under_another_name() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        std::fs::write(directory.join("0000000001.segment"), "entries").expect("a file");
        let identity = StoreIdentity { fresh: EngineId(1), node: Uuid::from_u128(1) };
        drop(open_store(&directory.join("log.redb"), identity, true).expect("a new store"));
        let kept = std::fs::read_to_string(directory.join("0000000001.segment.orphaned"));
        assert_eq!(kept.expect("it was renamed"), "entries");
    }
}
