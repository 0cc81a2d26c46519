//! Takes over the data directory of a Consul agent. Consul's files stay as they are, for a rollback.

use super::records::{Records, StoredRecords};
use lictor_base::cause::cause;
use lictor_local::Write;
use lictor_migrate::data_dir::Folder;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Maximum size of one of Consul's files in bytes.
const FILE_MAX: u64 = 16 << 20;

/// Where Consul's servers keep their log.
const CONSUL_LOGS: [&str; 2] = ["raft/raft.db", "raft/wal"];

/// Consul's files cannot be taken over. Nothing was changed, so the next start tries again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TakeoverError {
    #[error(
        "Consul's registrations cannot be taken over: {}: {}; give the data directory to this user, or choose another \
         data_dir",
        .0.display(), cause(.1)
    )]
    Read(PathBuf, io::Error),
    #[error("Consul's registrations cannot be taken over: {0}")]
    Write(String),
}

/// Stores Consul's services and checks, unless records were ever written here, and returns them. The one transaction
/// that stores them is therefore also what prevents a second takeover.
pub(crate) fn registrations(data_dir: &Path, records: &mut Records) -> Result<StoredRecords, TakeoverError> {
    if !records.is_unwritten() {
        return Ok(StoredRecords::new());
    }

    let mut writes = Vec::new();
    let mut counts = [0; Folder::ALL.len()];
    for (folder, count) in Folder::ALL.into_iter().zip(&mut counts) {
        for path in files(&data_dir.join(folder.path()))? {
            let mut content = Vec::new();
            let read = File::open(&path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut content));
            read.map_err(|error| TakeoverError::Read(path.clone(), error))?;
            match folder.records(&content) {
                Ok(converted) => {
                    writes.extend(converted);
                    *count += 1;
                }
                Err(bad) => tracing::warn!("Consul's file {} is not taken over: {bad}", path.display()),
            }
        }
    }
    if writes.is_empty() {
        return Ok(StoredRecords::new());
    }

    records.write(writes.iter()).map_err(TakeoverError::Write)?;
    let [services, checks, _states] = counts;
    tracing::info!(services, checks, "took over Consul's registrations in {}", data_dir.display());

    let stored = |write| match write {
        Write::Put { key, content } => Some((key.name(), content)),
        Write::Remove(_) => None,
    };
    // By name, as the file holds them: a later write replaces an earlier one.
    let by_name: std::collections::BTreeMap<_, _> = writes.into_iter().filter_map(stored).collect();
    Ok(by_name.into_iter().collect())
}

/// The files of a folder. Those of older releases, whose hashes are shorter, come first.
fn files(folder: &Path) -> Result<Vec<PathBuf>, TakeoverError> {
    let listed = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Vec::new(),
        listed => listed.map_err(|error| TakeoverError::Read(folder.to_owned(), error))?,
    };
    // A crash leaves temporary files, which Consul ignores too.
    paths.retain(|path| path.is_file() && !path.as_os_str().as_encoded_bytes().ends_with(b"tmp"));
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(paths)
}

/// To be called when a server starts with an empty log.
pub(crate) fn warn_of_server_log(data_dir: &Path) {
    if let Some(log) = CONSUL_LOGS.iter().map(|name| data_dir.join(name)).find(|log| log.exists()) {
        tracing::error!(
            "this server starts WITHOUT Consul's data: it cannot read {}, and leaves it unchanged. Keys, tokens and the \
             catalog move by `consul snapshot save` and `lictor snapshot restore`",
            log.display()
        );
    }
}
