//! The certificates and private keys of the services that this agent's clients have requested.

use lictor_api::http::wire::Leaf;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind};
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The host names that the certificate of an ingress gateway must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hosts {
    /// The service is not a gateway, or its config entry has not been read.
    Unknown,
    WithoutTls,
    Names(BTreeSet<String>),
}

/// Maximum number of services whose certificates one agent caches.
const LEAVES_MAX: usize = 1024;
/// The delays between renewals that bring no valid certificate, as with a wrong clock.
pub(crate) const RENEWAL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(4), RENEWAL_DELAY_MAX);
const RENEWAL_DELAY_MAX: Duration = Duration::from_secs(300);
const SKEW_MAX_MS: u64 = 1_800_000;
/// How long after its last request a certificate counts as in use.
const IN_USE: Duration = Duration::from_secs(120);
/// The index of the CA roots, and when this agent learned it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RootsVersion {
    pub(crate) index: u64,
    pub(crate) seen: Instant,
}

/// A certificate with its key.
#[derive(Debug)]
pub(crate) struct CachedLeaf {
    pub(crate) leaf: Leaf,
    /// The version of the roots that was read before the certificate was signed.
    pub(crate) roots: RootsVersion,
    /// The host names of an ingress gateway, as they were read before the certificate was signed.
    pub(crate) hosts: Hosts,
    pub(crate) issued: Instant,
    pub(crate) renew_at: Instant,
    pub(crate) expires: Instant,
    /// The certificate's validity period, in ms since 1970.
    pub(crate) dates: Range<u64>,
    /// How long the certificate is still served after the CA has changed, which spreads the renewals.
    pub(crate) delay: Duration,
}

impl CachedLeaf {
    /// Whether the certificate is valid at this date, and not yet due for renewal. The date is checked as well as the
    /// boot clock, which stops while a machine is paused.
    fn is_fresh_at(&self, unix_ms: u64) -> bool {
        let Range { start, end } = self.dates;
        (start..end - end.saturating_sub(start) / 4).contains(&unix_ms)
    }

    /// When the certificate must be replaced. `watched` may be older than the roots read before it was signed.
    pub(crate) fn due(&self, watched: RootsVersion) -> Instant {
        let is_outdated = watched.index != self.roots.index && watched.seen > self.roots.seen;
        if is_outdated { self.renew_at.min(watched.seen + self.delay) } else { self.renew_at }
    }
}

#[derive(Debug)]
struct Entry {
    cached: Arc<CachedLeaf>,
    used: Instant,
    /// When the next renewal may follow, and its backoff. Set if the last one's dates did not fit this machine's clock.
    retry: Option<(Instant, Backoff)>,
    /// Why the last renewal has not produced a valid certificate.
    problem: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct LeafCache {
    cached: Mutex<HashMap<String, Entry>>,
    roots: Mutex<RootsVersion>,
    roots_change: Notify,
}

impl LeafCache {
    /// The last known roots, and a listener for the next ones. Their index is 0 until a certificate is requested.
    pub(crate) fn roots(&self) -> (RootsVersion, Notified<'_>) {
        let change = self.roots_change.notified();
        (*lock(&self.roots), change)
    }

    pub(crate) fn set_roots(&self, version: RootsVersion) {
        let mut roots = lock(&self.roots);
        if roots.index != version.index && roots.seen <= version.seen {
            *roots = version;
            self.roots_change.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        lock(&self.cached)
    }

    /// The cached certificate, if it need not be replaced yet.
    pub(crate) fn current(
        &self,
        service: &str,
        roots: RootsVersion,
        now: Instant,
        unix_ms: u64,
    ) -> Option<Arc<CachedLeaf>> {
        let mut leaves = self.lock();
        let Entry { cached, used, retry, problem } = leaves.get_mut(service)?;
        *used = now;
        let waits = retry.is_some_and(|(at, _)| now < at);
        if !waits && now < cached.due(roots) && cached.is_fresh_at(unix_ms) {
            *retry = None;
            *problem = None;
        }
        (now < cached.due(roots) && (waits || cached.is_fresh_at(unix_ms))).then(|| Arc::clone(cached))
    }

    /// Notes why a renewal has failed. Returns the cached certificate if it is still valid, or if the date is in doubt.
    pub(crate) fn failed(&self, service: &str, problem: String, now: Instant, unix_ms: u64) -> Option<Arc<CachedLeaf>> {
        let mut leaves = self.lock();
        let entry = leaves.get_mut(service)?;
        entry.problem = Some(problem);
        let is_valid = now < entry.cached.expires && (entry.retry.is_some() || entry.cached.dates.contains(&unix_ms));
        is_valid.then(|| Arc::clone(&entry.cached))
    }

    /// Caches a new certificate, with an index above that of the one it replaces. Of two that were requested at the
    /// same time, the first stays. So does one that is valid sooner than the new one.
    pub(crate) fn insert(&self, mut new: CachedLeaf, unix_ms: u64, rng: &mut Rng) -> Arc<CachedLeaf> {
        let mut leaves = self.lock();
        let name = new.leaf.service.clone();
        let now = new.issued;
        let mut backoff = leaves.get(&name).and_then(|old| old.retry).map_or(RENEWAL_BACKOFF, |(_, backoff)| backoff);
        let retry = (!new.is_fresh_at(unix_ms)).then(|| (now + backoff.delay(rng), backoff));

        if let Some(Entry { cached: old, .. }) = leaves.get(&name) {
            let is_alike = old.roots.index == new.roots.index && old.hosts == new.hosts;
            if is_alike && new.roots.seen < old.issued {
                return Arc::clone(old);
            }

            let index = new.leaf.modify_index.max(old.leaf.modify_index + 1);
            new.leaf.create_index = index;
            new.leaf.modify_index = index;

            let is_sooner = unix_ms < old.dates.end && old.dates.start <= new.dates.start;
            let is_better = (is_sooner || old.dates.contains(&unix_ms))
                && !new.dates.contains(&unix_ms)
                && now + RENEWAL_DELAY_MAX < old.expires;
            // After a change of the CA the old root may be untrusted, so keep its certificate only for a large skew.
            let is_far_off = !new.dates.contains(&unix_ms.saturating_add(SKEW_MAX_MS));
            let keeps_old = is_better && (is_alike || is_far_off);
            if keeps_old && let Some((renew_at, _)) = retry {
                new = CachedLeaf {
                    leaf: old.leaf.clone(),
                    dates: old.dates.clone(),
                    expires: old.expires,
                    renew_at,
                    ..new
                };
            }
        } else if leaves.len() >= LEAVES_MAX {
            let oldest = leaves.iter().min_by_key(|(_, entry)| entry.used).map(|(name, _)| name.clone());
            if let Some(name) = oldest {
                leaves.remove(&name);
            }
        }

        let cached = Arc::new(new);
        let problem = retry.map(|_| "the leader signs with another date".to_owned());
        leaves.insert(name, Entry { cached: Arc::clone(&cached), used: now, retry, problem });
        cached
    }

    /// Names one certificate in use that is not valid and could not be replaced.
    pub(crate) fn condition(&self, now: Instant, unix_ms: u64) -> Option<Condition> {
        let leaves = self.lock();
        let invalid =
            leaves.iter().filter(|(_, entry)| now.since(entry.used) < IN_USE && !entry.cached.dates.contains(&unix_ms));
        let (service, problem) =
            invalid.filter_map(|(service, entry)| Some((service, entry.problem.as_ref()?))).min()?;
        let detail = format!(
            "the certificate of {service:?} is not valid at this machine's date, and its renewal failed: {problem}"
        );
        Some(Condition::new(ConditionKind::ServiceCertificate, detail))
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
            hosts: Hosts::Unknown,
            issued,
            renew_at,
            expires,
            dates: 0..100,
            delay: Duration::from_nanos(7),
        }
    }

    #[test]
    fn a_certificate_is_replaced_when_it_is_due_or_the_root_is_another() {
        let leaves = LeafCache::default();
        let shown = |cached: &CachedLeaf| (cached.roots.seen.0, cached.leaf.modify_index);
        assert!(leaves.current("web", roots(3, 0), Instant(0), 0).is_none());
        assert_eq!(shown(&leaves.insert(cached("web", 3, 0), 0, &mut Rng::new(1))), (0, 5));
        assert_eq!(
            shown(&leaves.insert(cached("web", 3, 1), 0, &mut Rng::new(1))),
            (0, 5),
            "asked for at the same time"
        );
        assert!(leaves.current("web", roots(3, 0), Instant(99), 0).is_some());
        assert!(leaves.current("web", roots(3, 0), Instant(100), 0).is_none(), "due");
        assert_eq!(
            shown(&leaves.insert(cached("web", 3, 100), 0, &mut Rng::new(1))),
            (100, 6),
            "waiters see a higher index"
        );
        assert_eq!(shown(&leaves.insert(cached("web", 4, 101), 0, &mut Rng::new(1))), (101, 7), "another root");
    }

    #[test]
    fn a_write_to_the_ca_makes_a_certificate_due_after_its_delay() {
        let due = |index, seen| cached("web", 3, 10).due(roots(index, seen)).0;
        assert_eq!((due(4, 20), due(2, 20)), (27, 27), "a restore lowers the index");
        assert_eq!((due(3, 20), due(4, 109)), (110, 110));
        assert_eq!(due(2, 5), 110, "the watch lags");
    }

    #[test]
    fn dates_count_too_and_a_wrong_clock_causes_few_renewals() {
        let leaves = LeafCache::default();
        let rng = &mut Rng::new(1);
        let lasting = |now: Instant, dates| CachedLeaf {
            renew_at: Instant(u64::MAX),
            expires: Instant(u64::MAX),
            dates,
            ..cached("web", 3, now.0)
        };
        let mut now = Instant(0);
        let mut renewals = 0;
        leaves.insert(lasting(now, 0..100), 0, rng);
        assert!(leaves.failed("web", "no leader".to_owned(), now, 100).is_none(), "expired during a pause");
        assert!(leaves.condition(now, 100).expect("reported").detail.ends_with("no leader"));
        for _ in 0..3600 {
            now = now + Duration::from_secs(1);
            if leaves.current("web", roots(3, 0), now, 100).is_none() {
                renewals += 1;
                leaves.insert(lasting(now, 0..100), 100, rng);
            }
        }
        assert!((12..32).contains(&renewals), "{renewals}");
        assert!(leaves.condition(now, 100).is_some() && leaves.condition(now, 50).is_none());
        assert_eq!(leaves.insert(lasting(now + IN_USE, 200..300), 80, rng).dates, 0..100, "the leader is ahead");
    }

    #[test]
    fn only_so_many_are_cached() {
        let leaves = LeafCache::default();
        for issued in 0..=LEAVES_MAX as u64 {
            leaves.insert(cached(&issued.to_string(), 1, issued), 0, &mut Rng::new(1));
        }
        assert_eq!(leaves.lock().len(), LEAVES_MAX);
        assert!(leaves.current("0", roots(1, 0), Instant(1), 0).is_none(), "the oldest is gone");
    }
}
