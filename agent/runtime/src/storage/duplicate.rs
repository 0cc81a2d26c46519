//! The file `duplicate`: this data directory was started while its original was running, at the address in the file.

use super::deferred;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FILE: &str = "duplicate";

#[derive(Debug, thiserror::Error)]
#[error(
    "this data directory is a copy of that of the server at {holder}, and its log is outdated: empty it to add a new \
     server, or remove {marker} if this is the only directory with that node id"
)]
pub(crate) struct DuplicateError {
    holder: String,
    marker: PathBuf,
}

pub(crate) fn mark(dir: &Path, holder: SocketAddr) -> io::Result<()> {
    deferred::replace(&dir.join(FILE), holder.to_string().as_bytes())
}

pub(crate) fn check(dir: &Path) -> Result<(), DuplicateError> {
    let marker = dir.join(FILE);
    fs::read_to_string(&marker).map_or(Ok(()), |holder| Err(DuplicateError { holder, marker }))
}
