//! When a request is repeated, and when it is given up. [`retry_delay`] is the policy for all that agents repeat.

use crate::host::{Attempt, Host, Operation};
use crate::servers::{self, SERVER_HOLD, Urgency};
use lictor_api::call::Reply;
use lictor_api::http::outcome;
use lictor_api::hub::RELEASE_INTERVAL;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_core::unserved::Unserved;
use std::convert::Infallible;
use std::time::Duration;

/// An attempt that took this long is assumed to have blocked at a server, and restarts the hold time. It is shorter
/// than the interval at which the hub releases waiters, so that stale queries survive any time without a leader.
pub(crate) const BLOCKED_MIN: Duration = RELEASE_INTERVAL.saturating_sub(Duration::from_secs(1));
const _: () = assert!(SERVER_HOLD.as_millis() < BLOCKED_MIN.as_millis());
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// Maximum backoff at a server. It is short, since a server retries only at its leader, and is not told when a new one
/// becomes ready.
const SERVER_RETRY_MAX: Duration = Duration::from_millis(160);

/// What to do after an attempt at a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<T> {
    Done(T),
    /// The response was lost, and a retry could apply the write twice.
    Unknown,
    /// Fail the request: its hold time is over, or it was forwarded and the sender retries it.
    GiveUp(Unserved),
    /// Retry after this backoff, or as soon as a leader is known.
    Retry(Duration),
}

/// The retry state of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryState {
    /// How often the request was forwarded: 0 at the origin, which is the agent that the client called.
    pub hops: u8,
    pub operation: Operation,
    /// The time until which the request is retried.
    pub hold_until: Instant,
    pub tries: u32,
    /// A response was lost: the write may have been applied.
    lost: bool,
    backoff: Backoff,
    /// The hold time: for how long this agent retries the request.
    hold: Duration,
    /// The end of a blocking query. Until then, the hold time restarts after each attempt that has blocked at a server.
    blocks_until: Option<Instant>,
    attempt_start: Instant,
}

impl RetryState {
    pub(crate) const fn new(hops: u8, operation: Operation, hold_until: Instant) -> Self {
        Self {
            hops,
            operation,
            hold_until,
            tries: 0,
            lost: false,
            backoff: RETRY,
            hold: Duration::ZERO,
            blocks_until: None,
            attempt_start: Instant(0),
        }
    }

    /// The state for a request that begins now. The origin retries it longest, and the second server not at all.
    fn starting(hops: u8, operation: Operation, hold: Duration, blocks_until: Option<Instant>, now: Instant) -> Self {
        let hold = match hops {
            0 => hold,
            1 => hold.min(SERVER_HOLD),
            _ => Duration::ZERO,
        };
        Self { hold, blocks_until, attempt_start: now, ..Self::new(hops, operation, now + hold) }
    }

    /// Decides what to do after an attempt. A forwarded request is not retried unless it has a hold time.
    pub(crate) fn after<T>(&mut self, attempt: Attempt<T>, now: Instant, rng: &mut Rng) -> Decision<T> {
        // An attempt to reach an unreachable server may take as long, but has not blocked.
        let has_blocked = now.since(self.attempt_start) >= BLOCKED_MIN
            && !matches!(attempt, Attempt::Unserved(Unserved::Unreachable));
        if has_blocked && self.blocks_until.is_some_and(|until| self.attempt_start < until) {
            let attempt_start = self.attempt_start;
            *self =
                Self { attempt_start, ..Self::starting(self.hops, self.operation, self.hold, self.blocks_until, now) };
        }

        self.tries += 1;
        let reason = match attempt {
            Attempt::Done(response) => return Decision::Done(response),
            Attempt::Lost if self.operation == Operation::Write => return Decision::Unknown,
            Attempt::Lost => {
                self.lost |= self.operation == Operation::Repeatable;
                Unserved::Unreachable
            }
            Attempt::Unserved(reason) => reason,
        };

        let is_held = now < self.hold_until && (self.hops == 0 || !self.hold.is_zero());
        // The hold time must not end with the first server, which may be the only one without a leader or a response.
        let needs_second_server =
            self.hops == 0 && self.tries == 1 && (reason == Unserved::NoLeader || self.lost) && !self.hold.is_zero();
        if !is_held && !needs_second_server {
            return if self.lost { Decision::Unknown } else { Decision::GiveUp(reason) };
        }
        Decision::Retry(self.backoff.delay(rng))
    }

    /// Notes the start of an attempt. A new leader resets the backoff, since it is usually ready in a moment.
    const fn begin_attempt(&mut self, now: Instant, has_new_leader: bool) {
        self.attempt_start = now;
        if has_new_leader {
            self.backoff = RETRY;
        }
    }
}

/// The response to a request that no server served within the hold time.
pub fn unserved_response(reason: Unserved) -> Reply {
    match reason {
        Unserved::Busy => Reply::text(429, reason.to_string()),
        Unserved::NoLeader | Unserved::Unreachable => Reply::text(500, Unserved::NoLeader.to_string()),
        Unserved::NotCaughtUp => Reply::text(500, reason.to_string()),
    }
}

/// As [`unserved_response`], with what this agent knows about the cause.
pub fn refusal<H: Host>(host: &H, reason: Unserved) -> Reply {
    match reason {
        Unserved::Busy => {
            let seconds = host.state().retry_after(host.now()).map_or(1, |delay| delay.as_secs().max(1));
            unserved_response(reason).with("retry-after", seconds.to_string())
        }
        Unserved::Unreachable if !host.facts().config.server => {
            let mut servers = Vec::from_iter(servers::addresses(host).iter().map(ToString::to_string));
            servers.sort_unstable();
            let cause = if servers.is_empty() {
                "this agent knows no live one; check the servers and retry_join".to_owned()
            } else {
                format!("no response from {}; check the servers and the network", servers.join(", "))
            };
            Reply::text(500, format!("Cannot connect to a server: {cause}"))
        }
        _ => unserved_response(reason),
    }
}

/// The response to a write whose result was lost.
pub(crate) fn outcome_unknown() -> Reply {
    outcome::unknown("the leader was lost before it answered")
}

/// Repeats an attempt until it succeeds or is given up; `Ok(None)`: the outcome is unknown.
pub async fn with_retries<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    retry(host, hops, operation, Urgency::Caller, None, |_| false, attempt).await
}

/// As [`with_retries`]. Until `blocks_until`, the hold time restarts after each attempt that has blocked at a server. A
/// forwarded request is not retried after a failure for which `is_final` returns `true`.
pub(crate) async fn retry<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    urgency: Urgency,
    blocks_until: Option<Instant>,
    is_final: impl Fn(Unserved) -> bool,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    let stretched = |delay| match urgency {
        Urgency::Caller => delay,
        Urgency::Background => servers::timing(host).stretched(delay),
    };
    let mut retry =
        RetryState::starting(hops, operation, host.facts().config.rpc_hold_timeout, blocks_until, host.now());
    loop {
        // Read before the attempt, so that a change of leadership during it ends the backoff after it.
        let leadership = host.leadership();
        let failure: Attempt<Infallible> = match attempt().await {
            Attempt::Done(response) => return Ok(Some(response)),
            Attempt::Unserved(reason) if hops > 0 && (is_final(reason) || is_own_problem(host, reason)) => {
                return Err(reason);
            }
            Attempt::Unserved(reason) => Attempt::Unserved(reason),
            Attempt::Lost => Attempt::Lost,
        };
        let is_busy = matches!(failure, Attempt::Unserved(Unserved::Busy));
        let delay = match retry.after(failure, host.now(), &mut host.rng()) {
            Decision::Unknown => return Ok(None),
            Decision::GiveUp(reason) => return Err(reason),
            Decision::Retry(delay) if is_busy => stretched(delay.max(overload_delay(host))),
            Decision::Retry(delay) if host.facts().config.server => delay.min(SERVER_RETRY_MAX),
            // Subtract the time that a server has held the attempt, or a failover would take longer.
            Decision::Retry(delay) => stretched(delay).saturating_sub(host.now().since(retry.attempt_start)),
        };
        host.pause(delay.min(retry.hold_until.since(host.now())), leadership).await;
        if hops > 0 && host.now() > retry.hold_until + SERVER_HOLD {
            // This process was paused, and the origin may have sent newer writes elsewhere since.
            return Err(Unserved::NoLeader);
        }
        retry.begin_attempt(host.now(), host.leadership() != leadership);
    }
}

/// Whether other servers can probably serve what this one cannot.
fn is_own_problem<H: Host>(host: &H, reason: Unserved) -> bool {
    reason == Unserved::NotCaughtUp && host.view().leader.is_some()
}

/// The delay before background work is retried: `delay` or a server's longer retry-after, scaled by the cluster's size.
pub fn retry_delay<H: Host>(host: &H, delay: Duration) -> Duration {
    servers::timing(host).stretched(delay.max(overload_delay(host)))
}

/// The retry-after delay of an overloaded server, with jitter; zero if none applies.
fn overload_delay<H: Host>(host: &H) -> Duration {
    let retry_after = servers::table(host).retry_after(host.now());
    retry_after.map_or(Duration::ZERO, |delay| delay / 2 + host.rng().span(delay))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forward::ensure_leader;
    use lictor_core::view::View;

    fn after(retry: &mut RetryState, now: u64, attempt: Attempt<()>) -> String {
        match retry.after(attempt, Instant(now), &mut Rng::new(1)) {
            Decision::Done(()) => "done".to_owned(),
            Decision::Unknown => "unknown".to_owned(),
            Decision::GiveUp(reason) => format!("{reason:?}"),
            Decision::Retry(_) => "retry".to_owned(),
        }
    }

    #[track_caller]
    fn check(hops: u8, operation: Operation, now: u64, attempt: Attempt<()>, expected: &str) {
        assert_eq!(after(&mut RetryState::new(hops, operation, Instant(7)), now, attempt), expected);
    }

    #[test]
    fn a_write_is_repeated_only_while_it_surely_was_not_proposed() {
        check(0, Operation::Write, 0, Attempt::Unserved(Unserved::NoLeader), "retry");
        check(0, Operation::Write, 0, Attempt::Lost, "unknown");
        check(1, Operation::Write, 0, Attempt::Lost, "unknown");
        check(0, Operation::Read, 0, Attempt::Lost, "retry");
    }

    #[test]
    fn a_step_that_was_lost_once_is_unknown_when_it_is_given_up() {
        let mut retry = RetryState::new(0, Operation::Repeatable, Instant(7));
        assert_eq!(after(&mut retry, 0, Attempt::Lost), "retry");
        assert_eq!(after(&mut retry, 1, Attempt::Unserved(Unserved::NoLeader)), "retry");
        assert_eq!(after(&mut retry, 7, Attempt::Unserved(Unserved::NoLeader)), "unknown");
        let mut retry = RetryState::new(0, Operation::Repeatable, Instant(7));
        assert_eq!(after(&mut retry, 7, Attempt::Unserved(Unserved::NoLeader)), "NoLeader", "it never went out");
    }

    #[test]
    fn a_deposed_leader_shows_nothing_before_its_successor_does() {
        assert_eq!(ensure_leader(&View { leading: true, ..View::default() }), Ok(()));
        assert_eq!(ensure_leader(&View { caught_up: true, ..View::default() }), Err(Unserved::NoLeader));
    }

    #[test]
    fn only_the_origin_holds_and_not_for_ever() {
        check(1, Operation::Read, 0, Attempt::Unserved(Unserved::NoLeader), "NoLeader");
        check(0, Operation::Read, 7, Attempt::Lost, "Unreachable");
        check(0, Operation::Write, 7, Attempt::Unserved(Unserved::Busy), "Busy");
    }
}
