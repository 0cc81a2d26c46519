//! Asks for a snapshot when the entries since the last one would take long to apply again, although they are small.

use lictor_catalog::{Query, Store};

/// The [work](lictor_catalog::Applied::work) of an entry that the limit on the log's size accounts for.
const ORDINARY_WORK: usize = 32;
/// Further work from which a snapshot is due.
const WORK_MAX: usize = 150_000;
/// The estimated bytes of a store that a snapshot writes for one unit of work.
const BYTES_PER_WORK: usize = 256;

/// The work of a restart, beside that for the bytes of the log.
#[derive(Debug, Default)]
pub(super) struct ReplayCost {
    work: usize,
    /// The work of a snapshot, when it was last estimated.
    snapshot_work: usize,
}

impl ReplayCost {
    pub(super) const fn add(&mut self, work: usize) {
        self.work = self.work.saturating_add(work.saturating_sub(ORDINARY_WORK));
    }

    /// A large store waits until the entries have cost about as much as its snapshot.
    pub(super) fn needs_snapshot(&mut self, store: &Store) -> bool {
        if self.work <= WORK_MAX.max(self.snapshot_work) {
            return false;
        }

        let tables = [Query::KvList { prefix: String::new() }, Query::Dump { node: None }, Query::Sessions];
        self.snapshot_work = tables.iter().map(|table| table.estimate_size(store) / BYTES_PER_WORK).sum();
        self.work > self.snapshot_work
    }
}
