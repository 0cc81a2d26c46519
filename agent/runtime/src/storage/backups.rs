//! The directory of snapshots. A file is named `lictor-ID.snap`, where the ID is the Unix time in nanoseconds at which its
//! save began. Files with other names are never touched.

use lictor_base::cause::cause;
use lictor_base::os::{self, TemporaryFile};
use lictor_core::archive;
use lictor_gossip::Lineage;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

/// Appended to the name of a file while it is written.
const UNVERIFIED: &str = ".unverified";
const NANOS_PER_MS: u64 = 1_000_000;
/// Number of digits of an ID, so that names sort by time.
const DIGITS: usize = 19;
/// Bytes that [`Directory::probe`] writes: an empty file can be created on a full disk.
const PROBE_BYTES: usize = 64 << 10;

/// A failed operation in a directory of snapshots, with the path that it concerned.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {}; check its permissions and the free space", path.display(), cause(source))]
pub struct DirectoryError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

fn failed(action: &'static str, path: &Path) -> impl Fn(io::Error) -> DirectoryError {
    move |source| DirectoryError { action, path: path.to_owned(), source }
}

/// The name of a backup until it is verified.
pub fn unverified_path(target: &Path) -> PathBuf {
    let mut path = target.as_os_str().to_owned();
    path.push(UNVERIFIED);
    path.into()
}

/// The ID in a file's name, if it has the usual form and this suffix.
fn id_of(path: &Path, suffix: &str) -> Option<u64> {
    let digits = path.file_name()?.to_str()?.strip_prefix("lictor-")?.strip_suffix(suffix)?.strip_suffix(".snap")?;
    let is_own = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_own { digits.parse().ok() } else { None }
}

/// A snapshot on disk.
pub struct BackupFile {
    path: PathBuf,
    saved_ms: u64,
    size: u64,
}

impl BackupFile {
    /// Reads the metadata of a snapshot file. `None` unless it is a regular file.
    pub fn read(path: PathBuf, now_ms: u64) -> Option<Self> {
        let metadata = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let modified_ms = modified.and_then(|time| u64::try_from(time.as_millis()).ok());
        // Prefer the time in the name, since copying changes the modification time. Ignore it if it is in the future:
        // IDs never decrease, so they stay ahead after the clock was once wrong.
        let named_ms = id_of(&path, "").map(|id| id / NANOS_PER_MS).filter(|named_ms| *named_ms <= now_ms);
        Some(Self { saved_ms: named_ms.or(modified_ms).unwrap_or_default(), size: metadata.len(), path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// When the snapshot was saved, in Unix ms.
    pub const fn saved_ms(&self) -> u64 {
        self.saved_ms
    }

    /// The size of the file, in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }
}

/// A directory of snapshots. The value holds only the path, and caches nothing about the files.
pub struct Directory<'a>(&'a Path);

impl<'a> Directory<'a> {
    pub const fn new(path: &'a Path) -> Self {
        Self(path)
    }

    /// When the saves of the existing snapshots began, in Unix ms.
    pub fn times(&self) -> Result<impl Iterator<Item = u64>, DirectoryError> {
        Ok(self.ids("")?.into_iter().map(|id| id / NANOS_PER_MS))
    }

    /// The snapshots, the oldest first.
    pub(crate) fn files(&self, now_ms: u64) -> Result<Vec<BackupFile>, DirectoryError> {
        Ok(self.ids("")?.into_iter().filter_map(|id| BackupFile::read(self.path(id, ""), now_ms)).collect())
    }

    /// Moves a snapshot from another directory into this one.
    pub(crate) fn adopt(&self, file: &BackupFile) -> Result<(), DirectoryError> {
        os::create_private_dir_all(self.0).map_err(failed("create", self.0))?;
        let target = self.0.join(file.path.file_name().unwrap_or_default());
        fs::rename(&file.path, target).map_err(failed("move a backup into", self.0))
    }

    /// The path for a new snapshot. It sorts last even if the clock was set back, so retention removes it last.
    pub fn next_path(&self, now_ms: u64) -> Result<PathBuf, DirectoryError> {
        os::create_private_dir_all(self.0).map_err(failed("create", self.0))?;
        let after_newest = self.ids("")?.last().map_or(0, |id| id + 1);
        Ok(self.path(after_newest.max(now_ms.saturating_mul(NANOS_PER_MS)), ""))
    }

    /// The path for the snapshot of this time and index, which is the same whenever it is saved.
    pub(crate) fn fixed_path(&self, unix_ms: u64, index: u64) -> Result<PathBuf, DirectoryError> {
        os::create_private_dir_all(self.0).map_err(failed("create", self.0))?;
        Ok(self.path(unix_ms.saturating_mul(NANOS_PER_MS).saturating_add(index % NANOS_PER_MS), ""))
    }

    /// Tests whether a file can be written.
    pub fn probe(&self, now_ms: u64) -> Result<(), DirectoryError> {
        let written = TemporaryFile::write(unverified_path(&self.next_path(now_ms)?), &vec![0; PROBE_BYTES]);
        written.map(drop).map_err(failed("write to", self.0))
    }

    /// Removes all but the newest `count` snapshots.
    pub(crate) fn retain(&self, count: usize) -> Result<(), DirectoryError> {
        let ids = self.ids("")?;
        self.remove(ids.into_iter().rev().skip(count), "")
    }

    /// As `retain`, among the snapshots of the newest one's cluster. A new and empty cluster must not displace
    /// the backups that it needs.
    pub fn retain_of_newest_cluster(&self, count: usize) -> Result<(), DirectoryError> {
        let mut ids = Vec::new();
        let mut newest = None;
        for id in self.ids("")?.into_iter().rev() {
            // Keep a file that cannot be opened, since it may be another cluster's.
            let Ok(file) = fs::File::open(self.path(id, "")) else { continue };
            let lineage = archive::read_source(file).map(|source| source.cluster.map(Lineage::of));
            // A damaged file is of no use to any cluster, so it may be removed too.
            if lineage.ok().is_none_or(|lineage| *newest.get_or_insert(lineage) == lineage) {
                ids.push(id);
            }
        }
        self.remove(ids.into_iter().skip(count), "")
    }

    /// Removes the partial files of saves that began before this time, which a killed saver has left.
    pub fn remove_partial(&self, before_ms: u64) -> Result<(), DirectoryError> {
        self.remove(self.ids(UNVERIFIED)?.into_iter().filter(|id| id / NANOS_PER_MS < before_ms), UNVERIFIED)
    }

    /// Removes the files with these IDs. Continues with the others if one cannot be removed.
    fn remove(&self, ids: impl Iterator<Item = u64>, suffix: &str) -> Result<(), DirectoryError> {
        let mut result = Ok(());
        for path in ids.map(|id| self.path(id, suffix)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => result = Err(failed("remove", &path)(error)),
                _ => tracing::debug!(path = %path.display(), "removed an old file"),
            }
        }
        result
    }

    fn path(&self, id: u64, suffix: &str) -> PathBuf {
        self.0.join(format!("lictor-{id:0DIGITS$}.snap{suffix}"))
    }

    /// The IDs of the files with this suffix, in ascending order; none if the directory does not exist yet.
    fn ids(&self, suffix: &str) -> Result<Vec<u64>, DirectoryError> {
        let entries = match fs::read_dir(self.0).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(failed("read", self.0))?,
        };
        let files = entries.iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        let mut ids: Vec<u64> = files.filter_map(|entry| id_of(&entry.path(), suffix)).collect();
        ids.sort_unstable();
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_displaces_no_backup_of_another() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::new(root.path());
        for (now_ms, cluster) in (1..).zip([1, 1, 1, 2, 2, 2]) {
            let source = archive::Source { cluster: Some(uuid::Uuid::from_bytes([cluster; 16])), ..Default::default() };
            let file = fs::File::create(directory.next_path(now_ms).unwrap()).unwrap();
            archive::write(&lictor_core::view::View::default(), source, file).unwrap();
            directory.retain_of_newest_cluster(2).unwrap();
        }
        assert_eq!(Vec::from_iter(directory.times().unwrap()), [2, 3, 5, 6]);
    }

    #[test]
    fn only_own_files_are_removed_and_the_last_saved_stays() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("backups");
        let directory = Directory::new(&root);
        directory.probe(1).unwrap();
        let foreign = ["consul-0000000000000000001.snap", "lictor-0000000000000000001.snap.gz", "lictor-1.snap"];
        let partial = |ms: u64| format!("lictor-{:019}.snap.unverified", ms * NANOS_PER_MS);
        for name in foreign.into_iter().chain([partial(1).as_str(), partial(9).as_str()]) {
            fs::write(root.join(name), "").unwrap();
        }
        // The clock is set back before the last save.
        for now_ms in [5, 6, 7, 2] {
            fs::write(directory.next_path(now_ms).unwrap(), "").unwrap();
        }
        directory.retain(2).unwrap();
        directory.remove_partial(9).unwrap();
        let mut names: Vec<_> = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        let own = ["lictor-0000000000007000000.snap", "lictor-0000000000007000001.snap", &partial(9)];
        assert_eq!(names, [foreign[0], foreign[1], own[0], own[1], own[2], foreign[2]]);
    }
}
