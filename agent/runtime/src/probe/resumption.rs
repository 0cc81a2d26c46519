//! TLS sessions of HTTPS checks. A resumed handshake shows no certificate, so it relies on a recent full one.

use lictor_base::time::Instant;
use lictor_local::checks::TlsOptions;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long after the start of a full handshake its sessions are used, and so can hide a replaced certificate.
const LIFETIME: Duration = Duration::from_secs(45);
const TARGETS_MAX: usize = 1024;

/// The checks of one target share their sessions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    pub(super) host: String,
    pub(super) options: TlsOptions,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// Each configuration holds the sessions of its target.
    targets: HashMap<Target, (Arc<ClientConfig>, Instant)>,
    next_expiry: Instant,
}

impl Sessions {
    pub(super) fn get(&self, target: &Target, now: Instant) -> Option<Arc<ClientConfig>> {
        self.targets.get(target).filter(|(_, until)| now < *until).map(|(config, _)| Arc::clone(config))
    }

    /// Call it after a full handshake, with the time of its start.
    pub(super) fn insert(&mut self, target: Target, config: Arc<ClientConfig>, started: Instant) {
        if started >= self.next_expiry {
            self.next_expiry = started + LIFETIME;
            self.targets.retain(|_, (_, until)| started < *until);
        }
        self.remove(&target);
        if self.targets.len() < TARGETS_MAX {
            self.targets.insert(target, (config, started + LIFETIME));
        }
    }

    pub(super) fn remove(&mut self, target: &Target) {
        self.targets.remove(target);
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
        let (mut sessions, config) = (Sessions::default(), Arc::new(client::config(ServerTrust::Anyone, None, &[])));
        let address = ([127, 0, 0, 1], 443).into();
        let target = |number: usize| Target { address, host: number.to_string(), options: TlsOptions::default() };
        let (start, later) = (Instant::BOOT, Instant::BOOT + Duration::from_secs(60));
        (0..=TARGETS_MAX).for_each(|number| sessions.insert(target(number), Arc::clone(&config), start));
        assert!(sessions.get(&target(0), start).is_some() && sessions.get(&target(TARGETS_MAX), start).is_none());
        assert!(sessions.get(&target(0), later).is_none());
        sessions.insert(target(TARGETS_MAX), config, later);
        assert_eq!(Vec::from_iter(sessions.targets.into_keys()), [target(TARGETS_MAX)]);
    }

    #[test]
    fn a_certificate_is_shown_each_time_near_its_end() {
        let chain = [rcgen::generate_simple_self_signed([]).unwrap().cert.der().clone()];
        let (_, end) = lictor_pki::validity(&chain[0]).unwrap();
        assert_eq!([60, 30, 0].map(|left| outlasts_sessions(&chain, (end - left) * 1000)), [true, false, false]);
    }
}
