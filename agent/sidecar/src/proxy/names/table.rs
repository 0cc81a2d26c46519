//! The names that have been requested, each with its destination.
//!
//! The proxy's threads add entries, and the main thread runs a lookup for each until it is removed. An entry is pending, then
//! resolved or failed. A failed lookup is not retried in the background: the next request starts a new one. Names with instances
//! never expire, since they could not be looked up again during an outage.

use super::target::Name;
use crate::proxy::router::{Destination, Rejection};
use crate::upstream::Upstream;
use futures_util::stream::{FuturesUnordered, LocalBoxStream, StreamExt as _};
use http::StatusCode;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_runtime::os::clock;
use lictor_runtime::os::exhaustion::OncePerMinute;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::timeout;

const NAMES_MAX: usize = 256;
/// Maximum number of pending lookups, so that new names neither evict the others nor take all agent connections.
const PENDING_MAX: usize = 64;
/// Maximum number of names without instances, including pending ones, so that they do not evict the others.
const EMPTY_MAX: usize = PENDING_MAX + 32;
/// The number of recently used names that keep their idle connections when another name is added.
const POOLED_MAX: usize = 64;
/// Timeout of a lookup. It is longer than the agent's wait for a server, so that the agent's error is reported.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failed lookup is cached, which limits the rate of lookups for that name.
const FAILURE_TTL: Duration = Duration::from_millis(250);
/// How long a name without instances stays after its last request.
const EMPTY_TTL: Duration = Duration::from_secs(60);

pub(crate) type Resolution = Result<Arc<dyn Destination>, Rejection>;
/// The successive destinations of a name. Each replaces the one before, and an error ends the stream.
pub(crate) type Resolutions<'a> = LocalBoxStream<'a, Resolution>;
/// Receives a name's current destination, which is `None` while its lookup is pending.
type Subscription = watch::Receiver<Option<Resolution>>;

struct Entry {
    subscription: Subscription,
    last_used: Instant,
}

impl Entry {
    fn destination(&self) -> Option<Arc<dyn Destination>> {
        self.subscription.borrow().as_ref()?.as_ref().ok().cloned()
    }

    fn has_ended(&self) -> bool {
        self.subscription.has_changed().is_err()
    }

    fn any_upstream(&self, predicate: fn(&Upstream) -> bool) -> bool {
        self.destination().is_some_and(|destination| destination.upstreams().iter().any(|upstream| predicate(upstream)))
    }

    fn has_instances(&self) -> bool {
        self.destination().is_some_and(|destination| destination.has_instances())
            || self.any_upstream(Upstream::has_portless)
    }

    /// The entry's rank for eviction: the lowest goes first. Eviction does not affect requests in progress.
    fn priority(&self, name: &Name) -> impl Ord + use<> {
        let is_pending = self.subscription.borrow().is_none();
        (is_pending, self.any_upstream(Upstream::is_active), self.has_instances(), name.port.is_none(), self.last_used)
    }
}

struct Lookup {
    name: Name,
    result: watch::Sender<Option<Resolution>>,
    permit: OwnedSemaphorePermit,
}

pub(crate) struct NameTable {
    entries: Mutex<HashMap<Name, Entry>>,
    pending: Arc<Semaphore>,
    /// Queues new lookups for the main thread. The permits of `pending` bound the queue.
    sender: mpsc::UnboundedSender<Lookup>,
    receiver: tokio::sync::Mutex<mpsc::UnboundedReceiver<Lookup>>,
    log_throttle: OncePerMinute,
}

impl NameTable {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self {
            entries: Mutex::default(),
            pending: Arc::new(Semaphore::new(PENDING_MAX)),
            sender,
            receiver: receiver.into(),
            log_throttle: OncePerMinute::new(),
        }
    }

    /// Returns a name's destination, and looks it up if it is new. Concurrent requests share one lookup.
    pub(crate) async fn resolve(&self, name: &Name) -> Resolution {
        let mut subscription = None;
        if let Some(entry) = lock(&self.entries).get_mut(name).filter(|entry| !entry.has_ended()) {
            entry.last_used = clock::now();
            if let Some(resolution) = &*entry.subscription.borrow() {
                return resolution.clone();
            }
            subscription = Some(entry.subscription.clone());
        }
        let first = async {
            let mut subscription = match subscription {
                Some(subscription) => subscription,
                None => self.insert(name, Arc::clone(&self.pending).acquire_owned().await.ok()?),
            };
            subscription.wait_for(Option::is_some).await.ok()?.clone()
        };
        Box::pin(timeout(LOOKUP_TIMEOUT, first)).await.ok().flatten().unwrap_or_else(|| Err(timed_out(name)))
    }

    fn insert(&self, name: &Name, permit: OwnedSemaphorePermit) -> Subscription {
        let mut entries = lock(&self.entries);
        entries.retain(|_, entry| !entry.has_ended());
        if let Some(entry) = entries.get(name) {
            return entry.subscription.clone();
        }
        let empty = entries.values().filter(|entry| !entry.has_instances()).count();
        if (entries.len() >= NAMES_MAX || empty >= EMPTY_MAX)
            && let Some(evicted) =
                entries.iter().min_by_key(|(name, entry)| entry.priority(name)).map(|(name, _)| name.clone())
        {
            entries.remove(&evicted);
        }
        release_connections(&entries);
        let (result, subscription) = watch::channel(None);
        entries.insert(name.clone(), Entry { subscription: subscription.clone(), last_used: clock::now() });
        // The table owns the receiver, so this cannot fail.
        let _ = self.sender.send(Lookup { name: name.clone(), result, permit });
        subscription
    }

    /// Runs the lookups, and never returns.
    pub(crate) async fn maintain<'a>(&self, follow: impl Fn(Name) -> Resolutions<'a>) {
        let mut receiver = self.receiver.lock().await;
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(lookup) = receiver.recv() => running.push(self.run(follow(lookup.name.clone()), lookup)),
                Some(()) = running.next() => {}
            }
        }
    }

    async fn run(&self, mut resolutions: Resolutions<'_>, Lookup { name, result, permit }: Lookup) {
        let mut next =
            timeout(LOOKUP_TIMEOUT, resolutions.next()).await.unwrap_or_else(|_| Some(Err(timed_out(&name))));
        drop(permit);
        while let Some(resolution) = next {
            result.send_replace(Some(resolution.clone()));
            if let Err(rejection) = resolution {
                // Log the error too, since few clients show the response to a CONNECT.
                if self.log_throttle.allows() {
                    tracing::warn!("{}", rejection.reason);
                }
                drop(resolutions);
                let _ = timeout(FAILURE_TTL, result.closed()).await;
                return;
            }
            next = tokio::select! {
                next = resolutions.next() => next,
                () = result.closed() => None,
            };
        }
    }

    pub(crate) fn upstreams(&self) -> Vec<Arc<Upstream>> {
        let destinations = Vec::from_iter(lock(&self.entries).values().filter_map(Entry::destination));
        destinations.iter().flat_map(|destination| destination.upstreams()).cloned().collect()
    }

    /// Removes idle names without instances, and those hidden by ACLs, so that a new lookup names the missing rule.
    pub(super) fn sweep(&self, now: Instant) {
        lock(&self.entries).retain(|_, entry| {
            let is_used = now.since(entry.last_used) < EMPTY_TTL || entry.any_upstream(Upstream::is_active);
            (is_used || entry.has_instances()) && !entry.any_upstream(Upstream::is_hidden)
        });
    }
}

/// Closes the idle connections of the name that drops out of the `POOLED_MAX` most recent. They take half of a name's
/// memory, which the process would keep after a burst of new names.
fn release_connections(entries: &HashMap<Name, Entry>) {
    let mut by_use = Vec::from_iter(entries.values().filter(|entry| entry.has_instances()));
    by_use.sort_unstable_by_key(|entry| Reverse(entry.last_used));
    if let Some(destination) = by_use.get(POOLED_MAX).and_then(|entry| entry.destination()) {
        destination
            .upstreams()
            .iter()
            .flat_map(|upstream| upstream.endpoints())
            .for_each(|endpoint| endpoint.clear_pool());
    }
}

fn timed_out(name: &Name) -> Rejection {
    let cause = format!("no response within {LOOKUP_TIMEOUT:?}; check that the agent runs and reaches its servers");
    Rejection::of_lookup(StatusCode::SERVICE_UNAVAILABLE, name, cause)
}
