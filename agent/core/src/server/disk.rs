//! Whether this server can write its log, judged by the progress of the batches that it submits.
//!
//! Time is counted in ticks, so that a pause of the process does not count as a stall of the disk.

/// Number of ticks without a completed batch after which the disk counts as failed: 3 s.
const STALL_TICKS: u64 = 60;
/// Number of ticks for which pending writes wait for a failed disk: 3 s.
const GRACE_TICKS: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct DiskMonitor {
    /// The last submitted batch, until it is stored.
    pending: Option<u64>,
    stalled_ticks: u64,
    /// Number of ticks since the disk failed; `None` while it works.
    failed_ticks: Option<u64>,
}

impl DiskMonitor {
    pub(super) const fn submit(&mut self, batch: u64) {
        self.pending = Some(batch);
    }

    pub(super) fn complete(&mut self, batch: u64) {
        *self = Self { pending: self.pending.filter(|last| *last > batch), ..Self::default() };
    }

    pub(super) fn fail(&mut self) {
        self.failed_ticks.get_or_insert(0);
    }

    pub(super) fn tick(&mut self) {
        self.failed_ticks = self.failed_ticks.map(|ticks| ticks + 1);
        self.stalled_ticks += u64::from(self.pending.is_some());
        if self.stalled_ticks >= STALL_TICKS {
            self.fail();
        }
    }

    /// Whether the disk is full or stalled.
    pub(super) const fn has_failed(&self) -> bool {
        self.failed_ticks.is_some()
    }

    /// Whether all that was submitted is stored.
    pub(super) const fn is_idle(&self) -> bool {
        !self.has_failed() && self.pending.is_none()
    }

    /// Whether a new batch would queue behind one that has failed.
    pub(super) const fn is_blocked(&self) -> bool {
        self.has_failed() && self.pending.is_some()
    }

    /// Whether the disk has been failing for so long that pending writes should stop waiting for it.
    pub(super) fn is_overdue(&self) -> bool {
        self.failed_ticks.is_some_and(|ticks| ticks >= GRACE_TICKS)
    }
}
