//! The data directory of a sidecar without `-data-dir`.
//!
//! A sidecar that fails or is killed leaves its directory behind. The next one with the same purpose takes it over, so that a crash
//! loop stays one machine. Other abandoned directories are removed, since they hold tokens.

use crate::cli::os::fs::is_own_directory;
use crate::cli::verb::CommandError;
use lictor_api::acl::digest;
use lictor_base::cause::cause;
use lictor_base::os::{LockedFile, create_private_dir, private_file_options};
use lictor_runtime::storage::datadir::random_uuid;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const PREFIX: &str = "lictor-sidecar-";
/// The file that shows whether a directory is in use. The owning process locks it, and then writes the digest of the
/// directory's purpose.
const OWNER_FILE: &str = "owner";

/// A private directory that is removed with this value, unless it is left to a successor.
pub(super) struct TemporaryDir {
    path: PathBuf,
    has_purpose: bool,
    is_left: bool,
    /// The lock on the owner file; `None` where files cannot be locked.
    _lock: Option<LockedFile>,
}

impl TemporaryDir {
    /// Creates a directory, or takes over an abandoned one with the same `purpose`, a key that identifies the sidecar.
    pub(super) fn new(purpose: Option<String>) -> Result<Self, CommandError> {
        let parent = std::env::temp_dir();
        let has_purpose = purpose.is_some();
        let mut directory = Self::open(&parent, purpose).map_err(|error| {
            let parent = parent.display();
            let cause = cause(&error);
            CommandError::Refused(format!("cannot create a data directory in {parent}: {cause}; give -data-dir"))
        })?;
        directory.has_purpose = has_purpose;
        Ok(directory)
    }

    fn open(parent: &Path, purpose: Option<String>) -> io::Result<Self> {
        let id = random_uuid()?;
        let purpose = digest(&purpose.unwrap_or_else(|| id.to_string()));
        // The parent may allow creating entries, but not listing them.
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let candidates = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()));
        let mut inherited = None;
        for (abandoned, its_purpose) in candidates.filter_map(|entry| Self::claim(entry.path())) {
            if its_purpose == purpose {
                inherited = Some(abandoned);
            }
        }
        inherited.map_or_else(|| Self::create(parent.join(format!("{PREFIX}{id}")), &purpose), Ok)
    }

    /// Locks a directory whose owning process has died, and returns it with the digest of its purpose.
    fn claim(path: PathBuf) -> Option<(Self, Vec<u8>)> {
        let owner = is_own_directory(&path).then(|| path.join(OWNER_FILE))?;
        // An empty owner file is skipped, since its process may be about to lock it.
        let purpose = fs::read(&owner).ok().filter(|purpose| !purpose.is_empty())?;
        let lock = LockedFile::exclusive(File::open(&owner).ok()?).ok()?;
        // The previous owner may have removed the directory just before the lock was taken.
        owner.exists().then(|| (Self::locked(path, Some(lock)), purpose))
    }

    fn create(path: PathBuf, purpose: &[u8]) -> io::Result<Self> {
        create_private_dir(&path)?;
        let file = private_file_options().write(true).create_new(true).open(path.join(OWNER_FILE))?;
        let lock = LockedFile::exclusive(file).ok();
        // Where files cannot be locked, the owner file stays empty, so the directory never counts as abandoned.
        if let Some(mut file) = lock.as_deref() {
            file.write_all(purpose)?;
        }
        Ok(Self::locked(path, lock))
    }

    const fn locked(path: PathBuf, lock: Option<LockedFile>) -> Self {
        Self { path, has_purpose: false, is_left: false, _lock: lock }
    }

    /// Keeps the directory on drop, for the next sidecar with the same purpose. Without a purpose, has no effect.
    pub(super) const fn leave_to_successor(&mut self) {
        self.is_left = self.has_purpose;
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if !self.is_left {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
