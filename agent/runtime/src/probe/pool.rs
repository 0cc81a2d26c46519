//! Pools of the TLS sessions and open connections that checks reuse. Reuse does not verify the server's certificate
//! again, so it is allowed only shortly after a full handshake.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_local::checks::TlsOptions;
use rustls::pki_types::CertificateDer;
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How long an item is reused after its full handshake. A replaced certificate goes unnoticed for at most this long.
pub(super) const LIFETIME: Duration = Duration::from_secs(45);
pub(super) const CAPACITY_MAX: usize = 1024;

/// The key of a pool. Checks with the same target share their sessions and connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    pub(super) host: String,
    pub(super) tls: Option<TlsOptions>,
}

/// Items with the end of their lifetime. Each serves one check at a time.
#[derive(Debug)]
pub(super) struct Pool<T> {
    capacity: usize,
    idle: Mutex<Idle<T>>,
}

#[derive(Debug)]
struct Idle<T> {
    /// Least recently used first, since the ticket of the latest TLS session may not have arrived yet.
    items: HashMap<Target, VecDeque<(T, Instant)>>,
    count: usize,
}

impl<T> Pool<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, idle: Mutex::new(Idle { items: HashMap::new(), count: 0 }) }
    }

    fn idle(&self) -> MutexGuard<'_, Idle<T>> {
        lock(&self.idle)
    }

    pub(super) fn take(&self, target: &Target, now: Instant) -> Option<(T, Instant)> {
        let mut idle = self.idle();
        let (item, until) = idle.items.get_mut(target)?.pop_front()?;
        idle.count -= 1;
        (now < until).then_some((item, until))
    }

    pub(super) fn put(&self, target: Target, item: T, until: Instant) {
        let mut idle = self.idle();
        if idle.count < self.capacity {
            idle.count += 1;
            idle.items.entry(target).or_default().push_back((item, until));
        }
    }

    pub(super) fn clear(&self, target: &Target) {
        let mut idle = self.idle();
        idle.count -= idle.items.remove(target).map_or(0, |items| items.len());
    }

    pub(super) fn expire(&self, now: Instant) {
        let mut idle = self.idle();
        for items in idle.items.values_mut() {
            items.retain(|(_, until)| now < *until);
        }
        idle.items.retain(|_, items| !items.is_empty());
        idle.count = idle.items.values().map(VecDeque::len).sum();
    }
}

/// Removes all pooled items of `target` on drop, unless that field was set to `None`.
pub(super) struct ClearGuard<'a, T> {
    pub(super) pool: &'a Pool<T>,
    pub(super) target: Option<&'a Target>,
}

impl<T> Drop for ClearGuard<'_, T> {
    fn drop(&mut self) {
        if let Some(target) = self.target {
            self.pool.clear(target);
        }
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

    #[test]
    fn items_end_within_a_minute_and_then_make_room() {
        let pool = Pool::new(6);
        let address = ([127, 0, 0, 1], 443).into();
        let target = |number: usize| Target { address, host: number.to_string(), tls: None };
        let start = Instant::BOOT;
        let later = Instant::BOOT + Duration::from_secs(60);
        (0..=6).for_each(|number| pool.put(target(number / 2), (), start + LIFETIME));
        let takes = [(0, start), (0, start), (0, start), (1, later), (3, start)];
        let found = takes.map(|(number, now)| pool.take(&target(number), now).is_some());
        assert_eq!(found, [true, true, false, false, false]);
        pool.put(target(0), (), later + LIFETIME);
        pool.expire(later);
        let idle = pool.idle();
        assert_eq!((idle.count, idle.items.len()), (1, 1));
    }

    #[test]
    fn a_certificate_is_shown_each_time_near_its_end() {
        let chain = [rcgen::generate_simple_self_signed([]).unwrap().cert.der().clone()];
        let (_, end) = lictor_pki::validity(&chain[0]).unwrap();
        assert_eq!([60, 30, 0].map(|left| outlasts_sessions(&chain, (end - left) * 1000)), [true, false, false]);
    }
}
