//! A rate limit, as a leaky bucket.

use crate::time::Instant;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A leaky bucket: each request adds one interval to a backlog, which shrinks as time passes.
#[derive(Debug, Default)]
pub struct LeakyBucket {
    /// The `Instant` at which the backlog ends.
    empty_at: AtomicU64,
}

impl LeakyBucket {
    /// Adds a request and returns the backlog before it, unless that exceeds `backlog_max`.
    pub fn add(&self, interval: Duration, backlog_max: Duration, now: Instant) -> Option<Duration> {
        let backlog = |empty_at| Instant(empty_at).since(now);
        let extend = |empty_at| (backlog(empty_at) <= backlog_max).then(|| (Instant(empty_at).max(now) + interval).0);
        self.empty_at.try_update(Relaxed, Relaxed, extend).ok().map(backlog)
    }

    /// Removes a request that `add` has counted.
    pub fn refund(&mut self, interval: Duration) {
        let empty_at = self.empty_at.get_mut();
        *empty_at = (Instant(*empty_at) - interval).0;
    }

    pub fn clear(&self) {
        self.empty_at.store(0, Relaxed);
    }
}
