//! Downloads a snapshot into a file, which gets its name only once it is verified and on disk.

use lictor_base::cause::cause;
use lictor_base::os::{self, TemporaryFile};
use lictor_client::{ClientError, Download, Request, Response};
use lictor_core::view::OUTDATED_AFTER;
use lictor_migrate::snapshot::{self, Target};
use lictor_runtime::storage::backups::unverified_path;
use std::io::{self, BufReader, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const OUTDATED: &str =
    "the snapshot is from a server that is not in contact with a leader, and may lack the latest writes";

pub(crate) struct Saved {
    pub(crate) index: u64,
    pub(crate) may_be_outdated: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    #[error("Error requesting snapshot: {}", .0.message_with_missing_rule())]
    Request(#[from] ClientError),
    #[error("Error writing snapshot file {}: {}", path.display(), cause(source))]
    Write { path: PathBuf, source: io::Error },
    #[error("Error verifying snapshot file {}: {source}", path.display())]
    Verify { path: PathBuf, source: snapshot::Error },
}

/// Downloads a snapshot, verifies it, and renames it to `path`. Leaves no file if cancelled.
pub(crate) async fn save(
    client: &impl Download,
    is_stale: bool,
    path: &Path,
    progress: impl Fn(u64),
) -> Result<Saved, SaveError> {
    let unwritten = |source| SaveError::Write { path: path.to_owned(), source };
    let (unverified, mut file) = TemporaryFile::create(unverified_path(path)).map_err(unwritten)?;
    let request = Request::get("/v1/snapshot").queries(is_stale.then(|| ("stale", String::new())));
    let write = |chunk: &[u8]| {
        progress(chunk.len() as u64);
        file.write_all(chunk).map_err(unwritten)
    };
    let may_be_outdated = may_be_outdated(&client.download(request, write).await?);
    // Verify on another thread: a large file could otherwise block the renewal of the lock's session until it expires.
    let verified = tokio::task::spawn_blocking(move || {
        file.sync_all()?;
        file.rewind()?;
        Ok(snapshot::unpack(BufReader::new(file), Target::default()).map(|snapshot| snapshot.meta.index))
    });
    let verified = verified.await.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(unwritten)?;
    let index = verified.map_err(|source| SaveError::Verify { path: unverified.path().to_owned(), source })?;
    unverified.rename(path).map_err(unwritten)?;
    os::sync_directory_if_readable(&path.with_file_name(".")).map_err(unwritten)?;
    Ok(Saved { index, may_be_outdated })
}

fn may_be_outdated(response: &Response) -> bool {
    let age = response.header("x-consul-lastcontact").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
    response.header("x-consul-knownleader") == Some("false") || age.is_some_and(|age| age > OUTDATED_AFTER)
}
