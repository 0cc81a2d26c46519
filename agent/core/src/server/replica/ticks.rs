//! The engine's clock. An idle server sleeps through the ticks in which it would do nothing, and runs them when it wakes.
//!
//! The lease relies on voters that need the full number of ticks to forget their leader. So no tick runs before its
//! time, and those that were slept through run before the next message is handled. Ticks that were missed for any other
//! reason are never made up for.

use super::{Replica, TICK};
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_consensus::Algorithm;

/// Number of ticks between two read-index requests for the lease, the same as between heartbeats.
const READ_INDEX_TICKS: u64 = 2;
/// Number of ticks after which an unanswered read-index request counts as lost. Much longer than any round trip, since
/// a response that arrives after this timeout is wasted.
const READ_INDEX_TIMEOUT_TICKS: u64 = 20;
/// Number of ticks without a new entry after which a server is idle.
const IDLE_TICKS: u64 = 4;
/// A follower sleeps up to this many ticks after a message of its leader, one more than until the next heartbeat.
const FOLLOWER_SLEEP_TICKS: u32 = 3;

#[derive(Debug)]
pub(super) struct Ticks {
    pub(super) count: u64,
    next: Instant,
    /// How many ticks from `next` on may be slept through.
    skippable: u32,
    /// The end of the log, and the tick in which it has last changed.
    last_append: (Index, u64),
}

impl Ticks {
    pub(super) fn new(now: Instant) -> Self {
        Self { count: 0, next: now + TICK, skippable: 0, last_append: (Index(0), 0) }
    }

    pub(super) const fn deadline(&self) -> Instant {
        Instant(self.next.0 + self.skippable as u64 * TICK.as_nanos() as u64)
    }
}

impl Replica {
    /// Runs the ticks that are due.
    pub(crate) fn timer(&mut self, now: Instant) {
        if now < self.ticks.next {
            return;
        }
        self.lateness.tick(self.ticks.deadline().min(now), now);
        let skippable = std::mem::take(&mut self.ticks.skippable);
        for _ in 0..skippable {
            self.tick(now);
            self.ticks.next = self.ticks.next + TICK;
            if now < self.ticks.next {
                return;
            }
        }
        self.tick(now);
        self.ticks.next = now + TICK;
    }

    pub(super) fn run_skipped_ticks(&mut self, now: Instant) {
        if self.ticks.skippable > 0 {
            self.timer(now);
        }
    }

    fn tick(&mut self, now: Instant) {
        self.ticks.count += 1;
        self.disk.tick();
        self.deferred.tick();
        self.engine.tick();
        self.status = self.engine.status();
        if self.ticks.count.is_multiple_of(READ_INDEX_TICKS) {
            // Republish the view, since it shows how long ago the leader was heard.
            self.needs_publish = true;
            self.reads.requeue(self.ticks.count.saturating_sub(READ_INDEX_TIMEOUT_TICKS));
            if self.status.leading || !self.reads.queued.is_empty() {
                self.request_read_index(now);
            }
            self.request_commit_index(now);
        }
    }

    /// Decides how many ticks this server may sleep through: none with Paxos, where all servers send on their ticks.
    pub(super) fn plan_sleep(&mut self) {
        if self.ticks.last_append.0 != self.status.last {
            self.ticks.last_append = (self.status.last, self.ticks.count);
        }
        let is_idle = self.status.algorithm == Algorithm::Raft
            && self.ticks.count >= self.ticks.last_append.1 + IDLE_TICKS
            && self.deferred.is_empty()
            && self.lateness.is_punctual();
        self.ticks.skippable = if is_idle && self.settled() {
            u32::from(self.ticks.count.is_multiple_of(READ_INDEX_TICKS))
        } else if is_idle && self.has_caught_up() {
            let wake = self.catch_up.last_contact + TICK * FOLLOWER_SLEEP_TICKS;
            wake.since(self.ticks.next).div_duration_f32(TICK) as u32
        } else {
            0
        };
    }
}
