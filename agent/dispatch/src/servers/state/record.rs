//! What an agent has observed of one server.

use lictor_api::rpc::transport::ConnectionKind;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::time::Duration;

/// How long a problem lasts if no response ends it.
pub(super) const PROBLEM_TTL: Duration = Duration::from_secs(30);
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Why a server is tried after others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The server responds, but has no leader or an old state, or is overloaded.
    NotServing,
    /// Nothing has arrived from the server since a request was sent.
    Silent,
    /// No connection could be opened.
    Down,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServerRecord {
    /// The server's problem, and when it was last observed.
    pub(super) problem: Option<(Problem, Instant)>,
    shared: Activity,
    bulk: Activity,
    blocking: Activity,
    /// When the server was last known to lead, or to be in contact with a leader.
    pub(super) confirmed: Option<Instant>,
    /// When a request that was too large for the shared connection last moved to the bulk connection.
    pub(super) last_move: Option<Instant>,
    /// The last failure to connect. It is separate from `problem`, since open connections may work while new ones fail.
    pub(super) dial_failure: Option<DialFailure>,
}

/// The traffic on one connection. A firewall may drop it while the others work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    pub(super) last_arrival: Option<Instant>,
    /// When the first request after `last_arrival` was sent. Its caller may give up before it counts as lost.
    unanswered: Option<Instant>,
    /// Since when all responses on this connection have named no leader.
    pub(super) leaderless_since: Option<Instant>,
}

impl Activity {
    pub(super) fn silent_since(self, limit: Duration, now: Instant) -> Option<Instant> {
        self.unanswered.filter(|sent| (limit..PROBLEM_TTL).contains(&now.since(*sent)))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DialFailure {
    pub(super) at: Instant,
    /// The delay from `at` until the next dial.
    pub(super) delay: Duration,
    backoff: Backoff,
}

impl ServerRecord {
    pub(super) const fn activity(&self, kind: ConnectionKind) -> Activity {
        match kind {
            ConnectionKind::Shared => self.shared,
            ConnectionKind::Bulk => self.bulk,
            _ => self.blocking,
        }
    }

    const fn activity_mut(&mut self, kind: ConnectionKind) -> &mut Activity {
        match kind {
            ConnectionKind::Shared => &mut self.shared,
            ConnectionKind::Bulk => &mut self.bulk,
            _ => &mut self.blocking,
        }
    }

    pub(super) fn note_request(&mut self, kind: ConnectionKind, now: Instant) {
        let activity = self.activity_mut(kind);
        activity.unanswered = activity.silent_since(Duration::ZERO, now).or(Some(now));
    }

    pub(super) fn note_arrival(&mut self, kind: ConnectionKind, now: Instant) {
        let activity = self.activity_mut(kind);
        activity.last_arrival = Some(now);
        activity.unanswered = None;
        self.problem.take_if(|(problem, _)| *problem == Problem::Silent);
    }

    pub(super) fn note_leader(&mut self, kind: ConnectionKind, has_leader: bool, now: Instant) {
        let since = &mut self.activity_mut(kind).leaderless_since;
        *since = if has_leader { None } else { since.or(Some(now)) };
    }

    /// The current problem for a request on this `open` connection, or on a new one.
    pub(super) fn problem(
        &self,
        open: Option<ConnectionKind>,
        silence_max: Duration,
        now: Instant,
    ) -> Option<(Problem, Instant)> {
        if open.is_none()
            && let Some(since) = self.down_since(now)
        {
            return Some((Problem::Down, since));
        }
        let last_arrival = self.shared.last_arrival.max(self.bulk.last_arrival).max(self.blocking.last_arrival);
        for kind in [ConnectionKind::Shared, ConnectionKind::Bulk] {
            if let Some(sent) = self.activity(kind).silent_since(silence_max, now)
                && (open == Some(kind) || last_arrival <= Some(sent))
            {
                return Some((Problem::Silent, sent));
            }
        }
        self.problem.filter(|(_, since)| now.since(*since) < PROBLEM_TTL)
    }

    pub(super) fn down_since(&self, now: Instant) -> Option<Instant> {
        self.dial_failure.map(|failure| failure.at).filter(|at| now.since(*at) < PROBLEM_TTL)
    }

    /// Records a failed dial. Returns `false` if it is known already: every request that waited for it reports it.
    pub(super) fn fail_dial(&mut self, now: Instant, rng: &mut Rng) -> bool {
        if self.dial_failure.is_some_and(|failure| now < failure.at + failure.delay) {
            return false;
        }
        let mut backoff = self.dial_failure.map_or(RECONNECT, |failure| failure.backoff);
        self.dial_failure = Some(DialFailure { at: now, delay: backoff.delay(rng), backoff });
        true
    }
}
