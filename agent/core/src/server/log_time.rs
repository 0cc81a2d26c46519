//! The time that a leader writes into the log.
//!
//! It stands still while no session could be renewed: without a leader, and while the leader is paused or cannot commit. So
//! deadlines only lengthen.

use lictor_base::time::Instant;
use std::time::Duration;

/// How long log time keeps advancing after the last turn in which the leader could write. Far longer than a tick or a
/// usual commit, and far shorter than a session's TTL.
const RUN_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct LogClock {
    pub(super) epoch: u64,
    /// The log's time at `confirmed`.
    time: Duration,
    confirmed: Instant,
}

impl LogClock {
    pub(super) const fn new(epoch: u64, time_ms: u64, now: Instant) -> Self {
        Self { epoch, time: Duration::from_millis(time_ms), confirmed: now }
    }

    fn time_at(self, now: Instant) -> Duration {
        self.time.saturating_add(now.since(self.confirmed).min(RUN_MAX))
    }

    /// The log's time now, in ms.
    pub(super) fn now_ms(self, now: Instant) -> u64 {
        u64::try_from(self.time_at(now).as_millis()).unwrap_or(u64::MAX)
    }

    /// Notes that the leader can write. Returns whether log time has stood still until now.
    pub(super) fn confirm(&mut self, now: Instant) -> bool {
        self.time = self.time_at(now);
        now.since(std::mem::replace(&mut self.confirmed, now)) > RUN_MAX
    }
}
