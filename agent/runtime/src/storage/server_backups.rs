//! A server's own backups, under `backups/CLUSTER-ID` in its data directory. Each cluster has a directory of its own, so
//! that a rebuilt and still empty one displaces no backup.
//!
//! The scheduled backups are at its top. When the last one of a day is displaced, it moves to `daily`. The data that a
//! restore replaces is in `before-restore`. Each of the three is limited by a count, and never by age.

use super::backups::{BackupFile, Directory, DirectoryError, unverified_path};
use crate::os::fs::DiskSpace;
use lictor_base::cause::cause;
use lictor_base::os::{self, TemporaryFile};
use lictor_base::sync::lock;
use lictor_catalog::Index;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use uuid::Uuid;

const DIRECTORY: &str = "backups";
const DAILY: &str = "daily";
const BEFORE_RESTORE: &str = "before-restore";
const RESTORES_RETAINED: usize = 30;
const DAY_MS: u64 = 86_400_000;
const SCHEDULED_RESERVE: Reserve =
    Reserve { divisor: 5, reason: "less than a fifth of the disk, and less than 5 GiB, would stay free" };
/// The free space that a save before a restore must leave. It is smaller, since no other file has that data.
const RESTORE_RESERVE: Reserve = Reserve { divisor: 20, reason: "the disk is nearly full" };
const RESERVE_MAX: u64 = 5 << 30;
/// Bytes between two syncs. One sync of a whole backup would delay those of the log.
const PIECE_BYTES: usize = 256 << 10;

/// Why a backup was not saved. The messages name no file: they appear in a condition, whose every change is a write.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot save a backup in {}: {}", dir.display(), cause(source))]
    Write { dir: PathBuf, source: io::Error },
}

/// How many backups are kept.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) scheduled: usize,
    pub(crate) daily: usize,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ServerBackups {
    dir: PathBuf,
}

impl ServerBackups {
    pub(crate) fn new(data_dir: &Path, cluster: Uuid) -> Self {
        Self { dir: data_dir.join(DIRECTORY).join(cluster.to_string()) }
    }

    /// When the newest scheduled backup began, in Unix ms.
    pub(crate) fn newest_ms(&self) -> Result<Option<u64>, SaveError> {
        Ok(Directory::new(&self.dir).times()?.last())
    }

    pub(crate) fn save_scheduled(
        &self,
        retention: Retention,
        now_ms: u64,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), SaveError> {
        // Apply the retention first, so that lowering `backups.retain` frees space for this backup.
        self.retain(retention, now_ms)?;
        let path = Directory::new(&self.dir).next_path(now_ms)?;
        self.save(&self.dir, &path, SCHEDULED_RESERVE, now_ms, write)
    }

    /// Saves the state that a restore is about to replace, and returns the file's path.
    pub(crate) fn save_before_restore(
        &self,
        now_ms: u64,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<PathBuf, SaveError> {
        self.save_former(now_ms, |directory| directory.next_path(now_ms), write)
    }

    /// As [`Self::save_before_restore`], for the state at this index, which a restore has replaced at this time. A replay of
    /// the log finds the file, and saves none.
    pub(crate) fn save_replaced(
        &self,
        unix_ms: u64,
        index: Index,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<PathBuf, SaveError> {
        self.save_former(unix_ms, |directory| directory.fixed_path(unix_ms, index.0), write)
    }

    fn save_former(
        &self,
        now_ms: u64,
        path: impl FnOnce(&Directory<'_>) -> Result<PathBuf, DirectoryError>,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<PathBuf, SaveError> {
        // Save one at a time, since each save removes the partial files that it finds.
        static SAVING: Mutex<()> = Mutex::new(());
        let _saving = lock(&SAVING);

        let dir = self.dir.join(BEFORE_RESTORE);
        let directory = Directory::new(&dir);
        let path = path(&directory)?;
        if !path.exists() {
            self.save(&dir, &path, RESTORE_RESERVE, now_ms, write)?;
            directory.retain(RESTORES_RETAINED)?;
        }
        Ok(path)
    }

    /// Removes the scheduled and daily backups that exceed their counts.
    pub(crate) fn retain(&self, retention: Retention, now_ms: u64) -> Result<(), SaveError> {
        let scheduled = Directory::new(&self.dir);
        let daily_dir = self.dir.join(DAILY);
        let daily = Directory::new(&daily_dir);
        let files = scheduled.files(now_ms)?;
        let displaced = files.windows(2).take(files.len().saturating_sub(retention.scheduled));
        let day = |file: &BackupFile| file.saved_ms() / DAY_MS;
        let mut last_of_days = displaced.filter(|pair| retention.daily > 0 && day(&pair[0]) != day(&pair[1]));
        let moved = last_of_days.try_for_each(|pair| daily.adopt(&pair[0]));
        // Remove old backups even if a move has failed, since a full disk may be the cause.
        scheduled.retain(retention.scheduled)?;
        daily.retain(retention.daily)?;
        Ok(moved?)
    }

    /// Writes a backup, which gets the name `path` only once it is complete and on disk.
    fn save(
        &self,
        dir: &Path,
        path: &Path,
        reserve: Reserve,
        now_ms: u64,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), SaveError> {
        Directory::new(dir).remove_partial(u64::MAX)?;

        let write_file = || {
            reserve.check(dir, 0)?;
            let (partial, file) = TemporaryFile::create(unverified_path(path))?;
            let mut writer = BufWriter::with_capacity(PIECE_BYTES, BackupWriter { file, dir, reserve });
            write(&mut writer)?;
            drop(writer.into_inner()?);
            partial.rename(path)?;
            os::sync_directory_if_readable(dir)
        };

        let result = write_file().or_else(|error| {
            let is_short = error.kind() == io::ErrorKind::StorageFull;
            if is_short && self.make_room(now_ms, &write, |bytes| reserve.shortage(dir, bytes))? {
                write_file()
            } else {
                Err(error)
            }
        });
        result.map_err(|source| SaveError::Write { dir: dir.to_owned(), source })
    }

    /// Removes the oldest daily backups if the whole new one then fits. Returns whether it does.
    fn make_room(
        &self,
        now_ms: u64,
        write: impl Fn(&mut dyn Write) -> io::Result<()>,
        shortage: impl Fn(u64) -> u64,
    ) -> io::Result<bool> {
        let files = Directory::new(&self.dir.join(DAILY)).files(now_ms).map_err(io::Error::other)?;
        let removable: u64 = files.iter().map(BackupFile::size).sum();
        // Skip measuring the backup, which costs as much as writing it, if not even an empty one would fit.
        if removable <= shortage(0) {
            return Ok(false);
        }

        let mut size = ByteCount(0);
        write(&mut size)?;
        let mut missing = shortage(size.0);
        if missing > removable {
            return Ok(false);
        }

        for file in files {
            if missing == 0 {
                break;
            }
            fs::remove_file(file.path())?;
            tracing::warn!(path = %file.path().display(), "removed a daily backup, since the disk is short of space");
            missing = missing.saturating_sub(file.size());
        }
        Ok(true)
    }
}

/// The space that a backup must leave free: `1 / divisor` of the disk, and at most [`RESERVE_MAX`] bytes.
#[derive(Clone, Copy)]
struct Reserve {
    divisor: u64,
    reason: &'static str,
}

impl Reserve {
    /// How many bytes of the reserve a write of `bytes` would use; 0 if it fits without them.
    fn shortage(self, dir: &Path, bytes: u64) -> u64 {
        DiskSpace::of(dir).map_or(0, |space| {
            let reserve = RESERVE_MAX.min(space.total_bytes / self.divisor);
            (reserve + bytes).saturating_sub(space.free_bytes)
        })
    }

    fn check(self, dir: &Path, bytes: u64) -> io::Result<()> {
        if self.shortage(dir, bytes) > 0 {
            Err(io::Error::new(io::ErrorKind::StorageFull, self.reason))
        } else {
            Ok(())
        }
    }
}

struct ByteCount(u64);

impl Write for ByteCount {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0 += piece.len() as u64;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks the free space before each write, and syncs after it.
struct BackupWriter<'a> {
    file: File,
    dir: &'a Path,
    reserve: Reserve,
}

impl Write for BackupWriter<'_> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.reserve.check(self.dir, piece.len() as u64)?;
        self.file.write_all(piece)?;
        self.file.sync_data()?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};
    use tempfile::TempDir;

    const HOUR_MS: u64 = DAY_MS / 24;
    const DEFAULT: Retention = Retention { scheduled: 30, daily: 30 };

    /// Each file holds the hour of its save.
    struct Server {
        backups: ServerBackups,
        _dir: TempDir,
    }

    impl Server {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let backups = ServerBackups::new(dir.path(), Uuid::nil());
            fs::create_dir_all(&backups.dir).unwrap();
            Self { backups, _dir: dir }
        }

        /// Writes the files itself, so that their modification times follow the stepped clock.
        fn run(&self, retention: Retention, hours: impl IntoIterator<Item = u64>) {
            for hour in hours {
                let path = Directory::new(&self.backups.dir).next_path(hour * HOUR_MS).unwrap();
                let mut file = File::create(path).unwrap();
                write!(file, "{hour}").unwrap();
                file.set_modified(UNIX_EPOCH + Duration::from_millis(hour * HOUR_MS)).unwrap();
                self.backups.retain(retention, hour * HOUR_MS).unwrap();
            }
        }

        fn hours(&self, subdirectory: &str) -> Vec<u64> {
            let files = Directory::new(&self.backups.dir.join(subdirectory)).files(0).unwrap();
            files.iter().map(|file| fs::read_to_string(file.path()).unwrap().parse().unwrap()).collect()
        }
    }

    fn ends_of_days(days: std::ops::Range<u64>) -> Vec<u64> {
        days.map(|day| day * 24 + 23).collect()
    }

    #[test]
    fn backups_reach_back_a_month() {
        let server = Server::new();
        server.run(DEFAULT, 0..40 * 24);
        assert_eq!(server.hours(""), Vec::from_iter(40 * 24 - 30..40 * 24));
        assert_eq!(server.hours(DAILY), ends_of_days(8..38));
        server.run(Retention { scheduled: 1, daily: 3 }, [40 * 24]);
        assert_eq!(server.hours(""), [40 * 24]);
        assert_eq!(server.hours(DAILY), ends_of_days(37..40));
        server.run(Retention { scheduled: 1, daily: 0 }, [41 * 24]);
        assert!(server.hours(DAILY).is_empty());
    }

    #[test]
    fn a_wrong_date_neither_removes_daily_backups_nor_stops_them() {
        let server = Server::new();
        let next_year = 400 * 24;
        server.run(DEFAULT, (0..3 * 24).chain([next_year]).chain(3 * 24..8 * 24));
        assert_eq!(server.hours(DAILY), [ends_of_days(0..3), vec![next_year], ends_of_days(3..6)].concat());
    }

    #[test]
    fn daily_backups_are_removed_only_if_that_makes_room() {
        let server = Server::new();
        server.run(Retention { scheduled: 1, daily: 30 }, [24, 48, 72, 96]);
        // Each daily backup has two bytes, and the disk has none to spare.
        let fits =
            |size| server.backups.make_room(0, |file| (0..size).try_for_each(|_| file.write_all(b"x")), |bytes| bytes);
        assert!(!fits(7).unwrap());
        assert_eq!(server.hours(DAILY), [24, 48, 72]);
        assert!(fits(3).unwrap());
        assert_eq!(server.hours(DAILY), [72]);
    }
}
