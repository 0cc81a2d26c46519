//! Limits the connections that the background work of a client agent opens.

use super::timing::Timing;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Debug)]
pub(super) enum DialLimiter {
    /// With gossip: only failed dials cause a backoff, until any server responds. This gives the quickest recovery.
    Failures(DialBackoff),
    /// Without gossip, every attempt counts until there is a subscription: an overloaded server may complete handshakes
    /// and serve nothing, and the leader would then mark its agents as failed. With one backoff for all connections, the
    /// quicker retries of watchers would starve the subscription.
    Attempts { shared: DialBackoff, other: DialBackoff },
}

impl DialLimiter {
    pub(super) fn with_gossip() -> Self {
        Self::Failures(DialBackoff::default())
    }

    pub(super) fn without_gossip() -> Self {
        Self::Attempts { shared: DialBackoff::default(), other: DialBackoff::default() }
    }

    /// Whether background work may dial now. Where attempts are limited, this counts as one.
    pub(super) fn try_begin(
        &mut self,
        to: ConnectionKey,
        is_subscribed: bool,
        timing: Timing,
        rng: &mut Rng,
        now: Instant,
    ) -> bool {
        match self {
            Self::Failures(backoff) => backoff.is_due(now),
            Self::Attempts { shared, other } => {
                let backoff = if to.kind == ConnectionKind::Shared { shared } else { other };
                is_subscribed || backoff.try_begin(to.server, timing, rng, now)
            }
        }
    }

    /// Whether an attempt may have to wait for the one before it, even if that succeeds.
    pub(super) fn spaces_attempts(&self, is_subscribed: bool, timing: Timing) -> bool {
        matches!(self, Self::Attempts { .. }) && !is_subscribed && !timing.dial_spread(u32::MAX).is_zero()
    }

    /// Notes that a dial to `server` has ended, with any result.
    pub(super) fn finish(&mut self, server: SocketAddr, now: Instant) {
        if let Self::Attempts { shared, other } = self {
            shared.finish(server, now);
            other.finish(server, now);
        }
    }

    pub(super) fn note_failure(&mut self, timing: Timing, rng: &mut Rng, now: Instant) {
        // Ignore failures during the backoff, or the dials for clients would keep postponing background work.
        if let Self::Failures(backoff) = self
            && backoff.is_due(now)
        {
            backoff.count_attempt(timing, rng, now);
        }
    }

    pub(super) fn note_contact(&mut self) {
        if let Self::Failures(_) = self {
            self.reset();
        }
    }

    pub(super) fn reset(&mut self) {
        *self = match self {
            Self::Failures(_) => Self::with_gossip(),
            Self::Attempts { .. } => Self::without_gossip(),
        };
    }
}

#[derive(Debug, Default)]
pub(super) struct DialBackoff {
    attempts: u32,
    /// When the last dial ended, or began if it is in progress. Counting from the end gives slow servers fewer dials.
    last_attempt: Instant,
    delay: Duration,
    /// The server of the attempt in progress, whose handshake other requests may share.
    pending: Option<SocketAddr>,
}

impl DialBackoff {
    fn is_due(&self, now: Instant) -> bool {
        now.since(self.last_attempt) >= self.delay
    }

    fn count_attempt(&mut self, timing: Timing, rng: &mut Rng, now: Instant) {
        self.attempts = self.attempts.saturating_add(1);
        self.last_attempt = now;
        self.delay = rng.span(timing.dial_spread(self.attempts));
    }

    fn try_begin(&mut self, server: SocketAddr, timing: Timing, rng: &mut Rng, now: Instant) -> bool {
        if self.pending == Some(server) {
            return true;
        }
        if !self.is_due(now) {
            return false;
        }
        self.count_attempt(timing, rng, now);
        self.pending = Some(server);
        true
    }

    fn finish(&mut self, server: SocketAddr, now: Instant) {
        if self.pending == Some(server) {
            self.pending = None;
            self.last_attempt = now;
        }
    }
}
