//! Errors that name their file, permissions of log files, and free space.

use lictor_base::os::{FileOptions, options_with_mode};
use std::io;
use std::path::{Path, PathBuf};

/// A failed operation on a file or directory.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub(crate) struct FileError {
    path: PathBuf,
    cause: io::Error,
}

impl FileError {
    pub(crate) fn new(path: impl Into<PathBuf>, cause: io::Error) -> Self {
        Self { path: path.into(), cause }
    }
}

/// Options that create a file which the owner's group may read too, as log collectors need.
pub(crate) fn group_readable_file() -> FileOptions {
    options_with_mode(0o640)
}

/// The size of a file system, and the space in it that this process can use.
pub(crate) struct DiskSpace {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) has_inodes: bool,
}

impl DiskSpace {
    #[cfg(windows)]
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let mut free_bytes = 0;
        let mut total_bytes = 0;
        winsafe::GetDiskFreeSpaceEx(Some(path.to_str()?), Some(&mut free_bytes), Some(&mut total_bytes), None).ok()?;
        Some(Self { free_bytes, total_bytes, has_inodes: true })
    }

    #[cfg(unix)]
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let stats = nix::sys::statvfs::statvfs(path).ok()?;
        let bytes = |blocks| u64::try_from(u128::from(blocks) * u128::from(stats.fragment_size())).ok();
        // Root may also use the reserved blocks.
        let free = if nix::unistd::geteuid().is_root() { stats.blocks_free() } else { stats.blocks_available() };
        Some(Self {
            free_bytes: bytes(free)?,
            total_bytes: bytes(stats.blocks())?,
            // Some file systems have no fixed number of inodes, and report none.
            has_inodes: stats.files() == 0 || stats.files_available() > 0,
        })
    }
}
