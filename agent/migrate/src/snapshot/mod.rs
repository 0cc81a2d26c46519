//! Snapshot archives. Consul's and lictor's have the same layout, and differ in the format of `state.bin`.
//!
//! `unpack` reads either kind into a `Store` in memory, and checks all of it before it returns. It never changes a
//! cluster: restoring the store is the caller's work.
//!
//! For a snapshot of Consul, `state` reads the records, which `record` decodes from msgpack. It passes each by its type
//! to `catalog`, `acl`, `authority` or `mesh`, which convert it to rows. `listed` converts the rows of Consul's HTTP
//! API in the same way, for the bridge.
//!
//! An invalid row is skipped, and noted in the `Report`. If the row may deny access, as a policy or an intention may,
//! the whole snapshot is refused instead. So is one with an unknown type of record.

mod acl;
mod authority;
mod catalog;
pub(crate) mod listed;
mod mesh;
mod record;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use catalog::without_zeros;
pub use state::{State, StateError};

use crate::report::Report;
use lictor_catalog::{Index, Store};
use lictor_core::archive::{self, ArchiveError, Meta};
use std::io::Read;

/// The first bytes of Consul's `state.bin`: a msgpack map whose one key is `LastIndex`.
const CONSUL_MAGIC: &[u8] = b"\x81\xa9LastIndex";

/// The settings of the lictor cluster into which a Consul snapshot is imported.
#[derive(Clone, Copy, Debug, Default)]
pub struct Target<'a> {
    /// The name of the cluster's datacenter; `None` if it is not known.
    pub datacenter: Option<&'a str>,
    pub session_ttl_exact: bool,
}

/// A complete and undamaged snapshot.
#[derive(Debug)]
pub struct Snapshot {
    pub meta: Meta,
    pub source: archive::Source,
    pub store: Store,
    pub census: Vec<Count>,
    /// What the import of a Consul snapshot skipped or changed; `None` if lictor wrote the snapshot.
    pub report: Option<Report>,
    /// The datacenter that a Consul snapshot names, or empty; `None` if lictor wrote the snapshot.
    pub consul_datacenter: Option<String>,
}

/// The number and total size of the records of one type in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    pub name: &'static str,
    pub records: u64,
    pub bytes: u64,
}

/// Why a file cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    State(#[from] StateError),
}

enum Content {
    Lictor(Box<lictor_catalog::Restore>),
    /// The result of reading Consul's state. An error is reported only after the checksums have ruled out corruption.
    Consul(Box<Result<State, StateError>>),
}

/// Reads a snapshot of Consul or of lictor, and checks all of it before returning it.
pub fn unpack(input: impl Read, target: Target<'_>) -> Result<Snapshot, Error> {
    let (archive::Manifest { meta, source }, content) = archive::read(input, |state| {
        let mut head = Vec::new();
        (&mut *state).take(CONSUL_MAGIC.len() as u64).read_to_end(&mut head)?;
        let mut whole = head.as_slice().chain(state);
        Ok(match head == CONSUL_MAGIC {
            true => Content::Consul(Box::new(State::read(&mut whole, target))),
            false => Content::Lictor(Box::new(archive::read_state(&mut whole)?)),
        })
    })?;
    match content {
        Content::Lictor(restore) => {
            let archive::Backup { meta, store, census } = archive::Backup::new(meta, *restore)?;
            let census = census.rows().map(|(name, records, bytes)| Count { name, records, bytes }).collect();
            Ok(Snapshot { meta, source, store, census, report: None, consul_datacenter: None })
        }
        Content::Consul(state) => {
            let state = (*state)?;
            let census = state.census();
            let consul_datacenter = Some(state.datacenter.clone());
            let (store, report) = state.finish(Index(meta.index))?;
            Ok(Snapshot { meta, source, store, census, report: Some(report), consul_datacenter })
        }
    }
}
