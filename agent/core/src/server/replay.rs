//! Asks for a snapshot when the entries since the last one would take long to apply again, although they are small.

use lictor_catalog::{Query, Store};

/// The [work](lictor_catalog::Applied::work) per entry, in µs, that is ignored: the limit on the log's size covers it.
const ORDINARY_WORK: usize = 32;
/// Estimated replay time in µs above which a snapshot is due.
const WORK_MAX: usize = 150_000;
/// Estimated number of bytes that a snapshot writes per µs.
const BYTES_PER_WORK: usize = 256;

/// The estimated time in µs that a restart needs to replay the expensive entries since the last snapshot.
#[derive(Debug, Default)]
pub(super) struct ReplayCost {
    work: usize,
    /// The last estimate of the time that a snapshot takes, in µs.
    snapshot_work: usize,
}

impl ReplayCost {
    pub(super) const fn add(&mut self, work: usize) {
        self.work = self.work.saturating_add(work.saturating_sub(ORDINARY_WORK));
    }

    /// Whether replaying the entries would take longer than both `WORK_MAX` and a snapshot of `store`.
    pub(super) fn needs_snapshot(&mut self, store: &Store) -> bool {
        if self.work <= WORK_MAX.max(self.snapshot_work) {
            return false;
        }

        let tables = [Query::KvList { prefix: String::new() }, Query::Dump { node: None }, Query::Sessions];
        self.snapshot_work = tables.iter().map(|table| table.estimate_size(store) / BYTES_PER_WORK).sum();
        self.work > self.snapshot_work
    }
}
