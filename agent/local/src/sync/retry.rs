//! When anti-entropy retries after a failure, and which failures it logs.

use super::{FAILED_BACKOFF_MAX, Unit};
use lictor_base::backoff::{Backoff, stretch};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Delay of the second retry. In a small cluster the first is immediate, since a fresh read usually explains the failure.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// How long a failure must last to be logged.
const LOG_AFTER: Duration = Duration::from_secs(1);
/// Interval between two log lines about the same failure.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// The backoff of full syncs. All failures of one attempt count as one.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// `None` until the first failure.
    backoff: Option<Backoff>,
    attempt_failed: bool,
}

impl Retries {
    /// Records a failure. Returns the delay until the next attempt, unless that is already scheduled.
    pub(super) fn fail(&mut self, max: Duration, members: usize, rng: &mut Rng) -> Option<Duration> {
        if std::mem::replace(&mut self.attempt_failed, true) {
            return None;
        }
        let Some(backoff) = &mut self.backoff else {
            self.backoff = Some(Backoff::new(BACKOFF_MIN, max));
            return Some(rng.span(FAILED_BACKOFF_MAX * (stretch(members) - 1)));
        };
        backoff.set_max(max);
        Some(backoff.stretched_delay(members, rng))
    }

    pub(super) const fn begin_attempt(&mut self) {
        self.attempt_failed = false;
    }

    /// Resets the delay if the attempt had no failure.
    pub(super) const fn end_attempt(&mut self) {
        if !self.attempt_failed {
            self.backoff = None;
        }
    }
}

/// The units whose push had no result. They are repeated one at a time until a push succeeds, so that the rate of
/// retries does not grow with the number of services.
#[derive(Debug, Default)]
pub(super) struct FailedPushes {
    units: VecDeque<Unit>,
    /// `None` until the first failure.
    backoff: Option<Backoff>,
    next_retry: Instant,
}

impl FailedPushes {
    pub(super) fn insert(&mut self, now: Instant, unit: Unit, members: usize, rng: &mut Rng) {
        if self.units.is_empty() && self.next_retry <= now {
            self.postpone(now, members, rng);
        }
        if !self.units.contains(&unit) {
            self.units.push_back(unit);
        }
    }

    fn postpone(&mut self, now: Instant, members: usize, rng: &mut Rng) {
        let backoff = self.backoff.get_or_insert(Backoff::new(BACKOFF_MIN, FAILED_BACKOFF_MAX));
        self.next_retry = now + backoff.stretched_delay(members, rng);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.units.is_empty()).then_some(self.next_retry)
    }

    pub(super) fn take_due(&mut self, now: Instant, members: usize, rng: &mut Rng) -> Option<Unit> {
        self.deadline().filter(|at| *at <= now)?;
        self.postpone(now, members, rng);
        self.units.pop_front()
    }

    /// Takes all failed pushes, to repeat them at once after another push has succeeded.
    pub(super) fn take_all(&mut self) -> VecDeque<Unit> {
        std::mem::take(self).units
    }
}

/// Selects the failures that are worth a log line: those that persist.
///
/// A first failure often misleads. While the node is missing from the catalog, for example, a service is denied for
/// lack of `node:write`, which its token must not be given.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    /// When each message is next logged, for the failures since the last read of the catalog.
    current: BTreeMap<String, Instant>,
    /// As `current`, for the failures before the last read. Older failures have ended.
    previous: BTreeMap<String, Instant>,
}

impl FailureLog {
    /// Records a failure, and returns its message if it is to be logged now.
    pub(super) fn record(&mut self, now: Instant, message: String) -> Option<String> {
        let first = self.previous.remove(&message).unwrap_or(now + LOG_AFTER);
        let due = self.current.entry(message.clone()).or_insert(first);
        if now < *due {
            return None;
        }
        *due = now + LOG_INTERVAL;
        Some(message)
    }

    /// Starts a new round of failures after a read of the catalog, since every failed write is about to be retried.
    pub(super) fn rotate(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Forgets the failures that did not recur, once all retries have completed.
    pub(super) fn prune(&mut self) {
        self.previous.clear();
    }
}
