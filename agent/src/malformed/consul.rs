//! Fuzzes the readers of files that Consul has written.

use super::Verdict;
use lictor_catalog::Index;
use lictor_migrate::data_dir::Folder;
use lictor_migrate::snapshot::{State, Target};

/// Fuzzes the import of `state.bin` from a Consul snapshot.
pub(super) fn snapshot(mut bytes: &[u8]) -> Verdict {
    let target = Target { datacenter: Some("dc2"), session_ttl_exact: false };
    let imported = State::read(&mut bytes, target).and_then(|state| state.finish(Index(1)));
    let (store, _) = imported.map_err(|error| error.to_string())?;
    super::catalog::sound(store);
    Ok(())
}

/// Fuzzes a file of a Consul agent's data directory, trying the format of each subdirectory.
pub(super) fn file(bytes: &[u8]) -> Verdict {
    let verdicts = Folder::ALL.map(|folder| folder.records(bytes).map(drop).map_err(|bad| bad.to_string()));
    verdicts.into_iter().reduce(Result::or).unwrap_or(Ok(()))
}
