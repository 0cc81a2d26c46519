//! The descriptor of a table. `tables.rs` has one for each.

use super::apply::Change;
use super::rows::Encoder;
use super::{Damaged, Store};

/// How one table is saved and restored.
pub(super) struct Table {
    /// The first byte of its payloads. Unique among all [kinds](super::snapshot::Kind).
    pub(super) number: u8,
    /// The table's name in a [`Census`](super::Census): the same as in Consul, if Consul has such rows.
    pub(super) name: &'static str,
    /// The first snapshot format that has it.
    pub(super) format: u32,
    /// What it stores in the snapshot's header, such as the index of its last change.
    pub(super) header: &'static [Field],
    /// The number of rows, which the trailer records.
    pub(super) len: fn(&Store) -> usize,
    /// Starts to encode the rows.
    pub(super) encode: fn(&Store) -> Encoder,
    /// Inserts the rows of one payload, and returns their number. Earlier tables are complete by then.
    pub(super) decode: fn(&mut Store, &[u8]) -> Result<u64, Damaged>,
    /// Adapts a backup, which still has its own log time, to the live store that it is about to replace.
    pub(super) on_restore: Option<fn(&mut Store, &Store)>,
    pub(super) in_same_cluster: SameCluster,
}

/// What happens to a table when a cluster's own backup is merged into its live store.
#[derive(Clone, Copy)]
pub(super) enum SameCluster {
    /// The function changes the live store, given the backup.
    Merge(fn(&mut Store, &Store, &mut Change)),
    /// The rows change with those of another table, to which they belong.
    Follow,
    Keep,
    /// The live table is kept, and holds credentials or ACL rules. The string names its rows in messages to operators.
    KeepTrust(&'static str),
}

impl Table {
    /// Whether a snapshot without this table would lose anything.
    pub(super) fn is_used(&self, store: &Store) -> bool {
        (self.len)(store) > 0 || self.header.iter().any(|field| (field.get)(store) != 0)
    }
}

/// Access to a number in the store.
pub(super) struct Field {
    pub(super) get: fn(&Store) -> u64,
    pub(super) set: fn(&mut Store, u64),
}
