//! The log store: keeps what an engine has promised and accepted durable, in a redb database and in segment files.
//!
//! It owns the records (each with its own checksum and place, all verified when the store is opened), the order of a
//! transaction and the meaning of a failed write. It reaches files only through a [`redb::StorageBackend`] and a
//! [`Directory`], which tear, lose and refuse writes in the simulator.
//!
//! # Formats
//!
//! In format 1, which a new store has and every release reads, everything is in the database. [`Write::UseSegments`] turns
//! it into format 2 with one transaction. From then on a batch is one frame (`frame.rs`), appended to a preallocated
//! segment with one write and one sync (`segments.rs`). A batch that needs no sync, such as a new commit index, waits
//! in memory for the next frame. The database keeps the identity, the snapshot, the list of segments and the vote as of
//! the last checkpoint (`checkpoint.rs`). The log is the records that are left in the database, with all frames applied
//! to them in order (`replay.rs`). Frames are never overwritten and files never reused: a truncation is a frame too.
//!
//! # Interruptions and damage
//!
//! A start must find out whether a batch that was acknowledged is missing. If that is possible, the store's [`Integrity`]
//! says so until the host resets it, and the server elects only once it has heard a leader or all voters. So every needless
//! doubt can cost a majority its leader.
//!
//! A batch is acknowledged only after all of its steps:
//!
//! - An ordinary batch writes and syncs its frame, and then writes the watermark (`watermark.rs`).
//! - A batch that changes a vote, a promise or the cluster, or installs a snapshot, writes and syncs a *provisional* frame if
//!   it changes the log. It commits a checkpoint in two phases. If it had a frame, it then writes and syncs the watermark.
//!
//! The watermark thus covers every acknowledged frame until the machine reboots, and every acknowledged provisional frame
//! even after that. redb rolls an incomplete transaction back, and refuses damage to one of two phases. What remains to be
//! judged (`replay.rs`) is what follows the last frame that applies:
//!
//! | There follows | The watermark | Cause | Result |
//! |---|---|---|---|
//! | zeros | is not ahead, or is missing | a clean stop; a kill or power loss between frames; a failed write, which is erased | `Intact` |
//! | anything | ends here, and is of this boot | a kill or a full disk in a batch; damage to unused space | `Intact` |
//! | a whole provisional frame | is not ahead, and is of another boot | a kill, power loss or full disk before the checkpoint | `Intact` |
//! | a frame with a sector of zeros, or one missing beyond the reserved length | is not ahead, and is of another boot | a power loss, or a kill and a reboot, in the write | `Intact` |
//! | another invalid frame | is not ahead, and is of another boot | a write that ended inside a sector, **or** damage after a power loss | `Torn` |
//! | a provisional frame, or part of any | is missing, of a release that names no boot, or behind in this boot | any interruption, **or** damage | `Torn` |
//! | a provisional frame, or part of any | covers just that frame | damage to the frame or to its checkpoint | `Torn` |
//! | anything | is ahead otherwise | damage, or an older copy of the segment | `Shortened` |
//! | the end of the file, before its reserved length | any | damage | `Shortened` |
//!
//! The causes on both sides of an **or** cannot be told apart, so damage is assumed. A `Shortened` log without other voters
//! does not open. Nor does one with any other damage: an invalid frame before a valid one or within the checkpoint, a missing
//! segment, or an invalid row. The error names the file and the remedy.
//!
//! Some losses leave no trace, and so give `Intact`:
//!
//! - An older copy of the whole directory, or of a database that has only gained a vote since.
//! - Frames that become zeros while the watermark is lost, or is set back by a power loss.
//! - Damage to the last frame after a power loss has set the watermark back, if that frame then has such a sector.
//! - Damage to the last frame on a disk that has also lost just the last write of the watermark without a reboot, as by a
//!   forced detachment.
//!
//! An append rewrites the sector in which the previous frame ends, with that frame unchanged. This relies on a disk
//! that leaves a sector either old or new when the power fails.
//!
//! # Compaction
//!
//! Writes do not wait for a large snapshot, and it is never in memory as a whole: see `compaction.rs`. The switch to it
//! is committed with one sync. That is safe, since what it replaces is only swept in later transactions: if the switch
//! is rolled back, the old snapshot and the whole log behind it are still there.
//!
//! Some records that the snapshot covers stay, for peers that lag a little. This server does not start from them, so
//! the first release, which does not know such records, can open the same file; it sweeps them.

mod checkpoint;
mod compaction;
mod directory;
mod failure;
mod frame;
mod integrity;
pub mod malformed;
mod open;
mod overlay;
mod record;
mod replay;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod segment_tests;
mod segments;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod tests;
mod watermark;

pub use directory::{Directory, SEGMENT_BYTES, SegmentOptions};
pub(crate) use directory::{WATERMARK, segment_name};
pub use failure::FailureRecorder;
pub use integrity::Integrity;
pub(crate) use open::io_error;
pub use open::{
    DisplayPath, Identity, LogStore, OpenError, REBUILD, open_database, open_log, open_or_read_log, stored_node,
};
pub use overlay::Overlay;

use super::{EngineId, Snapshot, Write};
use bytes::Bytes;
use redb::{ReadableDatabase as _, ReadableTable as _, Table, TableDefinition};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use uuid::Uuid;

/// Records by index. In format 2, only those from before the migration.
const LOG: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("log");
/// Single values, by name.
const META: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("meta");
/// Encoded states, cut into rows. The key is the snapshot's index and the number of the row. Only rows of the snapshot
/// in [`row::SNAPSHOT`] are valid; others belong to a running compaction or wait to be swept.
const CHUNKS: TableDefinition<'static, (u64, u64), &[u8]> = TableDefinition::new("chunks");
/// The rows of [`META`].
mod row {
    pub(super) const FORMAT: &str = "format";
    pub(super) const ENGINE: &str = "engine";
    pub(super) const NODE: &str = "node";
    pub(super) const CLUSTER: &str = "cluster";
    pub(super) const PROMISE: &str = "promise";
    pub(super) const VOTE: &str = "vote";
    pub(super) const SNAPSHOT: &str = "snapshot";
    pub(super) const MANIFEST: &str = "manifest";
    pub(super) const RESERVED: &str = "reserved";
    pub(super) const INTEGRITY: &str = "integrity";
}
/// Maximum size of a row of state, in bytes.
pub(crate) const CHUNK_BYTES_MAX: usize = 256 << 10;

/// The state at each index that a batch installs or compacts to.
pub type States = BTreeMap<u64, State>;
/// The pieces of an encoded state, of any size.
pub type Pieces = Box<dyn Iterator<Item = Bytes> + Send>;

/// A state that is encoded while it is written, perhaps more than once.
#[derive(Clone)]
pub struct State(Arc<dyn Fn() -> Pieces + Send + Sync>);

impl State {
    pub fn new<I>(pieces: impl Fn() -> I + Send + Sync + 'static) -> Self
    where
        I: Iterator<Item = Bytes> + Send + 'static,
    {
        Self(Arc::new(move || Box::new(pieces())))
    }

    /// The state, cut into rows.
    fn rows(&self) -> Pieces {
        Box::new((self.0)().flat_map(|piece| {
            let cuts = (0..piece.len()).step_by(CHUNK_BYTES_MAX);
            cuts.map(move |at| piece.slice(at..piece.len().min(at + CHUNK_BYTES_MAX)))
        }))
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("State")
    }
}

/// What a store held when it was opened.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    pub engine: EngineId,
    /// The store was empty and has just been created.
    pub was_new: bool,
    pub cluster: Option<Uuid>,
    /// The bootstrap promise.
    pub promise: Option<Bytes>,
    pub vote: Option<Bytes>,
    pub snapshot: Option<Snapshot>,
    /// The last records up to the snapshot's index, without a gap; perhaps none.
    pub trailing: Vec<(u64, Bytes)>,
    /// Everything after the snapshot.
    pub log: Vec<(u64, Bytes)>,
}

/// Why a batch was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The batch must not be acknowledged. The store must be dropped and opened again; then the same batches are written
    /// again.
    #[error("consensus log: no space left on the disk ({0}); free some, writing goes on by itself")]
    Full(io::Error),
    /// The content of the disk is unknown. The process must end: a failed sync must never be retried, since the kernel
    /// forgets the failure.
    #[error(
        "consensus log: {call} failed ({cause}); the disk cannot be trusted, the agent stops: check it, then restart"
    )]
    Failed { call: &'static str, cause: io::Error },
    /// The host did not supply the state that belongs to a snapshot.
    #[error("consensus log: the state at index {0} was not given")]
    StateMissing(u64),
    /// redb refused the transaction.
    #[error("consensus log: {0}; the agent stops: check the disk, then restart")]
    Refused(String),
}

/// Where an engine's writes go.
pub trait Storage: Send {
    /// Writes all of `batch` in one transaction, in order. It is durable on return when `sync`, else with the next
    /// synced one. A compaction is only started: no promise depends on it, and if it is lost, the longer log remains.
    ///
    /// # Errors
    /// [`WriteError`]; its variants say what to do.
    fn write(&mut self, batch: &[Write], states: &States, sync: bool) -> Result<(), WriteError>;

    /// Does the next small step of background work. `false`: there is none until the next write.
    ///
    /// # Errors
    /// As [`Storage::write`].
    fn go_on(&mut self) -> Result<bool, WriteError>;
}

/// A `Storage` that discards all writes, for `-dev`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Volatile;

impl Volatile {
    /// The empty state from which this storage always starts. The engine ID `fresh` must be random.
    pub fn recovered(fresh: EngineId) -> Recovered {
        Recovered { engine: fresh, was_new: true, ..Recovered::default() }
    }
}

impl Storage for Volatile {
    fn write(&mut self, _batch: &[Write], _states: &States, _sync: bool) -> Result<(), WriteError> {
        Ok(())
    }

    fn go_on(&mut self) -> Result<bool, WriteError> {
        Ok(false)
    }
}

type MetaTable<'t> = Table<'t, &'static str, &'static [u8]>;
type LogTable<'t> = Table<'t, u64, &'static [u8]>;
type ChunkTable<'t> = Table<'t, (u64, u64), &'static [u8]>;

impl Storage for LogStore {
    fn write(&mut self, batch: &[Write], states: &States, sync: bool) -> Result<(), WriteError> {
        if batch.is_empty() && !sync && !self.has_failed {
            return Ok(());
        }
        for write in batch {
            if let Write::Install(snapshot) | Write::Compact(snapshot) = write
                && !states.contains_key(&snapshot.index.0)
            {
                return Err(WriteError::StateMissing(snapshot.index.0));
            }
        }
        self.unless_failed(|store| match store.segments {
            Some(_) => store.write_segmented(batch, states, sync),
            None => store.commit_to_database(batch, states, sync),
        })?;
        for write in batch {
            match write {
                Write::Append(records) => {
                    self.compaction.record_write(records.iter().map(|(_, record)| record.len()).sum())
                }
                Write::Install(_) => self.compaction.reset(),
                Write::Compact(snapshot) => self.compaction.begin(snapshot.clone(), states[&snapshot.index.0].clone()),
                Write::Forget(before) => self.compaction.forget(*before),
                Write::UseSegments => self.migration_is_due = self.options.migrate,
                _ => {}
            }
        }
        Ok(())
    }

    fn go_on(&mut self) -> Result<bool, WriteError> {
        self.unless_failed(|store| store.prepare_segment().and_then(|()| store.step()))
    }
}

impl LogStore {
    /// Runs `work`, unless an earlier write has failed.
    ///
    /// After a failure nothing more is written: what is in memory no longer describes the files.
    fn unless_failed<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, redb::Error>) -> Result<T, WriteError> {
        let result = if self.has_failed { Err(redb::Error::PreviousIo) } else { work(self) };
        self.has_failed = result.is_err();
        result.map_err(|error| self.write_error(error))
    }

    /// Writes `batch` in one redb transaction. In format 2 that is a checkpoint, and log records go to the segments.
    fn commit_to_database(&self, batch: &[Write], states: &States, sync: bool) -> Result<(), redb::Error> {
        let mut transaction = self.database().begin_write()?;
        let durability = if sync { redb::Durability::Immediate } else { redb::Durability::None };
        transaction.set_durability(durability)?;
        let segmented = self.segments.is_some();
        transaction.set_two_phase_commit(segmented || sync);

        {
            let mut meta = transaction.open_table(META)?;
            let mut log = transaction.open_table(LOG)?;
            let mut chunks = transaction.open_table(CHUNKS)?;
            for write in batch {
                match write {
                    Write::Append(_) | Write::Truncate(_) | Write::Vote { .. } if segmented => {}
                    Write::Append(records) => append(&mut log, records)?,
                    Write::Truncate(from) => log.retain_in(*from.., |_, _| false)?,
                    Write::Vote { record, .. } => put(&mut meta, row::VOTE, record)?,
                    Write::Promise(Some(promise)) => put(&mut meta, row::PROMISE, promise)?,
                    Write::Promise(None) => {
                        meta.remove(row::PROMISE)?;
                    }
                    Write::Cluster(cluster) => put(&mut meta, row::CLUSTER, cluster.as_bytes())?,
                    Write::Integrity(integrity) => integrity.record(&mut meta)?,
                    Write::Install(snapshot) => {
                        log.retain(|_, _| false)?;
                        install(&mut meta, &mut chunks, snapshot, &states[&snapshot.index.0])?;
                    }
                    Write::Compact(_) | Write::Forget(_) | Write::UseSegments => {}
                }
            }
            if let Some(segments) = &self.segments {
                checkpoint::record(segments, &mut meta, &mut log)?;
            }
        }

        transaction.commit()?;
        Ok(())
    }

    /// Converts a redb error. Prefers the recorded failure, which names the call: later redb only returns `PreviousIo`.
    fn write_error(&self, error: redb::Error) -> WriteError {
        match self.failures().first() {
            Some(failure) if failure.is_full() => WriteError::Full(failure.cause()),
            Some(failure) => WriteError::Failed { call: failure.call(), cause: failure.cause() },
            None => WriteError::Refused(error.to_string()),
        }
    }
}

/// Whether losing this write silently would break a promise to other servers. In format 2, a batch with such a write
/// is committed by a checkpoint, which takes two syncs, and two more if the log changes too.
fn is_guarded(write: &Write) -> bool {
    match write {
        Write::Vote { guard, .. } => *guard,
        Write::Promise(_) | Write::Cluster(_) | Write::Install(_) | Write::Integrity(_) => true,
        Write::Append(_) | Write::Truncate(_) | Write::Compact(_) | Write::Forget(_) | Write::UseSegments => false,
    }
}

fn put(meta: &mut MetaTable<'_>, name: &'static str, payload: &[u8]) -> Result<(), redb::Error> {
    meta.insert(name, record::with_checksum(name.as_bytes(), payload).as_slice())?;
    Ok(())
}

fn append(log: &mut LogTable<'_>, records: &[(u64, Bytes)]) -> Result<(), redb::Error> {
    let Some((first, _)) = records.first() else { return Ok(()) };
    log.retain_in(*first.., |_, _| false)?;
    for (index, payload) in records {
        log.insert(index, record::with_checksum(&index.to_le_bytes(), payload).as_slice())?;
    }
    Ok(())
}

/// Writes a snapshot and its whole state in one transaction, in place of the current one.
fn install(
    meta: &mut MetaTable<'_>,
    chunks: &mut ChunkTable<'_>,
    snapshot: &Snapshot,
    state: &State,
) -> Result<(), redb::Error> {
    let index = snapshot.index.0;
    // Left by an interrupted compaction to the same index.
    chunks.retain_in((index, 0)..=(index, u64::MAX), |_, _| false)?;
    let mut count = 0;
    for row in state.rows() {
        put_chunk(chunks, index, count, &row)?;
        count += 1;
    }
    put(meta, row::SNAPSHOT, &record::encode_snapshot(snapshot, count))
}

/// Stores one row of a state. Its checksum also covers the index, so that no row of another snapshot is valid here.
fn put_chunk(chunks: &mut ChunkTable<'_>, index: u64, number: u64, row: &[u8]) -> Result<(), redb::Error> {
    chunks.insert((index, number), record::with_checksum(&record::chunk_place(index, number), row).as_slice())?;
    Ok(())
}

/// The chunks of the stored state, one row at a time.
pub struct Chunks<'s> {
    store: &'s LogStore,
    index: u64,
    next: u64,
    count: u64,
}

impl Iterator for Chunks<'_> {
    type Item = Result<Bytes, OpenError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next >= self.count {
            return None;
        }
        let chunk = self.store.chunk(self.index, self.next);
        self.next = if chunk.is_err() { self.count } else { self.next + 1 };
        Some(chunk)
    }
}

impl LogStore {
    /// The state that belongs to the stored snapshot; empty when there is none.
    ///
    /// # Errors
    /// [`OpenError::Damaged`] when its record cannot be read.
    pub fn chunks(&self) -> Result<Chunks<'_>, OpenError> {
        let read = self.database().begin_read().map_err(|error| self.damaged(error.into()))?;
        let meta = read.open_table(META).map_err(|error| self.damaged(error.into()))?;
        let row = meta.get(row::SNAPSHOT).map_err(|error| self.damaged(error.into()))?;
        let stored =
            row.map(|row| record::verify(row::SNAPSHOT.as_bytes(), row.value()).and_then(record::decode_snapshot));
        let (index, count) = match stored {
            None => (0, 0),
            Some(Some((snapshot, count))) => (snapshot.index.0, count),
            Some(None) => return Err(self.checksum_error("the snapshot's record")),
        };
        Ok(Chunks { store: self, index, next: 0, count })
    }

    fn chunk(&self, index: u64, number: u64) -> Result<Bytes, OpenError> {
        let read = self.database().begin_read().map_err(|error| self.damaged(error.into()))?;
        let table = read.open_table(CHUNKS).map_err(|error| self.damaged(error.into()))?;
        let row = table.get((index, number)).map_err(|error| self.damaged(error.into()))?;
        row.and_then(|row| record::verify(&record::chunk_place(index, number), row.value()).map(Bytes::copy_from_slice))
            .ok_or_else(|| self.checksum_error("a piece of the snapshot's state"))
    }
}
