//! When a request is repeated, and when it is given up.

use crate::call::Reply;
use crate::host::{Attempt, Host, Operation};
use crate::hub::RELEASE_INTERVAL;
use crate::rpc::HOPS_MAX;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::Outcome;
use lictor_core::effect::Answer;
use lictor_core::unserved::Unserved;
use std::time::Duration;

/// An attempt that took this long is assumed to have blocked at a server, and restarts the hold time. It is shorter
/// than the interval at which the hub releases waiters, so that stale queries survive any time without a leader.
pub(crate) const BLOCKED_MIN: Duration = RELEASE_INTERVAL.saturating_sub(Duration::from_secs(1));
/// How long the first server holds a forwarded query that has waited, so that it outlasts an election. Client agents of
/// earlier releases do not retry such a query.
pub(crate) const ELECTION_HOLD: Duration = Duration::from_millis(1500);

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<T> {
    Done(T),
    /// The response was lost, and a retry could apply the write twice.
    Unknown,
    /// The hold time is over, or this is not the agent that the client called, which alone retries.
    GiveUp(Unserved),
    /// Retry after this backoff, or as soon as a leader is known.
    Retry(Duration),
}

/// The retry state of one request.
#[derive(Clone, Copy, Debug)]
pub struct RetryState {
    /// 0 at the origin, which is the agent that the client called.
    pub hops: u8,
    pub operation: Operation,
    /// The origin keeps trying until then.
    pub hold_until: Instant,
    pub tries: u32,
    /// A response was lost: the write may have been applied.
    lost: bool,
}

impl RetryState {
    pub const fn new(hops: u8, operation: Operation, hold_until: Instant) -> Self {
        Self { hops, operation, hold_until, tries: 0, lost: false }
    }

    /// Decides what to do after an attempt.
    pub fn after<T>(&mut self, attempt: Attempt<T>, now: Instant, rng: &mut Rng) -> Decision<T> {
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
        if self.hops > 0 || now >= self.hold_until {
            return if self.lost { Decision::Unknown } else { Decision::GiveUp(reason) };
        }
        // From 10 ms, doubling up to 160 ms, with jitter so that held requests do not retry all at once.
        let ceiling = Duration::from_millis(5 << self.tries.min(5));
        Decision::Retry(ceiling / 4 + rng.span(ceiling))
    }
}

/// The result of a proposal.
pub fn proposal_attempt(response: Answer) -> Attempt<Outcome> {
    match response {
        Answer::Applied(outcome) => Attempt::Done(outcome),
        other => not_applied(&other),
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

/// The response to a write whose result was lost.
pub fn outcome_unknown() -> Reply {
    Reply::text(
        500,
        "outcome unknown: the leader was lost before it answered; the write may or may not have happened, \
         read it back before trying again",
    )
}

/// Repeats an attempt until it succeeds or is given up; `Ok(None)`: the outcome is unknown.
pub async fn with_retries<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    with_blocking_retries(host, hops, operation, None, attempt).await
}

/// As [`with_retries`]. Until `blocks_until`, the hold time starts again after each attempt that has waited at a server.
pub(crate) async fn with_blocking_retries<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    blocks_until: Option<Instant>,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    let mut retry = RetryState::new(hops, operation, host.now() + host.hold());
    loop {
        // Read before the attempt, so that a change of leadership during it ends the backoff after it.
        let leadership = host.leadership();
        let begun = blocks_until.and_then(|until| {
            let now = host.now();
            (now < until).then_some(now)
        });
        let result = attempt().await;
        let now = host.now();
        if hops < HOPS_MAX && begun.is_some_and(|begun| now.since(begun) >= BLOCKED_MIN) {
            // With 0 hops, so that the first server retries too, as otherwise only the origin does.
            let hold = if hops == 0 { host.hold() } else { ELECTION_HOLD };
            retry = RetryState::new(0, operation, now + hold);
        }
        match retry.after(result, now, &mut host.rng()) {
            Decision::Done(response) => return Ok(Some(response)),
            Decision::Unknown => return Ok(None),
            Decision::GiveUp(reason) => return Err(reason),
            Decision::Retry(backoff) => host.pause(backoff, leadership).await,
        }
    }
}

pub(crate) const fn not_applied<T>(response: &Answer) -> Attempt<T> {
    match response {
        Answer::Unserved(reason) => Attempt::Unserved(*reason),
        _ => Attempt::Lost,
    }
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
