//! On Unix, permission bits make a file private.

pub use std::fs::OpenOptions as FileOptions;

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Options with which a new file gets these Unix permission bits.
pub fn options_with_mode(mode: u32) -> FileOptions {
    let mut options = FileOptions::new();
    options.mode(mode);
    options
}

/// Creates a directory that only its owner can access. Fails if it exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Creates a directory and its parents, where they are missing, so that only their owner can access them.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(super) fn open_directory(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(super) fn sync(directory: &File) -> io::Result<()> {
    directory.sync_all()
}

/// The system's description of an error number.
pub(crate) fn error_text(number: i32) -> &'static str {
    nix::errno::Errno::from_raw(number).desc()
}
