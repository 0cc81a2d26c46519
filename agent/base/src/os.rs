//! What depends on the operating system and is needed by several crates: private files, durable directories, error texts.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Options with which a new file gets these Unix permission bits.
pub fn options_with_mode(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(mode);
    options
}

/// Options with which a new file is accessible only to its owner.
pub fn private_file_options() -> OpenOptions {
    options_with_mode(0o600)
}

/// Creates a directory that only its owner can access. Fails if it exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Creates a directory and its parents, where they are missing, so that only their owner can access them.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Makes the creation and renaming of a directory's entries durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// As [`sync_directory`], but skips a directory that cannot be opened, such as one that may only be written.
pub fn sync_directory_if_readable(path: &Path) -> io::Result<()> {
    File::open(path).map_or(Ok(()), |directory| directory.sync_all())
}

/// The system's description of an error number.
pub(crate) fn error_text(number: i32) -> &'static str {
    nix::errno::Errno::from_raw(number).desc()
}
