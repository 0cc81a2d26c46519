//! Files that replace others atomically.

use super::private_file_options;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use tempfile::TempPath;

/// Creates a private file. It might take up the last free space, so it is removed with its path unless that is persisted.
pub fn create_temporary(path: &Path) -> io::Result<(TempPath, File)> {
    // A leftover may be a link, or readable by others.
    let _ = fs::remove_file(path);
    let file = private_file_options().read(true).write(true).create_new(true).open(path)?;
    Ok((TempPath::try_from_path(path)?, file))
}

/// As [`create_temporary`], with this content synced.
pub fn write_temporary(path: &Path, content: &[u8]) -> io::Result<TempPath> {
    let (temporary, mut file) = create_temporary(path)?;
    file.write_all(content)?;
    file.sync_all()?;
    Ok(temporary)
}
