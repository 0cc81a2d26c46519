//! What the servers of a cluster send each other about their replicas, outside the log.

use lictor_catalog::{Index, Store};
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, LogEnd};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Must rise whenever [`Store::hash`] of the same log can differ from that of the previous release.
const DIGEST_VERSION: u32 = 1;

/// A hash of the whole catalog at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub(crate) version: u32,
    pub(crate) index: Index,
    pub(crate) hash: u64,
}

impl Digest {
    /// Takes as long as encoding the store.
    #[must_use]
    pub fn of(store: &Store) -> Self {
        Self { version: DIGEST_VERSION, index: store.index(), hash: store.hash() }
    }

    /// Whether the catalogs are equal; `None` if the digests cannot be compared.
    pub(crate) fn agrees(self, other: Self) -> Option<bool> {
        (self.version == other.version && self.index == other.index).then_some(self.hash == other.hash)
    }
}

/// The state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub(crate) cluster: Uuid,
    pub(crate) from: EngineId,
    /// Random, and new with each start and each loss of records.
    pub(crate) nonce: u64,
    /// The receiver's nonce, which shows that the report was made after those.
    pub(crate) echo: Option<u64>,
    pub(crate) integrity: Integrity,
    pub(crate) end: LogEnd,
    pub(crate) voters: Vec<EngineId>,
    /// The last epoch in which this process has led.
    pub(crate) led: Option<u64>,
    /// Its leader, once it has applied an entry of that one.
    pub(crate) leader: Option<EngineId>,
    /// The index and the fingerprint of its last committed entry.
    pub(crate) committed: Option<(Index, u32)>,
    /// An index at which it has committed another entry than the receiver.
    pub(crate) conflict: Option<Index>,
    /// From a leader: the log time at which all replicas take their next digest.
    pub(crate) digest_time_ms: Option<u64>,
    pub(crate) digest: Option<Digest>,
}
