//! Limits a client cache's fetches: one at a time for each view (partial store), and few for names that do not exist.

use super::ClientCache;
use super::shared::SharedFetches;
use lictor_base::rate::LeakyBucket;
use lictor_base::time::Instant;
use lictor_catalog::Scope;
use std::collections::{HashMap, HashSet, VecDeque};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use tokio::sync::futures::OwnedNotified;

/// Time between two fetches of missing names, after a burst.
const MISS_INTERVAL: Duration = Duration::from_millis(10);
const MISS_BURST: u32 = 200;
const LOST_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fetch {
    View(Scope),
    Remote(super::remote::RemoteKey),
    ServiceNames,
}

#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pub(crate) running: SharedFetches<Fetch, ()>,
    /// The rate limiters, by whether a name is remote and its kind of scope, so that a flood delays no other kind.
    buckets: HashMap<(bool, Option<Discriminant<Scope>>), LeakyBucket>,
    /// The latest scopes whose fetch got no response. A scope that is requested again is unlikely to be a random name.
    lost: VecDeque<Scope>,
    /// When the list of all services was last requested, and their lowercase names (`None` if the request failed).
    pub(crate) service_names: Option<(Instant, Option<HashSet<String>>)>,
}

impl Fetches {
    /// Charges the rate limit for a name that may not exist. Returns the delay of its fetch; `None` if above `max`.
    pub(crate) fn charge(&mut self, fetch: &Fetch, now: Instant, max: Duration) -> Option<Duration> {
        let burst = MISS_INTERVAL * MISS_BURST;
        Some(self.bucket(fetch).add(MISS_INTERVAL, burst + max, now)?.saturating_sub(burst))
    }

    /// Takes back the charge for a name that turned out to exist.
    pub(crate) fn refund(&mut self, fetch: &Fetch) {
        self.bucket(fetch).refund(MISS_INTERVAL);
    }

    pub(crate) fn note_lost(&mut self, scope: &Scope) {
        self.lost.retain(|other| other != scope);
        self.lost.push_front(scope.clone());
        self.lost.truncate(LOST_MAX);
    }

    pub(crate) fn was_lost(&self, scope: &Scope) -> bool {
        self.lost.contains(scope)
    }

    fn bucket(&mut self, fetch: &Fetch) -> &mut LeakyBucket {
        let kind = match fetch {
            Fetch::View(scope) => (false, Some(discriminant(scope))),
            Fetch::Remote((_, scope)) => (true, Some(discriminant(scope))),
            Fetch::ServiceNames => (false, None),
        };
        self.buckets.entry(kind).or_default()
    }
}

/// A guard that marks a fetch as running until it is dropped.
pub(crate) struct FetchGuard<'a> {
    cache: &'a ClientCache,
    fetch: Fetch,
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        self.cache.lock().fetches.running.end(&self.fetch);
    }
}

impl ClientCache {
    /// Marks a fetch as running. If it already is, `Err` completes at its end.
    pub(crate) fn begin(&self, fetch: Fetch) -> Result<FetchGuard<'_>, OwnedNotified> {
        let running = &mut self.lock().fetches.running;
        if let Some(completion) = running.completion(&fetch) {
            return Err(completion);
        }
        running.set(&fetch, ());
        Ok(FetchGuard { cache: self, fetch })
    }
}
