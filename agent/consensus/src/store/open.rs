//! Opening a log store: making a new one, or verifying every record of the one that is there.

use super::compaction::Compaction;
use super::directory::{SEGMENT_BYTES, SegmentOptions};
use super::failure::{FailureRecorder, RecordingBackend};
use super::record;
use super::replay::Replayed;
use super::segments::Segments;
use super::{CHUNKS, Integrity, LOG, META, Overlay, Recovered, row};
use crate::file::FileDirectory;
use crate::{EngineId, Snapshot};
use bytes::Bytes;
use lictor_base::os::is_full;
use redb::{Builder, Database, DatabaseError, ReadableDatabase as _, ReadableTable as _, StorageBackend, StorageError};
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The format of a new store: everything is in the database.
const FORMAT: u8 = 1;
/// The format of a store whose log continues in segments.
pub(super) const SEGMENTED_FORMAT: u8 = 2;

/// The remedy for a log that cannot be used.
pub const REBUILD: &str = "With other servers alive: move the directory raft out of the data directory and restart, this \
     server joins again as a new one; if no majority has an intact log, also run `lictor operator raft recover` on a server that has one. \
     Alone: put back a copy of raft, or move raft and the file peers away and restore a snapshot";

/// The identity with which a store is opened.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    pub node: Uuid,
    /// The engine ID to use if the store has to be created: random, not zero.
    pub fresh: EngineId,
}

/// Why a store cannot be opened. Nothing in it was changed, except that a torn last write was rolled back.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path}: another agent is using this data directory ({directory}); stop it, or give this one its own")]
    Locked { path: DisplayPath, directory: DisplayPath },
    #[error("{path}: permission denied ({cause}); let the agent's user read and write it")]
    Permission { path: DisplayPath, cause: io::Error },
    #[error("{path}: cannot be opened ({cause}); mend the disk or the path")]
    Io { path: DisplayPath, cause: io::Error },
    #[error("{path}: no space left on the disk ({cause}); free some and restart")]
    Full { path: DisplayPath, cause: io::Error },
    #[error("{path}: is not a consensus log; check data_dir. {REBUILD}")]
    Foreign { path: DisplayPath },
    #[error("{path}: has format {found}, this version reads up to {SEGMENTED_FORMAT}; run the version that wrote it")]
    Format { path: DisplayPath, found: u8 },
    #[error(
        "{path}: belongs to node {stored}, but this agent is node {own}; if it is this agent's log, write that id into the file node-id, or else give this agent its own data directory"
    )]
    OtherNode { path: DisplayPath, stored: Uuid, own: Uuid },
    #[error("{path}: damaged ({what}); it was not changed. {REBUILD}")]
    Damaged { path: DisplayPath, what: String },
    #[error("{path}: damaged log segment ({what}); nothing was changed. {REBUILD}")]
    Segment { path: DisplayPath, what: String },
    #[error(
        "{path}: is older than the segments beside it, which hold later writes; nothing was changed. Put back the file \
         that belongs to them, if you have it. {REBUILD}"
    )]
    Outdated { path: DisplayPath },
}

/// A path as it is printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisplayPath(pub PathBuf);

impl fmt::Display for DisplayPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// A durable log store. Closed when dropped.
pub struct LogStore {
    database: Database,
    failures: FailureRecorder,
    path: PathBuf,
    pub(super) engine: EngineId,
    pub(super) compaction: Compaction,
    pub(super) options: SegmentOptions,
    /// `None` in format 1.
    pub(super) segments: Option<Segments>,
    pub(super) migration_is_due: bool,
    pub(super) has_failed: bool,
    /// The size in bytes of the incomplete write that was cut off the last segment at opening.
    pub(super) discarded: usize,
    pub(super) integrity: Integrity,
}

/// Opens the store in `backend` and `options.directory`, or creates one if `backend` is empty. `path` names the
/// database in messages.
///
/// # Errors
/// [`OpenError`], each naming the file and the remedy.
pub fn open_log(
    backend: impl StorageBackend,
    options: SegmentOptions,
    path: &Path,
    identity: Identity,
    cache_bytes: usize,
) -> Result<(LogStore, Recovered), OpenError> {
    let mut store = LogStore::open_unverified(backend, options, path, cache_bytes)?;
    let recovered = store.recover(identity)?;
    Ok((store, recovered))
}

/// As [`open_log`], for the start of a server. If the disk is full, an existing store is opened read-only, and its
/// first write fails with [`WriteError::Full`](super::WriteError::Full). `files` is called for each attempt.
///
/// # Errors
/// As [`open_log`].
pub fn open_or_read_log<B: StorageBackend>(
    files: impl Fn() -> Result<(B, SegmentOptions), OpenError>,
    path: &Path,
    identity: Identity,
    cache_bytes: usize,
) -> Result<(LogStore, Recovered), OpenError> {
    let (backend, options) = files()?;
    let exists = backend.len().is_ok_and(|length| length > 0);
    let cause = match open_log(backend, options, path, identity, cache_bytes) {
        Err(OpenError::Full { cause, .. }) if exists => cause,
        opened => return opened,
    };
    let (backend, options) = files()?;
    let mut store = LogStore::open_unverified(Overlay::new(backend), options, path, cache_bytes)?;
    let (recovered, _) = store.verify(identity)?;
    store.has_failed = store.failures.record::<()>("write", Err(cause)).is_err();
    Ok((store, recovered))
}

/// The node that the store in `backend` belongs to; `None` if it is empty.
///
/// # Errors
/// As [`open_log`].
pub fn stored_node(backend: impl StorageBackend, path: &Path) -> Result<Option<Uuid>, OpenError> {
    LogStore::open_unverified(backend, default_segment_options(path), path, 0)?.uuid(row::NODE)
}

fn default_segment_options(path: &Path) -> SegmentOptions {
    SegmentOptions { directory: Box::new(FileDirectory::beside(path)), segment_bytes: SEGMENT_BYTES, migrate: false }
}

/// Opens the database in `backend`, or creates one if it is empty. The recorder remembers the first I/O error of
/// any later call. `path` is for messages only.
///
/// # Errors
/// [`OpenError`], each naming the file.
pub fn open_database(
    backend: impl StorageBackend,
    path: &Path,
    cache_bytes: usize,
) -> Result<(Database, FailureRecorder), OpenError> {
    let failures = FailureRecorder::default();
    let recording = RecordingBackend::new(backend, failures.clone());
    // redb may panic on a damaged file, as it documents, even in its integrity check. Nothing that the closure touched
    // is used after a panic.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        Builder::new().set_cache_size(cache_bytes).set_check_integrity_on_open(true).create_with_backend(recording)
    }));
    match opened {
        Ok(Ok(database)) => Ok((database, failures)),
        Ok(Err(error)) => Err(database_error(path, error, &failures)),
        Err(_panic) => Err(damaged(path, "its pages contradict each other".to_owned())),
    }
}

impl LogStore {
    /// Opens the store in `backend`, or creates one if it is empty. The store keeps its format. In format 1, which a new
    /// one has, `path` is for messages only; in format 2 the segments are the files beside it.
    ///
    /// # Errors
    /// [`OpenError`], each naming the file and the remedy.
    pub fn open(
        backend: impl StorageBackend,
        path: &Path,
        identity: Identity,
        cache_bytes: usize,
    ) -> Result<(Self, Recovered), OpenError> {
        open_log(backend, default_segment_options(path), path, identity, cache_bytes)
    }

    fn open_unverified(
        backend: impl StorageBackend,
        options: SegmentOptions,
        path: &Path,
        cache_bytes: usize,
    ) -> Result<Self, OpenError> {
        let (database, failures) = open_database(backend, path, cache_bytes)?;
        Ok(Self {
            database,
            failures,
            path: path.to_owned(),
            engine: EngineId::default(),
            compaction: Compaction::default(),
            options,
            segments: None,
            migration_is_due: false,
            has_failed: false,
            discarded: 0,
            integrity: Integrity::Intact,
        })
    }

    /// Size in bytes of the incomplete write that was cut off the last segment when the store was opened.
    pub const fn discarded_bytes(&self) -> usize {
        self.discarded
    }

    /// Whether the store refuses writes. After [`open_or_read_log`], the end of its log may then not be durable.
    pub const fn is_read_only(&self) -> bool {
        self.has_failed
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) const fn database(&self) -> &Database {
        &self.database
    }

    pub(super) const fn failures(&self) -> &FailureRecorder {
        &self.failures
    }

    pub(super) fn damaged(&self, error: redb::Error) -> OpenError {
        damaged(&self.path, error.to_string())
    }

    pub(super) fn checksum_error(&self, what: &str) -> OpenError {
        damaged(&self.path, format!("{what} does not match its checksum"))
    }

    /// Initializes an empty store, or reads and verifies an existing one.
    pub(super) fn recover(&mut self, identity: Identity) -> Result<Recovered, OpenError> {
        let empty = self.is_empty().map_err(|error| self.damaged(error))?;
        if empty {
            self.engine = identity.fresh;
            return match self.initialise(identity) {
                Ok(()) => Ok(Recovered { engine: identity.fresh, was_new: true, ..Recovered::default() }),
                Err(error) => Err(self.write_refused(error)),
            };
        }
        let (recovered, replayed) = self.verify(identity)?;
        if let Some(replayed) = replayed {
            self.resume(replayed)?;
        }
        Ok(recovered)
    }

    /// Reads an existing store, and records its integrity in the database. The other files stay as they are.
    fn verify(&mut self, identity: Identity) -> Result<(Recovered, Option<Replayed>), OpenError> {
        let (recovered, replayed) = self.read(identity)?;
        self.verify_state()?;
        let has_peers = recovered.snapshot.as_ref().is_none_or(|snapshot| snapshot.members.voters.len() > 1);
        let found = match &replayed {
            Some(replayed) => self.check_tail(replayed, has_peers)?,
            None => self.refuse_later_segments().map(|()| Integrity::Intact)?,
        };
        self.load_integrity(found)?;
        Ok((recovered, replayed))
    }

    fn is_empty(&self) -> Result<bool, redb::Error> {
        Ok(self.database.begin_read()?.list_tables()?.next().is_none())
    }

    fn initialise(&self, identity: Identity) -> Result<(), redb::Error> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_two_phase_commit(true);
        {
            let mut meta = transaction.open_table(META)?;
            transaction.open_table(LOG)?;
            transaction.open_table(CHUNKS)?;
            super::put(&mut meta, row::FORMAT, &[FORMAT])?;
            super::put(&mut meta, row::ENGINE, &identity.fresh.0.to_le_bytes())?;
            super::put(&mut meta, row::NODE, identity.node.as_bytes())?;
        }
        transaction.commit()?;
        Ok(())
    }

    pub(super) fn write_refused(&self, error: redb::Error) -> OpenError {
        let path = DisplayPath(self.path.clone());
        match self.failures.first() {
            Some(failure) if failure.is_full() => OpenError::Full { path, cause: failure.cause() },
            Some(failure) => OpenError::Io { path, cause: failure.cause() },
            None => self.damaged(error),
        }
    }

    fn read(&mut self, identity: Identity) -> Result<(Recovered, Option<Replayed>), OpenError> {
        let path = || DisplayPath(self.path.clone());
        let format = self.meta(row::FORMAT)?.ok_or_else(|| OpenError::Foreign { path: path() })?;
        if !matches!(*format, [FORMAT | SEGMENTED_FORMAT]) {
            return Err(OpenError::Format { path: path(), found: format.first().copied().unwrap_or(0) });
        }

        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        let engine = self.meta(row::ENGINE)?.and_then(|bytes| number(&bytes)).filter(|id| *id != 0);
        let engine = EngineId(engine.ok_or_else(|| self.checksum_error("the engine id"))?);
        let stored = self.uuid(row::NODE)?.ok_or_else(|| self.checksum_error("the node id"))?;
        if stored != identity.node {
            return Err(OpenError::OtherNode { path: path(), stored, own: identity.node });
        }

        let snapshot = self.snapshot()?.map(|(snapshot, _chunks)| snapshot);
        let base = snapshot.as_ref().map_or(0, |snapshot| snapshot.index.0);
        self.engine = engine;
        let mut records = self.records(base)?;
        let replayed = if *format == [SEGMENTED_FORMAT] { Some(self.replay(&mut records)?) } else { None };
        let log = records.split_off(records.partition_point(|(index, _)| *index <= base));
        // The log records must follow the snapshot without a gap.
        if let Some(count) = log.iter().zip(1..).position(|((index, _), distance)| index - base != distance) {
            return Err(damaged(&self.path, format!("log record {} is missing", base + 1 + count as u64)));
        }

        let recovered = Recovered {
            engine,
            was_new: false,
            cluster: self.uuid(row::CLUSTER)?,
            promise: self.meta(row::PROMISE)?,
            vote: replayed.as_ref().and_then(|replayed| replayed.vote.clone()).or(self.meta(row::VOTE)?),
            snapshot,
            trailing: trailing(records, base),
            log,
        };
        Ok((recovered, replayed))
    }

    pub(super) fn meta(&self, name: &'static str) -> Result<Option<Bytes>, OpenError> {
        let found = || -> Result<Option<Option<Bytes>>, redb::Error> {
            let read = self.database.begin_read()?;
            let table = match read.open_table(META) {
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table?,
            };
            let row = table.get(name)?;
            Ok(row.map(|row| record::verify(name.as_bytes(), row.value()).map(Bytes::copy_from_slice)))
        };
        match found().map_err(|error| self.damaged(error))? {
            None => Ok(None),
            Some(Some(payload)) => Ok(Some(payload)),
            Some(None) => Err(self.checksum_error(&format!("the record {name:?}"))),
        }
    }

    fn uuid(&self, name: &'static str) -> Result<Option<Uuid>, OpenError> {
        let Some(bytes) = self.meta(name)? else { return Ok(None) };
        let uuid = Uuid::from_slice(&bytes).map_err(|_length| self.checksum_error(&format!("the record {name:?}")))?;
        Ok(Some(uuid))
    }

    fn snapshot(&self) -> Result<Option<(Snapshot, u64)>, OpenError> {
        let Some(payload) = self.meta(row::SNAPSHOT)? else { return Ok(None) };
        record::decode_snapshot(&payload).map(Some).ok_or_else(|| self.checksum_error("the snapshot's record"))
    }

    /// The log records in the database. A damaged one is left out if the snapshot covers it.
    fn records(&self, base: u64) -> Result<Vec<(u64, Bytes)>, OpenError> {
        let read = self.database.begin_read().map_err(|error| self.damaged(error.into()))?;
        let table = read.open_table(LOG).map_err(|error| self.damaged(error.into()))?;
        let mut records = Vec::new();
        for row in table.iter().map_err(|error| self.damaged(error.into()))? {
            let (index, stored_bytes) = row.map_err(|error| self.damaged(error.into()))?;
            let index = index.value();
            match record::verify(&index.to_le_bytes(), stored_bytes.value()) {
                Some(record) => records.push((index, Bytes::copy_from_slice(record))),
                None if index <= base => {}
                None => return Err(self.checksum_error(&format!("log record {index}"))),
            }
        }
        Ok(records)
    }

    /// Checks that every row of the stored state is there and valid.
    fn verify_state(&self) -> Result<(), OpenError> {
        let Some((snapshot, count)) = self.snapshot()? else { return Ok(()) };
        let index = snapshot.index.0;
        let rows = || -> Result<usize, redb::Error> {
            let chunks = self.database.begin_read()?.open_table(CHUNKS)?;
            Ok(chunks.range((index, 0)..=(index, u64::MAX))?.count())
        };
        if rows().map_err(|error| self.damaged(error))? as u64 != count {
            return Err(damaged(&self.path, "pieces of the snapshot's state are missing".to_owned()));
        }
        self.chunks()?.try_for_each(|chunk| chunk.map(|_bytes| ()))
    }
}

/// The records that are left up to the snapshot. They are not needed to start, so everything up to the last missing one
/// is left out.
fn trailing(mut records: Vec<(u64, Bytes)>, base: u64) -> Vec<(u64, Bytes)> {
    let count = records.iter().rev().zip(0..).take_while(|((index, _), distance)| base - index == *distance).count();
    records.split_off(records.len() - count)
}

pub(crate) fn io_error(path: &Path, cause: io::Error) -> OpenError {
    let path = DisplayPath(path.to_owned());
    match cause.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => OpenError::Permission { path, cause },
        _ if is_full(&cause) => OpenError::Full { path, cause },
        _ => OpenError::Io { path, cause },
    }
}

fn damaged(path: &Path, what: String) -> OpenError {
    OpenError::Damaged { path: DisplayPath(path.to_owned()), what }
}

fn database_error(path: &Path, error: DatabaseError, failures: &FailureRecorder) -> OpenError {
    let display_path = DisplayPath(path.to_owned());
    if let Some(failure) = failures.first() {
        let cause = failure.cause();
        return if failure.is_full() {
            OpenError::Full { path: display_path, cause }
        } else if cause.kind() == io::ErrorKind::UnexpectedEof {
            damaged(path, "it is cut short".to_owned())
        } else {
            OpenError::Io { path: display_path, cause }
        };
    }
    match error {
        DatabaseError::DatabaseAlreadyOpen => {
            let directory = DisplayPath(path.parent().unwrap_or(path).to_owned());
            OpenError::Locked { path: display_path, directory }
        }
        DatabaseError::Storage(StorageError::Io(cause)) if cause.kind() == io::ErrorKind::InvalidData => {
            OpenError::Foreign { path: display_path }
        }
        DatabaseError::Storage(StorageError::Io(cause)) => OpenError::Io { path: display_path, cause },
        DatabaseError::UpgradeRequired(found) => OpenError::Format { path: display_path, found },
        other => damaged(path, other.to_string()),
    }
}
