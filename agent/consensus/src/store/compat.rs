//! Released functions that the agent no longer needs.

use super::{Identity, LogStore, OpenError, Recovered, SegmentOptions, open_log};
use redb::StorageBackend;
use std::path::Path;

/// The same as [`open_log`], which recognizes what a full disk has left.
///
/// # Errors
/// As [`open_log`].
pub fn reopen_log(
    backend: impl StorageBackend,
    options: SegmentOptions,
    path: &Path,
    identity: Identity,
    cache_bytes: usize,
) -> Result<(LogStore, Recovered), OpenError> {
    open_log(backend, options, path, identity, cache_bytes)
}
