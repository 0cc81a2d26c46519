//! A file lock that is released on drop.

use std::fs::{File, TryLockError};
use std::ops::Deref;

/// A locked file, explicitly unlocked on drop. Closing alone would not release the lock while a child process that is
/// being started has a copy of the descriptor.
#[derive(Debug)]
pub struct LockedFile(File);

impl LockedFile {
    pub fn exclusive(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| Self(file))
    }

    pub fn shared(file: File) -> Result<Self, TryLockError> {
        file.try_lock_shared().map(|()| Self(file))
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, the lock ends with the last descriptor.
        let _ = self.0.unlock();
    }
}
