//! Wraps the storage backend of redb and remembers which call failed first. redb reports an error without its origin,
//! but the origin decides what to do: a full disk is waited out, a failed sync ends the process.

use crate::os;
use lictor_base::os::is_full;
use lictor_base::sync::lock;
use redb::{BackendError, StorageBackend};
use std::io;
use std::sync::{Arc, Mutex};

/// The first call that failed.
#[derive(Clone, Debug)]
pub struct Failure {
    call: &'static str,
    kind: io::ErrorKind,
    text: String,
}

impl Failure {
    /// Whether the call failed only because the disk is full.
    pub fn is_full(&self) -> bool {
        matches!(self.call, "write" | "grow") && is_full(&self.kind.into())
    }

    pub const fn call(&self) -> &'static str {
        self.call
    }

    pub fn cause(&self) -> io::Error {
        io::Error::new(self.kind, self.text.clone())
    }
}

/// Records the first failure of a backend.
#[derive(Clone, Debug, Default)]
pub struct FailureRecorder(Arc<Mutex<Option<Failure>>>);

impl FailureRecorder {
    pub fn first(&self) -> Option<Failure> {
        lock(&self.0).clone()
    }

    pub(super) fn record<T>(&self, call: &'static str, result: Result<T, impl Into<io::Error>>) -> io::Result<T> {
        let result = result.map_err(Into::into);
        if let Err(error) = &result {
            let mut first = lock(&self.0);
            first.get_or_insert_with(|| Failure { call, kind: error.kind(), text: error.to_string() });
        }
        result
    }

    /// As `record`, for work that can wait: a lack of space or of file descriptors gives `None`, and is not recorded.
    pub(super) fn record_unless_exhausted<T>(
        &self,
        call: &'static str,
        result: Result<T, impl Into<io::Error>>,
    ) -> io::Result<Option<T>> {
        match result.map_err(Into::into) {
            Err(error) if is_full(&error) || os::is_too_many_open_files(&error) => Ok(None),
            result => self.record(call, result).map(Some),
        }
    }
}

/// A backend whose failures are remembered.
#[derive(Debug)]
pub(super) struct RecordingBackend<B> {
    inner: B,
    failures: FailureRecorder,
}

impl<B: StorageBackend> RecordingBackend<B> {
    pub(super) const fn new(inner: B, failures: FailureRecorder) -> Self {
        Self { inner, failures }
    }
}

impl<B: StorageBackend> StorageBackend for RecordingBackend<B> {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.failures.record("length", self.inner.len())?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.failures.record("read", self.inner.read(offset, out))?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.failures.record("grow", self.inner.set_len(len))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.failures.record("sync", self.inner.sync_data())?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.failures.record("write", self.inner.write(offset, data))?)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }
}
