//! How many requests are served per second (`limits.rpc_rate`, `limits.request_limits`).

use arc_swap::ArcSwap;
use lictor_api::call::Reply;
use lictor_base::time::Instant;
use lictor_config::{Enforcement, Rate, RateLimits};
use lictor_dispatch::host::Operation;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The generic cell rate algorithm: each request is scheduled one interval after the last, and one that would have to wait
/// longer than the burst allows is over the limit.
#[derive(Debug, Default)]
struct Schedule {
    /// When the interval of the last request ends, in ns.
    free_at: AtomicU64,
}

impl Schedule {
    fn admit(&self, now: Instant, Rate { per_second, burst }: Rate) -> bool {
        if per_second.is_infinite() {
            return true;
        }
        // A rate of 0 allows nothing.
        let interval = if per_second > 0.0 { 1e9 / per_second } else { return false };
        let wait_max = interval * (f64::from(burst) - 1.0).max(0.0);
        let enter = |free_at: u64| {
            let from = free_at.max(now.0);
            ((from - now.0) as f64 <= wait_max).then_some(from.saturating_add(interval as u64))
        };
        self.free_at.fetch_update(Relaxed, Relaxed, enter).is_ok()
    }
}

/// The limits of this agent, and how far they are used.
#[derive(Debug)]
pub struct RateLimiter {
    limits: ArcSwap<RateLimits>,
    server: bool,
    reads: Schedule,
    writes: Schedule,
    forwarded: Schedule,
}

/// A request that is over a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateExceeded {
    pub limit: &'static str,
    /// The response; `None` if the limit is not enforced.
    pub refusal: Option<Reply>,
}

impl RateLimiter {
    pub fn new(limits: RateLimits, server: bool) -> Self {
        Self {
            limits: ArcSwap::from_pointee(limits),
            server,
            reads: Schedule::default(),
            writes: Schedule::default(),
            forwarded: Schedule::default(),
        }
    }

    /// Changes the limits, and begins to count anew.
    pub fn set(&self, limits: RateLimits) {
        if **self.limits.load() != limits {
            self.limits.store(limits.into());
            for schedule in [&self.reads, &self.writes, &self.forwarded] {
                schedule.free_at.store(0, Relaxed);
            }
        }
    }

    /// Counts a request to the catalog, which a server serves or a client agent forwards.
    pub fn count(&self, now: Instant, operation: Operation) -> Option<RateExceeded> {
        let limits = self.limits.load();
        let (schedule, rate, limit, enforced) = match operation {
            _ if !self.server => (&self.forwarded, limits.rpc, "limits.rpc_rate", true),
            _ if limits.enforcement == Enforcement::Disabled => return None,
            Operation::Read => (&self.reads, limits.read, "limits.request_limits.read_rate", false),
            Operation::Write | Operation::Repeatable => {
                (&self.writes, limits.write, "limits.request_limits.write_rate", false)
            }
        };
        if schedule.admit(now, rate) {
            return None;
        }
        let text = format!(
            "rate limit exceeded, try again later or against a different server: {limit} allows {} a second",
            rate.per_second
        );
        let enforced = enforced || limits.enforcement == Enforcement::Enforcing;
        Some(RateExceeded { limit, refusal: enforced.then(|| Reply::text(429, text).with("retry-after", "1")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn calls_beyond_the_rate_are_refused_after_a_burst_and_let_in_again_later() {
        let rate = |per_second, burst| Rate { per_second, burst };
        let limits = RateLimits {
            enforcement: Enforcement::Enforcing,
            read: rate(f64::INFINITY, 1),
            write: rate(10.0, 5),
            rpc: rate(1.0, 1),
        };
        let rates = RateLimiter::new(limits, true);
        let over = |at_ms: u64, operation| rates.count(Instant(0) + Duration::from_millis(at_ms), operation);
        assert_eq!((0..9).filter(|_| over(0, Operation::Write).is_none()).count(), 5);
        assert_eq!((0..9).filter(|_| over(200, Operation::Write).is_none()).count(), 2);
        assert!((0..999).all(|_| over(0, Operation::Read).is_none()));
        let refusal = over(200, Operation::Write).and_then(|over| over.refusal).expect("a refusal");
        assert!(
            refusal.status == 429 && refusal.body.ends_with(b"limits.request_limits.write_rate allows 10 a second")
        );
        rates.set(RateLimits { write: rate(0.1, 50), ..limits });
        assert_eq!((0..99).filter(|_| over(200, Operation::Write).is_none()).count(), 50);
        rates.set(limits);
        assert_eq!((0..9).filter(|_| over(200, Operation::Write).is_none()).count(), 5, "the old rate is forgotten");
        rates.set(RateLimits { enforcement: Enforcement::Permissive, ..limits });
        (0..9).for_each(|_| drop(over(200, Operation::Write)));
        assert_eq!(over(200, Operation::Write).expect("watched").refusal, None);
        rates.set(RateLimits { enforcement: Enforcement::Disabled, ..limits });
        assert_eq!(over(200, Operation::Write), None);
        let client = RateLimiter::new(limits, false);
        assert_eq!(client.count(Instant(0), Operation::Read), None);
        assert_eq!(client.count(Instant(0), Operation::Write).map(|over| over.limit), Some("limits.rpc_rate"));
    }
}
