//! OS-specific helpers that several crates need: private and locked files, durable directories, error texts.

mod lock;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;
mod temporary;

pub use lock::LockedFile;
pub(crate) use system::error_text;
pub use system::{FileOptions, create_private_dir, create_private_dir_all, options_with_mode};
pub use temporary::TemporaryFile;

use std::io;
use std::path::Path;

/// Options with which a new file is accessible only to its owner.
pub fn private_file_options() -> FileOptions {
    options_with_mode(0o600)
}

/// Whether a write has failed for lack of blocks, inodes or quota.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Makes the creation and renaming of a directory's entries durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    system::sync(&system::open_directory(path)?)
}

/// As [`sync_directory`], but skips a directory that cannot be opened, such as one that may only be written.
pub fn sync_directory_if_readable(path: &Path) -> io::Result<()> {
    system::open_directory(path).map_or(Ok(()), |directory| system::sync(&directory))
}
