//! Limits the connections that the background work of a client agent opens.
//!
//! With gossip, failed attempts count until any server responds, which gives the quickest recovery. Without gossip,
//! every attempt counts until there is a subscription: an overloaded server may complete handshakes and serve nothing,
//! and the leader would then mark its agents as failed.

use super::timing::Timing;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct DialLimiter {
    attempts: u32,
    /// The end of the last attempt, so that slow servers get fewer. Its start while it is in progress.
    last_attempt: Instant,
    delay: Duration,
    /// The server of the attempt in progress, whose handshake other requests may share.
    pending: Option<SocketAddr>,
}

impl DialLimiter {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now.since(self.last_attempt) >= self.delay
    }

    pub(super) fn count_attempt(&mut self, timing: Timing, rng: &mut Rng, now: Instant) {
        self.attempts = self.attempts.saturating_add(1);
        self.last_attempt = now;
        self.delay = rng.span(timing.dial_spread(self.attempts));
    }

    pub(super) fn try_begin(&mut self, server: SocketAddr, timing: Timing, rng: &mut Rng, now: Instant) -> bool {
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

    pub(super) fn finish(&mut self, server: SocketAddr, now: Instant) {
        if self.pending == Some(server) {
            self.pending = None;
            self.last_attempt = now;
        }
    }
}
