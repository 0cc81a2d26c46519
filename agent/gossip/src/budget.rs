//! Limits the CPU time spent on member lists, so that a server goes on with its other work while many agents join. The
//! time is estimated from the size of a list, and corrected by when its job ends or the next timer runs.

use super::core::Gossip;
use super::timers::Task;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::time::Duration;

/// Maximum number of members in a short list, which is exempt from the budget and sent on every request.
pub(super) const SHORT_LIST_ROWS: usize = 64;
/// Approximate encoded size of a list of `SHORT_LIST_ROWS` members.
pub(super) const SHORT_LIST_BYTES: usize = SHORT_LIST_ROWS * ROW_BYTES;
/// Typical encoded size of a member with its tags.
pub(super) const ROW_BYTES: usize = 256;
/// Estimated CPU time per byte to build and encode a list.
const SENDING_COST: Duration = Duration::from_nanos(3);
/// Estimated CPU time per byte to decode and merge a list.
const RECEIVING_COST: Duration = Duration::from_nanos(20);
/// Member lists may use `1 / SHARE` of one core.
const SHARE: u32 = 4;
/// CPU time that member lists may use at once, before further ones are deferred.
const BURST: Duration = Duration::from_millis(10);
/// Maximum number of lists in progress on other threads; further ones are deferred.
const JOBS_MAX: usize = 2;
/// Shortest estimated work whose real duration is measured. A timer is too coarse for less.
const MEASURED_MIN: Duration = Duration::from_millis(2);
/// Upper limit for a measured duration. A longer one means that the process was paused.
const MEASURED_MAX: Duration = Duration::from_millis(250);
/// Maximum retry-after delay that this agent gives to a joiner, or honours as one.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct ListBudget {
    /// When the CPU time used so far will be within the budget again.
    balanced_at: Instant,
    /// When the last deferred joiner will have been served.
    reserved_until: Instant,
    /// Number of requests that were deferred since the last `take_deferred_count`.
    deferred: u64,
    /// Number of `ListJob`s that the host has not finished.
    jobs: usize,
}

impl ListBudget {
    pub(super) fn has_room(&self, now: Instant) -> bool {
        self.balanced_at.since(now) <= BURST * SHARE && self.jobs < JOBS_MAX
    }

    pub(super) const fn begin_job(&mut self) {
        self.jobs += 1;
    }

    pub(super) const fn end_job(&mut self) {
        self.jobs = self.jobs.saturating_sub(1);
    }

    /// Whether a request for a list must wait. If so, it is counted.
    pub(super) fn defers(&mut self, now: Instant) -> bool {
        let is_deferred = !self.has_room(now);
        self.deferred += u64::from(is_deferred);
        is_deferred
    }

    /// The time until the budget has recovered, and all deferred joiners have been served.
    pub(super) fn backlog(&self, now: Instant) -> Duration {
        self.balanced_at.max(self.reserved_until).since(now)
    }

    /// Reserves the next free time to send a list of `rows` members to a joiner. Returns its retry-after delay.
    pub(super) fn reserve(&mut self, now: Instant, rows: usize, rng: &mut Rng) -> Duration {
        // Wait at least `BURST`: if running jobs caused the deferral, the backlog may be zero.
        let delay = self.backlog(now).max(BURST);
        if delay >= DELAY_MAX {
            return DELAY_MAX - rng.span(DELAY_MAX / 2);
        }
        self.reserved_until = now + delay + work(SENDING_COST, rows * ROW_BYTES) * SHARE;
        delay
    }

    /// Charges the measured duration of the work from `start` to `now`, if that exceeds what was estimated.
    pub(super) fn measure(&mut self, start: Instant, now: Instant) {
        self.balanced_at = self.balanced_at.max(start + now.since(start).min(MEASURED_MAX) * SHARE);
    }
}

fn work(cost: Duration, bytes: usize) -> Duration {
    cost * u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl Gossip {
    /// The number of requests for the member list that were deferred since the last call.
    pub fn take_deferred_count(&mut self) -> u64 {
        std::mem::take(&mut self.budget.deferred)
    }

    pub(super) fn has_long_list(&self) -> bool {
        self.table.entries.len() > SHORT_LIST_ROWS
    }

    /// Whether a request for this agent's list must wait.
    pub(super) fn defers_list(&mut self, now: Instant) -> bool {
        self.has_long_list() && self.budget.defers(now)
    }

    /// Whether a request must wait, judged by its size: only a member list is long, and decoding it is the costly part.
    pub(super) fn defers_request(&mut self, now: Instant, body: &[u8]) -> bool {
        body.len() > SHORT_LIST_BYTES && self.budget.defers(now)
    }

    /// Charges the bytes that were decoded and encoded to the budget.
    pub(super) fn charge(&mut self, now: Instant, received: usize, sent: usize) {
        let work = work(RECEIVING_COST, received) + work(SENDING_COST, sent);
        self.budget.balanced_at = self.budget.balanced_at.max(now) + work * SHARE;
        if work >= MEASURED_MIN {
            self.timers.set(now + MEASURED_MIN, Task::MeasureList(now));
        }
    }
}
