//! Asks for a snapshot when the entries since the last one would take long to apply again, although they are small.

use lictor_catalog::Store;

/// The [work](lictor_catalog::Applied::work) of an entry that the limit on the log's size accounts for.
const ORDINARY_WORK: usize = 32;
/// Further work from which a snapshot is due.
const WORK_MAX: usize = 150_000;
/// The work of writing or loading one row of a snapshot.
const ROW_WORK: usize = 4;

/// The work of a restart, beside that for the bytes of the log.
#[derive(Debug, Default)]
pub(super) struct ReplayCost(usize);

impl ReplayCost {
    pub(super) const fn add(&mut self, work: usize) {
        self.0 = self.0.saturating_add(work.saturating_sub(ORDINARY_WORK));
    }

    /// A large store waits longer, so that snapshots never cost more than the entries that cause them.
    pub(super) fn needs_snapshot(&self, store: &Store) -> bool {
        self.0 > WORK_MAX && {
            let sizes = store.sizes();
            self.0 > ROW_WORK * (sizes.nodes + sizes.instances + sizes.checks + sizes.keys + sizes.sessions)
        }
    }
}
