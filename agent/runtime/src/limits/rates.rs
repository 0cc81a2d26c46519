//! How many requests are served per second (`limits.rpc_rate`, `limits.request_limits`).

use arc_swap::ArcSwap;
use lictor_api::call::Reply;
use lictor_base::rate::LeakyBucket;
use lictor_base::time::Instant;
use lictor_config::{Enforcement, Rate, RateLimits};
use lictor_dispatch::host::Operation;
use std::time::Duration;

fn is_within(bucket: &LeakyBucket, Rate { per_second, burst }: Rate, now: Instant) -> bool {
    if per_second.is_infinite() {
        return true;
    }
    let interval = Duration::from_nanos((1e9 / per_second) as u64);
    // A rate of 0 allows nothing.
    per_second > 0.0 && bucket.add(interval, interval.saturating_mul(burst.saturating_sub(1)), now).is_some()
}

/// The limits of this agent, and how far they are used.
#[derive(Debug)]
pub struct RateLimiter {
    limits: ArcSwap<RateLimits>,
    server: bool,
    reads: LeakyBucket,
    writes: LeakyBucket,
    forwarded: LeakyBucket,
}

/// A request that is over a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateExceeded {
    pub limit: &'static str,
    /// The response; `None` if the limit is not enforced.
    pub refusal: Option<Reply>,
}

impl RateLimiter {
    pub(crate) fn new(limits: RateLimits, server: bool) -> Self {
        Self {
            limits: ArcSwap::from_pointee(limits),
            server,
            reads: LeakyBucket::default(),
            writes: LeakyBucket::default(),
            forwarded: LeakyBucket::default(),
        }
    }

    /// Changes the limits, and begins to count anew.
    pub(crate) fn set(&self, limits: RateLimits) {
        if **self.limits.load() != limits {
            self.limits.store(limits.into());
            for bucket in [&self.reads, &self.writes, &self.forwarded] {
                bucket.clear();
            }
        }
    }

    /// Counts a request to the catalog, which a server serves or a client agent forwards.
    pub(crate) fn count(&self, now: Instant, operation: Operation) -> Option<RateExceeded> {
        let limits = self.limits.load();
        let (bucket, rate, limit, enforced) = match operation {
            _ if !self.server => (&self.forwarded, limits.rpc, "limits.rpc_rate", true),
            _ if limits.enforcement == Enforcement::Disabled => return None,
            Operation::Read => (&self.reads, limits.read, "limits.request_limits.read_rate", false),
            Operation::Write | Operation::Repeatable => {
                (&self.writes, limits.write, "limits.request_limits.write_rate", false)
            }
        };
        if is_within(bucket, rate, now) {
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
