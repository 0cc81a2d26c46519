//! Cached certificates of services that clients have requested from this agent. Their private keys are generated here,
//! and leave the agent only together with the certificate, in the answer to that client.
//!
//! A certificate is cached until two thirds of its lifetime have passed, or until shortly after a write to the CA. One
//! watch of the roots serves all of them: any token may read the roots.

use super::ingress::{EntryWatch, Hosts};
use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use lictor_api::ca::authority;
use lictor_api::call::{Call, LeafRead, Method, Params, Reply};
use lictor_api::host::Host as _;
use lictor_api::http::answer;
use lictor_api::http::connect::{read_signed, signing_call};
use lictor_api::http::wire::{self, Leaf};
use lictor_base::time::{Instant, format_duration};
use lictor_catalog::Index;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Maximum number of services whose certificates one agent caches.
const LEAVES_MAX: usize = 1024;
/// Pause after a failed read.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// The renewals after a write to the CA are spread over this time, so that they do not all reach the leader at once.
const RENEWAL_SPREAD: Duration = Duration::from_secs(5);
/// How long one read waits for a change.
const WAIT: Duration = Duration::from_secs(50);

const ROOTS: &str = "/v1/connect/ca/roots";

/// The index of the roots, and when this agent learned it.
#[derive(Clone, Copy, Debug, Default)]
struct RootsVersion {
    index: u64,
    seen: Instant,
}

/// A certificate with its key.
#[derive(Debug)]
struct Kept {
    leaf: Leaf,
    /// As read before it was signed.
    roots: RootsVersion,
    /// Those of an ingress gateway, also as read before it was signed.
    hosts: Option<Hosts>,
    made: Instant,
    renew_at: Instant,
    expires: Instant,
    /// Its share of [`RENEWAL_SPREAD`].
    delay: Duration,
}

impl Kept {
    /// When it must be replaced. The watch may lag behind the read that preceded the signature.
    fn due(&self, watched: RootsVersion) -> Instant {
        let is_outdated = watched.index != self.roots.index && watched.seen > self.roots.seen;
        if is_outdated { self.renew_at.min(watched.seen + self.delay) } else { self.renew_at }
    }
}

/// All certificates cached by an agent.
#[derive(Debug, Default)]
pub struct Leaves {
    kept: Mutex<HashMap<String, Arc<Kept>>>,
    roots: watch::Sender<RootsVersion>,
    /// Starts the watch of the roots, which an agent without certificates does not need.
    is_used: Notify,
}

/// Watches the roots from the first certificate on. Runs for ever.
pub(crate) async fn watch_roots(dispatcher: Arc<Dispatcher>) {
    let leaves = &dispatcher.leaves;
    leaves.is_used.notified().await;
    let mut known = None;
    loop {
        // After a failure the read does not block, as the next server may have a lower index.
        known = roots(&dispatcher, known).await.ok();
        match known {
            Some(index) if index == leaves.roots.borrow().index => {}
            Some(index) => _ = leaves.roots.send_replace(RootsVersion { index, seen: clock::now() }),
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}

impl Leaves {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<Kept>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cached certificate, if it need not be replaced yet.
    fn good(&self, service: &str, roots: RootsVersion, now: Instant) -> Option<Arc<Kept>> {
        self.lock().get(service).filter(|kept| now < kept.due(roots)).cloned()
    }

    /// The cached certificate, if it has not expired.
    fn valid(&self, service: &str) -> Option<Arc<Kept>> {
        self.lock().get(service).filter(|kept| clock::now() < kept.expires).cloned()
    }

    /// Caches a new certificate, with an index above that of the one it replaces. Of two that were requested at the
    /// same time, the first stays.
    fn keep(&self, mut new: Kept) -> Arc<Kept> {
        let mut leaves = self.lock();
        let name = new.leaf.service.clone();
        if let Some(old) = leaves.get(&name) {
            if old.roots.index == new.roots.index && old.hosts == new.hosts && new.roots.seen < old.made {
                return Arc::clone(old);
            }
            let index = new.leaf.modify_index.max(old.leaf.modify_index + 1);
            (new.leaf.create_index, new.leaf.modify_index) = (index, index);
        } else if leaves.len() >= LEAVES_MAX {
            let oldest = leaves.iter().min_by_key(|(_, kept)| kept.made).map(|(name, _)| name.clone());
            oldest.map(|name| leaves.remove(&name));
        }
        let kept = Arc::new(new);
        leaves.insert(name, Arc::clone(&kept));
        kept
    }

    /// Answers with the certificate of a service, once its index is above the one the client has seen, or once the
    /// client's wait time is over.
    pub async fn read(&self, dispatcher: &Dispatcher, read: &LeafRead) -> Reply {
        let min_index = read.blocking.map_or(0, |blocking| blocking.min_index.0);
        let until = clock::now() + read.blocking.map_or(Duration::ZERO, |blocking| blocking.wait);
        let (mut hit, mut watched) = (true, self.roots.subscribe());
        let mut entry = EntryWatch::start(dispatcher, read).await;
        loop {
            let roots = *watched.borrow_and_update();
            let cached = self.good(&read.service, roots, clock::now());
            let cached = cached.filter(|kept| entry.hosts.is_none() || kept.hosts == entry.hosts);
            hit &= cached.is_some();
            let current = match cached {
                Some(kept) => kept,
                None => match self.renew(dispatcher, read, entry.hosts.clone()).await {
                    Ok(kept) => kept,
                    // Without servers, a certificate that is due for renewal still serves.
                    Err(refused) => match self.valid(&read.service) {
                        Some(kept) if refused.status >= 500 && min_index == 0 => kept,
                        // Without the headers that the response gets once more.
                        _ => return Reply::text(refused.status, String::from_utf8_lossy(&refused.body).into_owned()),
                    },
                },
            };
            let now = clock::now();
            if current.leaf.modify_index > min_index || now >= until {
                return answered(&current, hit, now, read.pretty);
            }
            tokio::select! {
                () = tokio::time::sleep(current.due(roots).min(until).since(now)) => {}
                _ = watched.changed() => {}
                () = entry.next() => {}
            }
        }
    }

    /// Generates a key and has the leader sign it.
    async fn renew(&self, dispatcher: &Dispatcher, read: &LeafRead, hosts: Option<Hosts>) -> Result<Arc<Kept>, Reply> {
        let seen = clock::now();
        let roots = RootsVersion { index: roots(dispatcher, None).await?, seen };
        let key = authority::generate().map_err(|error| Reply::text(500, error.to_string()))?;
        let request = signing_call(&read.service, &key.public, read.token.reveal());
        let (leaf, life) = read_signed(dispatcher.serve(request).await)?;
        let leaf = leaf.with_key(&key.private);
        let (made, renewed_after, mut rng) = (clock::now(), life / 3 * 2, dispatcher.rng());
        // Renewal is up to an eighth earlier, at random, so that agents that started together do not all renew at once.
        let renew_at = made + renewed_after - rng.span(renewed_after / 8);
        self.is_used.notify_one();
        Ok(self.keep(Kept {
            leaf,
            roots,
            hosts,
            made,
            renew_at,
            expires: made + life,
            delay: rng.span(RENEWAL_SPREAD),
        }))
    }
}

/// The index of the roots. Given one, it waits for some time until the index differs.
async fn roots(dispatcher: &Dispatcher, known: Option<u64>) -> Result<u64, Reply> {
    let reply = dispatcher.serve(blocking_get(ROOTS, known)).await;
    match reply.index() {
        Some(index) if reply.status == 200 => Ok(index),
        _ => Err(reply),
    }
}

pub(super) fn blocking_get(path: &str, index: Option<u64>) -> Call {
    let mut call = Call::new(Method::Get, path, Params::default());
    if let Some(index) = index {
        call.params.push("index", index.to_string());
        call.params.push("wait", format_duration(WAIT));
    }
    call
}

fn answered(kept: &Kept, hit: bool, now: Instant, pretty: bool) -> Reply {
    // A known leader and no age, however long the certificate has been cached: it does not change after it was signed.
    let reply =
        answer::read_headers(Reply::json(wire::shown(&kept.leaf, pretty)), Index(kept.leaf.modify_index), true, 0);
    let reply = reply.with("x-cache", if hit { "HIT" } else { "MISS" });
    if hit { reply.with("age", now.since(kept.made).as_secs().to_string()) } else { reply }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roots(index: u64, seen: u64) -> RootsVersion {
        RootsVersion { index, seen: Instant(seen) }
    }

    /// Requested at `asked`, and signed two ticks later.
    fn kept(service: &str, index: u64, asked: u64) -> Kept {
        let leaf = Leaf { service: service.to_owned(), create_index: 5, modify_index: 5, ..Leaf::default() };
        let [made, renew_at, expires] = [2, 100, 150].map(|later| Instant(asked + later));
        Kept { leaf, roots: roots(index, asked), hosts: None, made, renew_at, expires, delay: Duration::from_nanos(7) }
    }

    #[test]
    fn a_certificate_is_replaced_when_it_is_due_or_the_root_is_another() {
        let leaves = Leaves::default();
        let shown = |kept: &Kept| (kept.roots.seen.0, kept.leaf.modify_index);
        assert!(leaves.good("web", roots(3, 0), Instant(0)).is_none());
        assert_eq!(shown(&leaves.keep(kept("web", 3, 0))), (0, 5));
        assert_eq!(shown(&leaves.keep(kept("web", 3, 1))), (0, 5), "asked for at the same time");
        assert!(leaves.good("web", roots(3, 0), Instant(99)).is_some());
        assert!(leaves.good("web", roots(3, 0), Instant(100)).is_none(), "due");
        assert_eq!(shown(&leaves.keep(kept("web", 3, 100))), (100, 6), "waiters see a higher index");
        assert_eq!(shown(&leaves.keep(kept("web", 4, 101))), (101, 7), "another root");
    }

    #[test]
    fn a_write_to_the_ca_makes_a_certificate_due_after_its_delay() {
        let due = |index, seen| kept("web", 3, 10).due(roots(index, seen)).0;
        assert_eq!((due(4, 20), due(2, 20)), (27, 27), "a restore lowers the index");
        assert_eq!((due(3, 20), due(4, 109)), (110, 110));
        assert_eq!(due(2, 5), 110, "the watch lags");
    }

    #[test]
    fn only_so_many_are_kept() {
        let leaves = Leaves::default();
        for made in 0..=LEAVES_MAX as u64 {
            leaves.keep(kept(&made.to_string(), 1, made));
        }
        assert_eq!(leaves.lock().len(), LEAVES_MAX);
        assert!(leaves.good("0", roots(1, 0), Instant(1)).is_none(), "the oldest is gone");
    }
}
