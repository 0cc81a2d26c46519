//! A lock on a file that ends with its value.

use std::fs::{File, TryLockError};
use std::ops::Deref;

/// A locked file. Closing it would not release the lock while a child that is being started has a copy of its
/// descriptor, so dropping it unlocks it first.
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
