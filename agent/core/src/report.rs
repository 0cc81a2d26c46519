//! What the servers of a cluster send each other about their replicas, outside the log.

use lictor_catalog::{Index, Store};
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, LogEnd};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The version of the digest. Raise it whenever [`Store::hash`] of the same log can differ from the previous release's.
const DIGEST_VERSION: u32 = 1;

/// A hash of the whole catalog at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub(crate) version: u32,
    pub(crate) index: Index,
    pub(crate) hash: u64,
}

impl Digest {
    /// Hashes the store, which takes as long as encoding it.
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
    /// A random number of the sender, which changes with each start and each loss of log records.
    pub(crate) nonce: u64,
    /// The receiver's nonce, which proves that this report is newer than the receiver's last start or loss.
    pub(crate) echo: Option<u64>,
    pub(crate) integrity: Integrity,
    pub(crate) end: LogEnd,
    pub(crate) voters: Vec<EngineId>,
    /// The last epoch in which the sender has led since its start.
    pub(crate) led: Option<u64>,
    /// The sender's leader, once the sender has applied an entry of that leader.
    pub(crate) leader: Option<EngineId>,
    /// The index and the fingerprint of the sender's last committed entry.
    pub(crate) committed: Option<(Index, u32)>,
    /// An index at which the sender and the receiver have committed different entries.
    pub(crate) conflict: Option<Index>,
    /// From a leader: the log time at which all replicas take their next digest.
    pub(crate) digest_time_ms: Option<u64>,
    pub(crate) digest: Option<Digest>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Command, Entry};

    /// Entries as earlier releases stored them, one on each line.
    const LOG: [&str; 8] = [
        include_str!("../../../catalog/tests/stored/entries.1.hex"),
        include_str!("../../../catalog/tests/stored/entries.2.hex"),
        include_str!("../../../catalog/tests/stored/entries.3.hex"),
        include_str!("../../../catalog/tests/stored/entries.4.hex"),
        include_str!("../../../catalog/tests/stored/entries.6.hex"),
        include_str!("../../../catalog/tests/stored/entries.9.hex"),
        include_str!("../../../catalog/tests/stored/entries.13.hex"),
        include_str!("../../../catalog/tests/stored/entries.10.hex"),
    ];

    fn decode(line: &str) -> Entry {
        let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).expect("two digits");
        Entry::decode(&Vec::from_iter((0..line.len()).step_by(2).map(byte))).expect("a released entry")
    }

    /// Combines the digests after each entry of that log, in a cluster that begins at this level.
    fn checksum_of_digests(level: u32) -> u32 {
        let first = Entry { time_ms: 0, id: 0, command: Command::FeatureLevel(level) };
        let entries = LOG.iter().flat_map(|file| file.lines()).map(decode);
        let mut store = Store::default();
        let mut checksum = 0;
        for (index, entry) in (1..).zip(std::iter::once(first).chain(entries)) {
            store.apply(Index(index), &entry);
            checksum = crc32c::crc32c_append(checksum, &Digest::of(&store).hash.to_le_bytes());
        }
        checksum
    }

    #[test]
    fn the_digests_of_a_log_change_only_with_their_version() {
        assert_eq!(
            (DIGEST_VERSION, [1, 13].map(checksum_of_digests)),
            (1, [4_012_737_915, 3_329_974_013]),
            "upgraded servers would take themselves for diverged and exit: undo the change, or raise DIGEST_VERSION"
        );
    }
}
