//! Small files of the data directory whose content is already in effect. If a full disk refuses one, its newest content
//! waits here, and the [writer's thread](super::writer) tries again.

use super::datadir;
use crate::os::fs::FileError;
use lictor_base::os::is_full;
use lictor_base::sync::lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

/// The content that waits to be written, by path. It is static because writers have only a path, and stays locked
/// during a retry, so that older content never replaces newer.
static WAITING: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// As [`datadir::replace`]. A full disk is an error too, but the file is written once there is room.
pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    cancel(path);
    let written = datadir::replace(path, content);
    if written.as_ref().is_err_and(is_full) {
        lock(&WAITING).insert(path.to_owned(), content.to_owned());
    }
    written
}

/// The newest content, whether it is written or waits.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let waiting = lock(&WAITING).get(path).cloned();
    waiting.map_or_else(|| fs::read(path), Ok)
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    cancel(path);
    fs::remove_file(path)
}

/// Cancels the deferred write of this file, or those of all files in this directory.
pub(super) fn cancel(path: &Path) {
    lock(&WAITING).retain(|waiting, _| !waiting.starts_with(path));
}

/// Writes the waiting files of a data directory. The error names the first that still fails.
pub(super) fn retry(dir: &Path) -> Result<(), FileError> {
    let mut failure = None;
    lock(&WAITING).retain(|path, content| {
        if !path.starts_with(dir) {
            return true;
        }
        let Err(error) = datadir::replace(path, content) else { return false };
        failure.get_or_insert_with(|| FileError::new(path, error));
        true
    });
    failure.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_undoes_no_later_change() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["waiting", "replaced", "removed"].map(|name| dir.path().join(name));
        lock(&WAITING).extend(paths.clone().map(|path| (path, b"old".to_vec())));
        replace(&paths[1], b"new").unwrap();
        remove(&paths[2]).unwrap_err();
        retry(dir.path()).unwrap();
        assert_eq!(paths.map(|path| fs::read_to_string(path).ok()), [Some("old".into()), Some("new".into()), None]);
    }
}
