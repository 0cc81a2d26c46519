//! What an agent has observed of one server.

use lictor_api::rpc::transport::ConnectionKind;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::time::Duration;

/// How long a problem lasts if no response ends it.
pub(super) const PROBLEM_TTL: Duration = Duration::from_secs(30);
/// How long a server may leave all requests unanswered before it counts as silent. It is less than an election takes,
/// and far less than a connection needs to notice a machine that is gone.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(500);
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Why a server is tried after others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// It responds, but has no leader or an old state, or is overloaded.
    NotServing,
    /// It does not respond on this connection.
    Silent(ConnectionKind),
    /// No connection could be opened.
    Down,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServerRecord {
    /// With the time at which it was last observed.
    pub(super) problem: Option<(Problem, Instant)>,
    /// The first request since the last response. Its caller may give up before it counts as lost.
    pub(super) unanswered: Option<(ConnectionKind, Instant)>,
    pub(super) last_response: Option<Instant>,
    /// When the server was last known to lead, or to be in contact with a leader.
    pub(super) confirmed: Option<Instant>,
    /// Separate from `problem`, since open connections may work while new ones fail.
    pub(super) dial_failure: Option<DialFailure>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DialFailure {
    pub(super) at: Instant,
    /// The time from then until the next attempt.
    pub(super) delay: Duration,
    backoff: Backoff,
}

impl ServerRecord {
    /// The current problem, for a request that may need a new connection.
    pub(super) fn problem(&self, needs_dial: bool, now: Instant) -> Option<(Problem, Instant)> {
        let is_current = |since| now.since(since) < PROBLEM_TTL;
        if let Some(failure) = self.dial_failure
            && needs_dial
            && is_current(failure.at)
        {
            return Some((Problem::Down, failure.at));
        }
        if let Some((kind, sent)) = self.unanswered
            && now.since(sent) > SILENCE_MAX
            && is_current(sent)
        {
            return Some((Problem::Silent(kind), sent));
        }
        self.problem.filter(|(_, since)| is_current(*since))
    }

    pub(super) fn is_down(&self, now: Instant) -> bool {
        matches!(self.problem(true, now), Some((Problem::Down, _)))
    }

    pub(super) fn set_problem(&mut self, problem: Option<Problem>, now: Instant) {
        self.problem = problem.map(|problem| (problem, now));
        self.unanswered = None;
    }

    /// Returns `false` if the failure is known already: all requests that have waited for one connection report it.
    pub(super) fn fail_dial(&mut self, now: Instant, rng: &mut Rng) -> bool {
        if self.dial_failure.is_some_and(|failure| now < failure.at + failure.delay) {
            return false;
        }
        let mut backoff = self.dial_failure.map_or(RECONNECT, |failure| failure.backoff);
        self.dial_failure = Some(DialFailure { at: now, delay: backoff.delay(rng), backoff });
        true
    }
}
