//! The certificates and private keys of the services that this agent's clients have requested.

use super::signal::{Listener, Signal};
use crate::http::wire::Leaf;
use lictor_base::time::Instant;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The host names of an ingress gateway; `None` without TLS.
pub(crate) type Hosts = Option<BTreeSet<String>>;

/// Maximum number of services whose certificates one agent caches.
const LEAVES_MAX: usize = 1024;
/// The index of the roots, and when this agent learned it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RootsVersion {
    pub(crate) index: u64,
    pub(crate) seen: Instant,
}

/// A certificate with its key.
#[derive(Debug)]
pub(crate) struct CachedLeaf {
    pub(crate) leaf: Leaf,
    /// As read before it was signed.
    pub(crate) roots: RootsVersion,
    /// Those of an ingress gateway, also as read before it was signed.
    pub(crate) hosts: Option<Hosts>,
    pub(crate) issued: Instant,
    pub(crate) renew_at: Instant,
    pub(crate) expires: Instant,
    /// How long it stays after a write to the CA.
    pub(crate) delay: Duration,
}

impl CachedLeaf {
    /// When it must be replaced. The watch may lag behind the read that preceded the signature.
    pub(crate) fn due(&self, watched: RootsVersion) -> Instant {
        let is_outdated = watched.index != self.roots.index && watched.seen > self.roots.seen;
        if is_outdated { self.renew_at.min(watched.seen + self.delay) } else { self.renew_at }
    }
}

#[derive(Debug, Default)]
pub(crate) struct LeafCache {
    cached: Mutex<HashMap<String, Arc<CachedLeaf>>>,
    roots: Mutex<(RootsVersion, Signal)>,
}

impl LeafCache {
    /// The last known roots, and a listener for the next ones. Their index is 0 until a certificate is requested.
    pub(crate) fn roots(&self) -> (RootsVersion, Listener) {
        let (version, signal) = &mut *self.roots.lock().unwrap_or_else(PoisonError::into_inner);
        (*version, signal.listener())
    }

    pub(crate) fn set_roots(&self, version: RootsVersion) {
        let mut roots = self.roots.lock().unwrap_or_else(PoisonError::into_inner);
        if roots.0.index != version.index && roots.0.seen <= version.seen {
            *roots = (version, Signal::default());
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<CachedLeaf>>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cached certificate, if it need not be replaced yet.
    pub(crate) fn current(&self, service: &str, roots: RootsVersion, now: Instant) -> Option<Arc<CachedLeaf>> {
        self.lock().get(service).filter(|cached| now < cached.due(roots)).cloned()
    }

    /// The cached certificate, if it has not expired.
    pub(crate) fn valid(&self, service: &str, now: Instant) -> Option<Arc<CachedLeaf>> {
        self.lock().get(service).filter(|cached| now < cached.expires).cloned()
    }

    /// Caches a new certificate, with an index above that of the one it replaces. Of two that were requested at the
    /// same time, the first stays.
    pub(crate) fn insert(&self, mut new: CachedLeaf) -> Arc<CachedLeaf> {
        let mut leaves = self.lock();
        let name = new.leaf.service.clone();
        if let Some(old) = leaves.get(&name) {
            if old.roots.index == new.roots.index && old.hosts == new.hosts && new.roots.seen < old.issued {
                return Arc::clone(old);
            }
            let index = new.leaf.modify_index.max(old.leaf.modify_index + 1);
            (new.leaf.create_index, new.leaf.modify_index) = (index, index);
        } else if leaves.len() >= LEAVES_MAX {
            let oldest = leaves.iter().min_by_key(|(_, cached)| cached.issued).map(|(name, _)| name.clone());
            oldest.map(|name| leaves.remove(&name));
        }
        let cached = Arc::new(new);
        leaves.insert(name, Arc::clone(&cached));
        cached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roots(index: u64, seen: u64) -> RootsVersion {
        RootsVersion { index, seen: Instant(seen) }
    }

    /// Requested at `asked`, and signed two ticks later.
    fn cached(service: &str, index: u64, asked: u64) -> CachedLeaf {
        let leaf = Leaf { service: service.to_owned(), create_index: 5, modify_index: 5, ..Leaf::default() };
        let [issued, renew_at, expires] = [2, 100, 150].map(|later| Instant(asked + later));
        CachedLeaf {
            leaf,
            roots: roots(index, asked),
            hosts: None,
            issued,
            renew_at,
            expires,
            delay: Duration::from_nanos(7),
        }
    }

    #[test]
    fn a_certificate_is_replaced_when_it_is_due_or_the_root_is_another() {
        let leaves = LeafCache::default();
        let shown = |cached: &CachedLeaf| (cached.roots.seen.0, cached.leaf.modify_index);
        assert!(leaves.current("web", roots(3, 0), Instant(0)).is_none());
        assert_eq!(shown(&leaves.insert(cached("web", 3, 0))), (0, 5));
        assert_eq!(shown(&leaves.insert(cached("web", 3, 1))), (0, 5), "asked for at the same time");
        assert!(leaves.current("web", roots(3, 0), Instant(99)).is_some());
        assert!(leaves.current("web", roots(3, 0), Instant(100)).is_none(), "due");
        assert_eq!(shown(&leaves.insert(cached("web", 3, 100))), (100, 6), "waiters see a higher index");
        assert_eq!(shown(&leaves.insert(cached("web", 4, 101))), (101, 7), "another root");
    }

    #[test]
    fn a_write_to_the_ca_makes_a_certificate_due_after_its_delay() {
        let due = |index, seen| cached("web", 3, 10).due(roots(index, seen)).0;
        assert_eq!((due(4, 20), due(2, 20)), (27, 27), "a restore lowers the index");
        assert_eq!((due(3, 20), due(4, 109)), (110, 110));
        assert_eq!(due(2, 5), 110, "the watch lags");
    }

    #[test]
    fn only_so_many_are_cached() {
        let leaves = LeafCache::default();
        for issued in 0..=LEAVES_MAX as u64 {
            leaves.insert(cached(&issued.to_string(), 1, issued));
        }
        assert_eq!(leaves.lock().len(), LEAVES_MAX);
        assert!(leaves.current("0", roots(1, 0), Instant(1)).is_none(), "the oldest is gone");
    }
}
