//! The files of the audit log in the data directory. A thread writes them, so a slow or full disk delays no request.
//!
//! Each series has its own queue and its own space, so a flood of one displaces nothing in another. A file is opened for
//! each batch, so a restart continues it, and a directory that was deleted or unwritable recovers.
//!
//! The dates of two empty files tell `search` what the log covers: since when it has run, and when it last lost a line.

mod search;

use crate::os::clock;
use crate::os::fs::{FileError, group_readable_file};
use lictor_base::os::sync_directory_if_readable;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use std::{fs, mem, thread};

/// The size at which a file is rotated, and that of each queue, in bytes.
const FILE_MAX: usize = 4 << 20;
/// The pause between batches, during which no request wakes the thread.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum delay before a written line is synced. A sync for each batch would slow the Raft log on the same disk.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// The file whose date is that from which the servers' logs are complete. It is removed by an agent that runs without the log.
const BEGUN: &str = "begun";
/// The file whose date is that of the last lost line.
const LOST: &str = "lost";

/// A group of rotated files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Series {
    Changes,
    /// Writes without a token, or without a clear result. Any client can cause such lines.
    Other,
    Denials,
    /// The changes by people, which the many writes of programs must not displace.
    People,
}

impl Series {
    const ALL: [Self; 4] = [Self::Changes, Self::Other, Self::Denials, Self::People];

    /// The path of the current file, or of the one that is `age` rotations older.
    fn path(self, directory: &Path, age: usize) -> PathBuf {
        let name = match self {
            Self::Changes => "changes",
            Self::Other => "other",
            Self::Denials => "denials",
            Self::People => "people",
        };
        directory.join(if age == 0 { format!("{name}.json") } else { format!("{name}.{age}.json") })
    }

    const fn old_files(self) -> usize {
        match self {
            Self::Changes => 11,
            Self::People => 3,
            Self::Other | Self::Denials => 1,
        }
    }
}

/// Why lines are not in the log.
#[derive(Debug, thiserror::Error)]
pub(super) enum LossError {
    #[error("the disk is too slow for them")]
    QueueFull,
    #[error(transparent)]
    File(FileError),
}

/// Whole lines, for each series.
type Batch = [Vec<u8>; Series::ALL.len()];

#[derive(Debug, Default)]
struct Queues {
    lines: Batch,
    /// The number of batches that the writer has taken, and of those that it has written.
    taken: u64,
    written: u64,
    is_closed: bool,
    /// When a line was last lost. A full disk may have no room for the file that says so.
    last_loss: Option<SystemTime>,
}

impl Queues {
    fn is_empty(&self) -> bool {
        self.lines.iter().all(Vec::is_empty)
    }
}

/// The handle that queues lines for the writer thread. Dropping it ends that thread.
#[derive(Debug)]
pub(super) struct ChangeLog {
    shared: Arc<Shared>,
    directory: PathBuf,
}

type Shared = (Mutex<Queues>, Condvar);

impl ChangeLog {
    /// Starts the writer thread. `report_loss` gets the number of lines that a failed write has lost.
    pub(super) fn start(
        directory: PathBuf,
        report_loss: impl Fn(usize, LossError) + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let log = Self { shared: Arc::clone(&shared), directory: directory.clone() };
        // The first write reports a failure of the directory.
        let _ = prepare(&directory)
            .and_then(|()| Series::ALL.into_iter().try_for_each(|series| end_line(&series.path(&directory, 0))));
        thread::Builder::new().name("audit".to_owned()).spawn(move || {
            let report_loss = |count, error| {
                lock(&shared.0).last_loss = Some(date());
                report_loss(count, error);
            };
            let mut writer = Writer { directory, report_loss, unsynced: Default::default(), next_sync: None };
            let mut saved_loss = None;
            while let Some(batch) = next_batch(&shared.0, &shared.1, writer.next_sync) {
                writer.write(batch, clock::now());
                lock(&shared.0).written += 1;
                shared.1.notify_all();
                writer.sync_if_due(clock::now());

                let last_loss = lock(&shared.0).last_loss;
                if last_loss
                    .is_some_and(|time| last_loss != saved_loss && set_date(&writer.directory.join(LOST), time).is_ok())
                {
                    saved_loss = last_loss;
                }
                #[expect(clippy::disallowed_methods, reason = "the thread serves only this log")]
                thread::sleep(BATCH_INTERVAL);
            }
        })?;
        Ok(log)
    }

    pub(super) fn push(&self, series: Series, line: &str) -> Result<(), LossError> {
        let (queues, changed) = &*self.shared;
        let mut queues = lock(queues);
        let was_empty = queues.is_empty();
        let lines = &mut queues.lines[series as usize];
        if lines.len() + line.len() > FILE_MAX {
            queues.last_loss = Some(date());
            return Err(LossError::QueueFull);
        }
        lines.extend_from_slice(line.as_bytes());
        drop(queues);

        if was_empty {
            changed.notify_all();
        }
        Ok(())
    }

    /// Notes that the logs of the cluster are complete only from now on.
    pub(super) fn restart_coverage(&self) -> io::Result<()> {
        set_date(&self.directory.join(BEGUN), date())
    }

    /// Waits until the queued lines are written. Returns false after the timeout.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        flush(&self.shared, timeout)
    }
}

fn flush((queues, changed): &Shared, timeout: Duration) -> bool {
    let queues = lock(queues);
    // Later lines are not awaited, since a busy server always has some.
    let last = queues.taken + u64::from(!queues.is_empty());
    let waited = changed.wait_timeout_while(queues, timeout, |queues| queues.written < last);
    !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
}

fn date() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(clock::unix_ms())
}

/// Creates the directory and the file `BEGUN`, unless they exist.
fn prepare(directory: &Path) -> io::Result<()> {
    if !directory.is_dir() {
        fs::create_dir(directory)?;
    }
    group_readable_file().create(true).append(true).open(directory.join(BEGUN)).map(drop)
}

/// Ends a line that a power cut has torn, so that it does not spoil the next one.
fn end_line(path: &Path) -> io::Result<()> {
    let Ok(mut file) = fs::File::options().read(true).append(true).open(path) else { return Ok(()) };
    let mut last = *b"\n";
    if file.seek(SeekFrom::End(-1)).is_ok() {
        file.read_exact(&mut last)?;
    }
    if last == *b"\n" { Ok(()) } else { file.write_all(b"\n") }
}

fn set_date(marker: &Path, time: SystemTime) -> io::Result<()> {
    group_readable_file().create(true).append(true).open(marker)?.set_modified(time)
}

/// Notes that the agent runs without the log in this directory, so that a later search does not claim this time.
pub(super) fn note_interruption(directory: &Path) {
    // Usually there is no such file.
    let _ = fs::remove_file(directory.join(BEGUN));
}

impl Drop for ChangeLog {
    fn drop(&mut self) {
        let (queues, changed) = &*self.shared;
        lock(queues).is_closed = true;
        changed.notify_all();
    }
}

/// Waits for lines, or until the deadline. `None` once the log is closed and all are written.
fn next_batch(queues: &Mutex<Queues>, changed: &Condvar, deadline: Option<Instant>) -> Option<Batch> {
    let timeout = deadline.map_or(Duration::MAX, |deadline| deadline.since(clock::now()));
    let is_idle = |queues: &mut Queues| queues.is_empty() && !queues.is_closed;
    let waited = changed.wait_timeout_while(lock(queues), timeout, is_idle);
    let (mut queues, _) = waited.unwrap_or_else(PoisonError::into_inner);
    queues.taken += 1;
    (!queues.is_empty() || !queues.is_closed).then(|| mem::take(&mut queues.lines))
}

/// The state of the thread that writes the files.
struct Writer<R> {
    directory: PathBuf,
    report_loss: R,
    /// For each series, the number of lines that a power cut could lose.
    unsynced: [usize; Series::ALL.len()],
    next_sync: Option<Instant>,
}

impl<R: Fn(usize, LossError)> Writer<R> {
    fn write(&mut self, batch: Batch, now: Instant) {
        for (series, lines) in Series::ALL.into_iter().zip(batch).filter(|(_, lines)| !lines.is_empty()) {
            let count = lines.split_inclusive(|byte| *byte == b'\n').count();
            match append(&self.directory, series, &lines) {
                Ok(()) => self.unsynced[series as usize] += count,
                Err(cause) => self.report(series, count, cause),
            }
            self.next_sync.get_or_insert(now + SYNC_DELAY);
        }
    }

    fn sync_if_due(&mut self, now: Instant) {
        if self.next_sync.take_if(|due| *due <= now).is_none() {
            return;
        }
        for (series, count) in Series::ALL.into_iter().zip(mem::take(&mut self.unsynced)) {
            if count > 0
                && let Err(cause) = sync(&self.directory, series)
            {
                self.report(series, count, cause);
            }
        }
    }

    fn report(&self, series: Series, count: usize, cause: io::Error) {
        (self.report_loss)(count, LossError::File(FileError::new(series.path(&self.directory, 0), cause)));
    }
}

/// Makes the current file of a series durable, with its name.
fn sync(directory: &Path, series: Series) -> io::Result<()> {
    match fs::File::options().append(true).open(series.path(directory, 0)) {
        Ok(file) => file.sync_data().and_then(|()| sync_directory_if_readable(directory)),
        // An operator has moved the file away, so there is nothing to sync.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes all lines or none.
fn append(directory: &Path, series: Series, lines: &[u8]) -> io::Result<()> {
    let path = series.path(directory, 0);
    match fs::metadata(&path) {
        Ok(file) if file.len() + lines.len() as u64 > FILE_MAX as u64 => rotate(directory, series)?,
        Ok(_) => {}
        Err(_) => prepare(directory)?,
    }

    let mut file = group_readable_file().create(true).append(true).open(path)?;
    let length = file.metadata()?.len();
    file.write_all(lines).inspect_err(|_| _ = file.set_len(length))
}

fn rotate(directory: &Path, series: Series) -> io::Result<()> {
    sync(directory, series)?;
    for age in (0..series.old_files()).rev() {
        let path = series.path(directory, age);
        if path.exists() {
            fs::rename(path, series.path(directory, age + 1))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn denials_and_restarts_displace_no_change_and_take_bounded_space() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("audit");
        let denial = "d".repeat(FILE_MAX / 2 - 1) + "\n";
        for _ in 0..15 {
            let log = ChangeLog::start(directory.clone(), |_, error| panic!("{error}")).unwrap();
            log.push(Series::Changes, "change\n").unwrap();
            log.push(Series::Denials, &denial).unwrap();
            let shared = Arc::clone(&log.shared);
            drop(log);
            while Arc::strong_count(&shared) > 1 {
                thread::yield_now();
            }
        }

        assert_eq!(fs::read_to_string(directory.join("changes.json")).unwrap(), "change\n".repeat(15));
        let size = |name| fs::metadata(directory.join(name)).map(|file| file.len() as usize).ok();
        let sizes = ["denials.json", "denials.1.json", "denials.2.json"].map(size);
        assert_eq!(sizes, [Some(FILE_MAX / 2), Some(FILE_MAX), None]);
    }

    #[test]
    fn a_torn_line_does_not_spoil_the_next() {
        let scratch = tempfile::tempdir().unwrap();
        let path = Series::Changes.path(scratch.path(), 0);
        fs::write(&path, "to").unwrap();
        let log = ChangeLog::start(scratch.path().to_owned(), |_, error| panic!("{error}")).unwrap();
        log.push(Series::Changes, "next\n").unwrap();
        assert!(log.flush(Duration::from_mins(1)));
        assert_eq!(fs::read_to_string(path).unwrap(), "to\nnext\n");
    }

    #[test]
    fn lines_are_synced_after_a_delay_and_lost_if_that_fails() {
        let scratch = tempfile::tempdir().unwrap();
        let (losses, lost) = mpsc::channel();
        let report_loss = move |count, _| losses.send(count).unwrap();
        let directory = scratch.path().to_owned();
        let mut writer = Writer { directory, report_loss, unsynced: Default::default(), next_sync: None };
        let batch = || [b"one\ntwo\n".to_vec(), Vec::new(), Vec::new(), Vec::new()];
        let at = |delays| Instant(0) + SYNC_DELAY * delays;
        writer.write(batch(), at(0));
        writer.sync_if_due(at(1));

        writer.write(batch(), at(2));
        let path = Series::Changes.path(scratch.path(), 0);
        fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
        writer.sync_if_due(at(2));
        assert_eq!(lost.try_recv().ok(), None);
        writer.sync_if_due(at(3));
        assert_eq!(lost.try_recv(), Ok(2));
    }

    #[test]
    fn lost_lines_are_counted_and_the_log_recovers() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("audit");
        fs::write(&directory, "no directory").unwrap();
        let (losses, lost) = mpsc::channel();
        let log = ChangeLog::start(directory.clone(), move |count, _| losses.send(count).unwrap()).unwrap();
        log.push(Series::Changes, "one\ntwo\n").unwrap();
        assert_eq!(lost.recv(), Ok(2));
        assert!(matches!(log.push(Series::Denials, &"x".repeat(FILE_MAX + 1)), Err(LossError::QueueFull)));

        fs::remove_file(&directory).unwrap();
        log.push(Series::Changes, "three\n").unwrap();
        drop(log);
        assert!(lost.recv().is_err(), "the thread ends without another loss");
        assert_eq!(fs::read_to_string(directory.join("changes.json")).unwrap(), "three\n");
    }
}
