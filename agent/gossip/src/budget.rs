//! Limits the share of one core that lists of members take, so that a server goes on with its other work while a fleet
//! joins. The work is estimated from the size of a list, and corrected by when its job ends or the next timer runs.

use super::core::Gossip;
use super::timers::Task;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::time::Duration;

/// A list of up to this many members is sent to every agent that asks.
pub(super) const SHORT_LIST_ROWS: usize = 64;
/// About the encoded size of such a list.
pub(super) const SHORT_LIST_BYTES: usize = SHORT_LIST_ROWS * ROW_BYTES;
/// The usual size of a member with its tags.
pub(super) const ROW_BYTES: usize = 256;
/// The work of building and encoding a list, and of decoding and merging one, for each byte.
const SENDING_COST: Duration = Duration::from_nanos(3);
const RECEIVING_COST: Duration = Duration::from_nanos(20);
/// Lists take one part in this many of the time.
const SHARE: u32 = 4;
/// This much work may be done without a pause.
const BURST: Duration = Duration::from_millis(10);
/// Maximum number of jobs from which no further list is begun.
const JOBS_MAX: usize = 2;
/// Shorter work cannot be measured by a timer.
const MEASURED_MIN: Duration = Duration::from_millis(2);
/// A timer that is later than this shows that the process was paused.
const MEASURED_MAX: Duration = Duration::from_millis(250);
/// The longest delay that is named or obeyed.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct ListBudget {
    /// When the work so far is within its share again.
    balanced_at: Instant,
    /// The latest time at which a joiner was told to return.
    reserved_until: Instant,
    /// Requests that were deferred since the host last asked.
    deferred: u64,
    /// Jobs that the host has not finished.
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

    /// How long the joiners that already wait will take.
    pub(super) fn backlog(&self, now: Instant) -> Duration {
        self.balanced_at.max(self.reserved_until).since(now)
    }

    /// The delay for a joiner that waits for a list of `rows` members. Joiners return one after another.
    pub(super) fn reserve(&mut self, now: Instant, rows: usize, rng: &mut Rng) -> Duration {
        // While jobs run, the time alone may show no backlog.
        let delay = self.backlog(now).max(BURST);
        if delay >= DELAY_MAX {
            return DELAY_MAX - rng.span(DELAY_MAX / 2);
        }
        self.reserved_until = now + delay + work(SENDING_COST, rows * ROW_BYTES) * SHARE;
        delay
    }

    /// The work that began at `start` has ended by `now`.
    pub(super) fn measure(&mut self, start: Instant, now: Instant) {
        self.balanced_at = self.balanced_at.max(start + now.since(start).min(MEASURED_MAX) * SHARE);
    }
}

fn work(cost: Duration, bytes: usize) -> Duration {
    cost * u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl Gossip {
    /// How many requests for the list of members were told to wait since the last call.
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

    /// Only a list is this long, and even to refuse it would take decoding it.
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
