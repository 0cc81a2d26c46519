//! TLS sessions of HTTPS checks. A resumed handshake shows no certificate, so it relies on a recent full one.

use lictor_base::time::Instant;
use lictor_local::checks::TlsOptions;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long after the start of its first handshake a session is used, and so can hide a replaced certificate.
const LIFETIME: Duration = Duration::from_secs(45);
const SESSIONS_MAX: usize = 1024;

/// The checks of one target share their sessions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    pub(super) host: String,
    pub(super) options: TlsOptions,
}

/// It serves one handshake at a time, since a ticket is used only once.
#[derive(Debug)]
pub(super) struct Session {
    /// Holds the tickets.
    pub(super) config: Arc<ClientConfig>,
    until: Instant,
}

impl Session {
    pub(super) fn new(mut config: ClientConfig, now: Instant) -> Self {
        config.resumption = Resumption::in_memory_sessions(1);
        Self { config: Arc::new(config), until: now + LIFETIME }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// In the order of their last use: the ticket from the latest may not have arrived yet.
    idle: HashMap<Target, VecDeque<Session>>,
    count: usize,
    next_expiry: Instant,
}

impl Sessions {
    pub(super) fn take(&mut self, target: &Target, now: Instant) -> Option<Session> {
        let session = self.idle.get_mut(target)?.pop_front()?;
        self.count -= 1;
        (now < session.until).then_some(session)
    }

    pub(super) fn put(&mut self, target: Target, session: Session, now: Instant) {
        if now >= self.next_expiry {
            self.idle.values_mut().for_each(|sessions| sessions.retain(|session| now < session.until));
            self.idle.retain(|_, sessions| !sessions.is_empty());
            (self.count, self.next_expiry) = (self.idle.values().map(VecDeque::len).sum(), now + LIFETIME);
        }
        if self.count < SESSIONS_MAX {
            self.count += 1;
            self.idle.entry(target).or_default().push_back(session);
        }
    }

    pub(super) fn clear(&mut self, target: &Target) {
        self.count -= self.idle.remove(target).map_or(0, |sessions| sessions.len());
    }
}

/// Whether no certificate of this chain expires while its sessions would be used.
pub(super) fn outlasts_sessions(chain: &[CertificateDer<'_>], unix_ms: u64) -> bool {
    let until = unix_ms / 1000 + LIFETIME.as_secs();
    chain.iter().all(|certificate| lictor_pki::validity(certificate).is_some_and(|(_, end)| end > until))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_pki::{ServerTrust, client};

    #[test]
    fn sessions_end_within_a_minute_and_then_make_room() {
        let mut sessions = Sessions::default();
        let session = |now| Session::new(client::config(ServerTrust::Anyone, None, &[]), now);
        let address = ([127, 0, 0, 1], 443).into();
        let target = |number: usize| Target { address, host: number.to_string(), options: TlsOptions::default() };
        let (start, later) = (Instant::BOOT, Instant::BOOT + Duration::from_secs(60));
        (0..=SESSIONS_MAX).for_each(|number| sessions.put(target(number / 2), session(start), start));
        let takes = [(0, start), (0, start), (0, start), (1, later), (SESSIONS_MAX / 2, start)];
        let found = takes.map(|(number, now)| sessions.take(&target(number), now).is_some());
        assert_eq!(found, [true, true, false, false, false]);
        sessions.put(target(0), session(later), later);
        assert_eq!((sessions.count, sessions.idle.len()), (1, 1));
    }

    #[test]
    fn a_certificate_is_shown_each_time_near_its_end() {
        let chain = [rcgen::generate_simple_self_signed([]).unwrap().cert.der().clone()];
        let (_, end) = lictor_pki::validity(&chain[0]).unwrap();
        assert_eq!([60, 30, 0].map(|left| outlasts_sessions(&chain, (end - left) * 1000)), [true, false, false]);
    }
}
