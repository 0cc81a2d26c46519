//! Whether a log can be relied on. It is stored, since opening the store removes the traces of a loss.

use super::{LogStore, MetaTable, OpenError, States, put, record, row};
use crate::Write;
use redb::ReadableTable as _;
use serde::{Deserialize, Serialize};

/// The known or suspected damage to a log, least serious first. The discriminants are stored on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Integrity {
    /// As far as this server knows, it holds all that it has acknowledged.
    #[default]
    Intact = 0,
    /// An invalid last write was discarded. A power failure tore it, or it was acknowledged and then damaged.
    Torn = 1,
    /// The end of the log is missing in a way that no power failure explains.
    Shortened = 2,
    /// The log's committed data differs from that of a majority.
    Diverged = 3,
}

impl Integrity {
    /// Whether acknowledged entries may be missing.
    pub const fn is_unconfirmed(self) -> bool {
        matches!(self, Self::Torn | Self::Shortened)
    }

    /// Stores this value with the cluster ID, so that it is void after an earlier release recovers into a new cluster.
    pub(super) fn record(self, meta: &mut MetaTable<'_>) -> Result<(), redb::Error> {
        let mut payload = vec![self as u8];
        if let Some(cluster) = meta.get(row::CLUSTER)? {
            payload.extend(record::verify(row::CLUSTER.as_bytes(), cluster.value()).into_iter().flatten());
        }
        put(meta, row::INTEGRITY, &payload)
    }
}

impl LogStore {
    /// The integrity of the log at the time when the store was opened.
    pub const fn integrity(&self) -> Integrity {
        self.integrity
    }

    /// Reads the stored value, and durably raises it to `found`.
    pub(super) fn load_integrity(&mut self, found: Integrity) -> Result<(), OpenError> {
        let cluster = self.meta(row::CLUSTER)?.unwrap_or_default();
        let stored = match self.meta(row::INTEGRITY)?.as_deref().and_then(|row| row.strip_suffix(&*cluster)) {
            None | Some([0]) => Integrity::Intact,
            Some([1]) => Integrity::Torn,
            Some([2]) => Integrity::Shortened,
            Some([3]) => Integrity::Diverged,
            Some(_) => return Err(self.checksum_error("the record \"integrity\"")),
        };
        if found > stored {
            self.commit_to_database(&[Write::Integrity(found)], &States::new(), true)
                .map_err(|error| self.write_refused(error))?;
        }
        self.integrity = stored.max(found);
        Ok(())
    }
}
