//! Limits the connections that the background work of a client agent opens while it has no subscription.
//!
//! Every attempt counts, whatever its result. An overloaded server may complete handshakes and serve nothing, so only a
//! subscription shows that the agents together are within what the servers can do.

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
    pub(super) fn try_begin(&mut self, server: SocketAddr, timing: Timing, rng: &mut Rng, now: Instant) -> bool {
        if self.pending == Some(server) {
            return true;
        }
        if now.since(self.last_attempt) < self.delay {
            return false;
        }
        self.attempts = self.attempts.saturating_add(1);
        self.last_attempt = now;
        self.delay = rng.span(timing.dial_spread(self.attempts));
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
