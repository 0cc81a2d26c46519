//! The records of local state on disk: one redb file with a row for each record. A batch is one transaction with one
//! sync, however many registrations it holds.
//!
//! Each record carries its own checksum and verifies itself; this module only knows whether the file holds what was
//! written. When the disk is full, a batch is refused, and the next one tries again. After any other failure nothing
//! more is written: the content on disk is unknown (the kernel forgets a failed sync) and must not be made worse.
//!
//! After a kill, redb takes damage to the last batch for a torn write, and silently rolls it back. A second sync for
//! each batch would prevent that. Instead, the number of batches is copied to an unsynced file after each commit. That
//! copy may lag, but if it is ahead, a batch was lost.

use super::datadir::{self, has_content};
use lictor_base::os::private_file_options;
use lictor_consensus::file::FileBackend;
use lictor_consensus::store::{FailureRecorder, OpenError, Overlay, open_database};
use lictor_local::{RecordKind, Write};
use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Records by name.
const RECORDS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("records");
/// The records of [`RecordKind::ServiceState`]. They have their own table, since earlier releases would report them as
/// damaged in `RECORDS`.
const SERVICE_STATES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("service-states");
/// The number of batches so far.
const COMMITS: TableDefinition<'static, (), u64> = TableDefinition::new("commits");
/// Cache size in bytes. Records are read only once, at the start; only the upper pages of the tree are worth caching.
const CACHE_BYTES: usize = 256 << 10;

/// The file cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    #[error(transparent)]
    Open(OpenError),
    #[error(
        "{path}: damaged ({what}); move the file away and restart: checks and services in the configuration come back by \
         themselves, applications have to register again"
    )]
    Damaged { path: PathBuf, what: String },
}

/// Every record in the file, by name.
pub(crate) type StoredRecords = Vec<(String, Vec<u8>)>;

/// The open file of records.
pub struct Records {
    path: PathBuf,
    /// The database. `None` after a write to a full disk, until the next batch reopens it.
    open: Option<(Database, FailureRecorder)>,
    /// Why nothing is written any more, after a failure.
    failure: Option<String>,
    /// No batch had ever been written when the file was opened.
    unwritten: bool,
    commits: u64,
}

impl Records {
    /// Opens the file, or creates it, and reads all records. On a full disk it is only read.
    pub(crate) fn open(path: PathBuf) -> Result<(Self, StoredRecords), RecordsError> {
        let copied_commits = read_copy(&path);
        if path.exists() && !has_content(&path) && copied_commits != Some(0) {
            return Err(damaged(&path, "it is empty".to_owned()));
        }

        let (opened, is_writable) = match open(&path) {
            Err(OpenError::Full { .. }) => (open_without_writing(&path), false),
            opened => (opened, true),
        };
        let open = opened.map_err(|error| unusable(&path, error))?;

        let all = read_all(&open.0).map_err(|error| damaged(&path, error.to_string()))?;
        let commits = read_commits(&open.0).map_err(|error| damaged(&path, error.to_string()))?;
        if copied_commits > Some(commits) {
            tracing::warn!(
                "{}: the last changes are lost, since the file was removed, damaged or replaced; check the disk, and repeat the last \
                 registrations and deregistrations",
                path.display()
            );
        }

        let records =
            Self { path, open: is_writable.then_some(open), failure: None, unwritten: all.is_none(), commits };
        Ok((records, all.unwrap_or_default()))
    }

    pub(crate) const fn is_unwritten(&self) -> bool {
        self.unwritten
    }

    /// Applies all writes durably, or none.
    ///
    /// # Errors
    /// The cause and the remedy, for the waiting clients.
    pub(crate) fn write<'w>(&mut self, writes: impl Iterator<Item = &'w Write>) -> Result<(), String> {
        if let Some(reason) = &self.failure {
            return Err(reason.clone());
        }

        let (database, failures) = match self.open.take() {
            Some(open) => open,
            None => open(&self.path).map_err(|error| match error {
                // Replace the error's own text, which asks for a restart that is not needed.
                OpenError::Full { cause, .. } => format!("{}: {cause}", self.path.display()),
                error => unusable(&self.path, error).to_string(),
            })?,
        };

        let Err(error) = transact(&database, writes, self.commits + 1) else {
            self.commits += 1;
            write_copy(&self.path, self.commits);
            self.open = Some((database, failures));
            return Ok(());
        };

        match failures.first() {
            Some(failure) if failure.is_full() => Err(format!("{}: {}", self.path.display(), failure.cause())),
            failure => {
                let what = failure.map_or_else(
                    || error.to_string(),
                    |failure| format!("{} failed: {}", failure.call(), failure.cause()),
                );
                let reason = format!("{}: {what}; check the disk, then restart the agent", self.path.display());
                Err(self.failure.insert(reason).clone())
            }
        }
    }
}

fn open(path: &Path) -> Result<(Database, FailureRecorder), OpenError> {
    if !has_content(path) {
        // Ignore a failure: creating the database then fails too, and reports why.
        let _ = datadir::replace(&path.with_extension("commits"), &encode_copy(0));
        datadir::create_database(path, |file, path| open_database(file, path, CACHE_BYTES))?;
    }
    open_database(FileBackend::open(path)?, path, CACHE_BYTES)
}

fn open_without_writing(path: &Path) -> Result<(Database, FailureRecorder), OpenError> {
    if has_content(path) {
        open_database(Overlay::new(FileBackend::open(path)?), path, CACHE_BYTES)
    } else {
        open_database(InMemoryBackend::new(), path, CACHE_BYTES)
    }
}

fn unusable(path: &Path, error: OpenError) -> RecordsError {
    match error {
        OpenError::Damaged { what, .. } => damaged(path, what),
        OpenError::Foreign { .. } => damaged(path, "it is not a database".to_owned()),
        error => RecordsError::Open(error),
    }
}

fn damaged(path: &Path, what: String) -> RecordsError {
    RecordsError::Damaged { path: path.to_owned(), what }
}

/// Reads all records. `None` if nothing was ever stored.
fn read_all(database: &Database) -> Result<Option<StoredRecords>, redb::Error> {
    let transaction = database.begin_read()?;
    let mut all: Option<StoredRecords> = None;
    for definition in [RECORDS, SERVICE_STATES] {
        let table = match transaction.open_table(definition) {
            Err(redb::TableError::TableDoesNotExist(_)) => continue,
            table => table?,
        };
        let records = all.get_or_insert_default();
        for row in table.iter()? {
            let (name, content) = row?;
            records.push((name.value().to_owned(), content.value().to_owned()));
        }
    }
    Ok(all)
}

fn read_commits(database: &Database) -> Result<u64, redb::Error> {
    match database.begin_read()?.open_table(COMMITS) {
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(0),
        table => Ok(table?.get(())?.map_or(0, |count| count.value())),
    }
}

/// The copy of the number of batches: a format byte, the number, and its complement as a check.
fn encode_copy(commits: u64) -> Vec<u8> {
    [&[1][..], &commits.to_le_bytes(), &(!commits).to_le_bytes()].concat()
}

fn read_copy(database: &Path) -> Option<u64> {
    let bytes = std::fs::read(database.with_extension("commits")).ok()?;
    let commits = u64::from_le_bytes(*bytes.get(1..)?.first_chunk()?);
    (bytes == encode_copy(commits)).then_some(commits)
}

/// Copies the number of batches to its file. Errors are ignored: a copy that lags behind is harmless.
fn write_copy(database: &Path, commits: u64) {
    let file = private_file_options().write(true).create(true).truncate(false).open(database.with_extension("commits"));
    let _ = file.and_then(|mut file| file.write_all(&encode_copy(commits)));
}

fn transact<'w>(database: &Database, writes: impl Iterator<Item = &'w Write>, commits: u64) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    {
        let mut records = transaction.open_table(RECORDS)?;
        let mut service_states = transaction.open_table(SERVICE_STATES)?;
        for write in writes {
            let table = if write.key().kind == RecordKind::ServiceState { &mut service_states } else { &mut records };
            match write {
                Write::Put { key, content } => table.insert(key.name().as_str(), content.as_slice())?,
                Write::Remove(key) => table.remove(key.name().as_str())?,
            };
        }
    }
    transaction.open_table(COMMITS)?.insert((), commits)?;
    transaction.commit()?;
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod tests {
    use super::*;
    use lictor_local::{RecordKey, RecordKind};
    use std::fs;

    fn put(id: &str, content: &str) -> Write {
        Write::Put { key: RecordKey::new(RecordKind::Service, id), content: content.into() }
    }

    #[test]
    fn what_was_written_is_there_again() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("local.redb");
        let (mut records, none) = Records::open(path.clone()).unwrap();
        assert!(none.is_empty());
        let removed = Write::Remove(RecordKey::new(RecordKind::Service, "b"));
        records.write([put("a", "old"), put("b", "gone"), put("a", "new"), removed].iter()).unwrap();
        let twice = Records::open(path.clone()).map(|_| ()).unwrap_err().to_string();
        assert!(twice.contains("another agent is using"), "{twice}");
        drop(records);
        let (_, found) = Records::open(path.clone()).unwrap();
        assert_eq!(found, [("service/a".to_owned(), b"new".to_vec())]);
    }

    #[test]
    fn damage_is_refused_by_name_and_nothing_is_changed() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("local.redb");
        let (mut records, _) = Records::open(path.clone()).unwrap();
        records.write([put("a", &"content ".repeat(1000))].iter()).unwrap();
        drop(records);
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(8).position(|window| window == b"content ").unwrap();
        bytes[at] ^= 1;
        for bytes in [&bytes[..], &bytes[..at]] {
            fs::write(&path, bytes).unwrap();
            let error = Records::open(path.clone()).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains("damaged") && error.contains("move the file away"), "{error}");
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    fn an_interrupted_creation_is_repeated() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("local.redb");
        let unfinished = path.with_extension("unfinished");
        fs::write(&unfinished, [0; 4096]).unwrap();
        let (records, found) = Records::open(path.clone()).unwrap();
        assert!(records.is_unwritten() && found.is_empty() && !unfinished.exists());
    }
}
