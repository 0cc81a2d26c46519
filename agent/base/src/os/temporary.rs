//! Replaces a file atomically.

use super::private_file_options;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// A private file that is removed on drop unless it was renamed, so that a failed write does not keep using disk space.
#[derive(Debug)]
pub struct TemporaryFile {
    path: PathBuf,
    is_renamed: bool,
}

impl TemporaryFile {
    pub fn create(path: PathBuf) -> io::Result<(Self, File)> {
        // Remove any leftover file first: it may be a link, or readable by others.
        let _ = fs::remove_file(&path);
        let file = private_file_options().read(true).write(true).create_new(true).open(&path)?;
        Ok((Self { path, is_renamed: false }, file))
    }

    /// Creates the file with this content, and syncs it.
    pub fn write(path: PathBuf, content: &[u8]) -> io::Result<Self> {
        let (temporary, mut file) = Self::create(path)?;
        file.write_all(content)?;
        file.sync_all()?;
        Ok(temporary)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to `target`, and so keeps it. The directory is not synced.
    pub fn rename(mut self, target: &Path) -> io::Result<()> {
        fs::rename(&self.path, target)?;
        self.is_renamed = true;
        Ok(())
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}
