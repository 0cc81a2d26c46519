//! The log store's files; nothing else in `consensus` touches the file system. Locks the database against a second
//! agent, keeps the files private, and makes a new file's name as durable as its content.

use super::store::{Directory, DisplayPath, OpenError, WATERMARK, io_error, segment_name};
use crate::os;
use lictor_base::os::{LockedFile, private_file_options, sync_directory};
use redb::{BackendError, StorageBackend};
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// A locked file. The lock is released when the value is dropped or the process ends.
#[derive(Debug)]
pub struct FileBackend {
    file: LockedFile,
}

impl FileBackend {
    /// Opens the file, or creates it with access for its owner only, and locks it.
    ///
    /// # Errors
    /// [`OpenError::Locked`] when another agent holds it; otherwise as its variants say.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        let refused = |cause| io_error(path, cause);
        let existed = path.try_exists().map_err(refused)?;
        let file = private_file_options().read(true).write(true).create(true).truncate(false).open(path);
        let file = file.map_err(refused)?;
        let directory = directory(path);
        let file = LockedFile::exclusive(file).map_err(|error| match error {
            TryLockError::WouldBlock => {
                OpenError::Locked { path: DisplayPath(path.to_owned()), directory: DisplayPath(directory.to_owned()) }
            }
            TryLockError::Error(cause) => refused(cause),
        })?;
        if !existed {
            sync_directory(directory).map_err(refused)?;
        }
        Ok(Self { file })
    }
}

/// Durably renames a complete file to its final name.
///
/// # Errors
/// As [`FileBackend::open`].
pub fn rename(from: &Path, to: &Path) -> Result<(), OpenError> {
    let renamed = std::fs::rename(from, to).and_then(|()| sync_directory(directory(to)));
    renamed.map_err(|cause| io_error(to, cause))
}

/// The extension of files that belong to no store any more.
pub const ORPHANED: &str = "orphaned";

/// Renames a file to `*.orphaned`, without replacing an earlier one.
pub fn orphan(file: &Path) -> io::Result<()> {
    let mut name = file.with_added_extension(ORPHANED);
    while name.try_exists()? {
        name.add_extension(ORPHANED);
    }
    std::fs::rename(file, name)
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// The segment files beside a store's database. Each is locked too, in case a copy of the database is opened there.
#[derive(Debug)]
pub struct FileDirectory {
    path: PathBuf,
    watermark: OnceLock<File>,
    boot_id: String,
}

impl FileDirectory {
    /// Refers to the directory that contains `database`, without accessing any file.
    pub fn beside(database: &Path) -> Self {
        Self { path: directory(database).to_owned(), watermark: OnceLock::new(), boot_id: String::new() }
    }

    /// Sets the ID of the machine's current boot, which [`Directory::boot_id`] returns.
    #[must_use]
    pub fn with_boot_id(self, boot_id: String) -> Self {
        Self { boot_id, ..self }
    }

    /// Renames all segments to `*.orphaned`, and returns their number.
    ///
    /// # Errors
    /// As [`FileBackend::open`].
    pub fn set_aside(&self) -> Result<usize, OpenError> {
        let numbers = match self.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            numbers => numbers.map_err(|cause| io_error(&self.path, cause))?,
        };
        for file in numbers.iter().map(|number| self.segment(*number)) {
            orphan(&file).map_err(|cause| io_error(&file, cause))?;
        }
        Ok(numbers.len())
    }

    fn segment(&self, number: u64) -> PathBuf {
        self.path.join(segment_name(number))
    }
}

impl Directory for FileDirectory {
    fn list(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.split('.').next()?.parse().ok());
            numbers.extend(number.filter(|number| name == *segment_name(*number)));
        }
        Ok(numbers)
    }

    fn open(&self, number: u64) -> io::Result<Box<dyn StorageBackend>> {
        let file = OpenOptions::new().read(true).write(true).open(self.segment(number))?;
        let file = LockedFile::exclusive(file)?;
        Ok(Box::new(FileBackend { file }))
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn StorageBackend>> {
        self.remove(number)?;
        let file = private_file_options().read(true).write(true).create_new(true).open(self.segment(number))?;
        let file = LockedFile::exclusive(file)?;
        file.sync_all()?;
        sync_directory(&self.path)?;
        Ok(Box::new(FileBackend { file }))
    }

    fn read_watermark(&self) -> io::Result<Vec<u8>> {
        std::fs::read(self.path.join(WATERMARK))
    }

    fn write_watermark(&self, content: &[u8]) -> io::Result<()> {
        if let Some(file) = self.watermark.get() {
            return os::write_all_at(file, content, 0);
        }
        let path = self.path.join(WATERMARK);
        // Do not truncate the file: that would free its disk block, and on a full disk no new one can be allocated.
        let Ok(file) = private_file_options().write(true).create(true).truncate(false).open(&path) else {
            // Opening fails without file descriptors, for example. No watermark is safe, but an outdated one is not.
            return remove_if_present(&path);
        };
        os::write_all_at(&file, content, 0)?;
        self.watermark.get_or_init(|| file).set_len(content.len() as u64)
    }

    fn sync_watermark(&self) -> io::Result<()> {
        self.watermark.get().map_or(Ok(()), File::sync_data)
    }

    fn boot_id(&self) -> &str {
        &self.boot_id
    }

    fn orphan(&self, number: u64) -> io::Result<()> {
        orphan(&self.segment(number))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        remove_if_present(&self.segment(number))
    }
}

fn remove_if_present(file: &Path) -> io::Result<()> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl StorageBackend for FileBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(os::read_exact_at(&self.file, out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(os::write_all_at(&self.file, data, offset)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        Ok(self.file.unlock()?)
    }
}
