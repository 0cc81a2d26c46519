//! Cached certificates of services that clients have requested from this agent. Their private keys are generated here,
//! and leave the agent only together with the certificate, in the answer to that client.
//!
//! A certificate is cached until two thirds of its lifetime have passed, or until the cluster has another root. A read
//! that waits for the next certificate waits on the roots, as any client would, and wakes for the renewal.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use lictor_api::ca::authority;
use lictor_api::call::{Call, LeafRead, Method, Params, Reply};
use lictor_api::forward::Host as _;
use lictor_api::http::answer;
use lictor_api::http::connect::{read_signed, signing_call};
use lictor_api::http::wire::{self, Leaf};
use lictor_base::time::{Instant, format_duration};
use lictor_catalog::Index;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum number of services whose certificates one agent caches.
const LEAVES_MAX: usize = 1024;
/// Pause after a failed read of the roots.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a cached certificate is held back to see whether the roots have changed.
const ROOTS_TIMEOUT: Duration = Duration::from_millis(250);

const ROOTS: &str = "/v1/connect/ca/roots";

/// A certificate with its key.
#[derive(Debug)]
struct Kept {
    leaf: Leaf,
    /// The index of the roots when it was signed.
    roots: u64,
    made: Instant,
    renew_at: Instant,
    expires: Instant,
}

/// All certificates cached by an agent.
#[derive(Debug, Default)]
pub struct Leaves(Mutex<HashMap<String, Arc<Kept>>>);

impl Leaves {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<Kept>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cached certificate, if it need not be replaced yet.
    fn good(&self, service: &str, now: Instant) -> Option<Arc<Kept>> {
        self.lock().get(service).filter(|kept| now < kept.renew_at).cloned()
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
            if old.roots == new.roots && new.made < old.renew_at {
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
        let mut hit = true;
        let mut kept = self.good(&read.service, clock::now());
        // A client that polls must notice a new root too.
        if let Some(cached) = &kept
            && let Ok(Ok(index)) = tokio::time::timeout(ROOTS_TIMEOUT, roots(dispatcher, None)).await
            && index != cached.roots
        {
            kept = None;
        }
        loop {
            let current = match kept {
                Some(kept) => kept,
                None => {
                    hit = false;
                    match self.renew(dispatcher, &read.service, read.token.reveal()).await {
                        Ok(kept) => kept,
                        // Without servers, a certificate that is due for renewal still serves.
                        Err(refused) => {
                            match self.valid(&read.service).filter(|_| refused.status >= 500 && min_index == 0) {
                                Some(kept) => kept,
                                // Without the headers that the response gets once more.
                                None => {
                                    return Reply::text(
                                        refused.status,
                                        String::from_utf8_lossy(&refused.body).into_owned(),
                                    );
                                }
                            }
                        }
                    }
                }
            };
            let now = clock::now();
            if current.leaf.modify_index > min_index || now >= until {
                return answered(&current, hit, now, read.pretty);
            }
            let timeout = current.renew_at.min(until).since(now);
            let other_roots = roots(dispatcher, Some((current.roots, timeout)));
            kept = match tokio::time::timeout(timeout, other_roots).await {
                Ok(Ok(index)) if index != current.roots => None,
                Ok(Err(_)) => {
                    tokio::time::sleep(PAUSE.min(timeout)).await;
                    self.good(&read.service, clock::now())
                }
                Ok(Ok(_)) | Err(_) => self.good(&read.service, clock::now()),
            };
        }
    }

    /// Generates a key and has the leader sign it.
    async fn renew(&self, dispatcher: &Dispatcher, service: &str, token: &str) -> Result<Arc<Kept>, Reply> {
        let roots = roots(dispatcher, None).await?;
        let key = authority::generate().map_err(|error| Reply::text(500, error.to_string()))?;
        let (leaf, life) = read_signed(dispatcher.serve(signing_call(service, &key.public, token)).await)?;
        let leaf = leaf.with_key(&key.private);
        let (made, renewed_after) = (clock::now(), life / 3 * 2);
        // Renewal is up to an eighth earlier, at random, so that agents that started together do not all renew at once.
        let renew_at = made + renewed_after - dispatcher.rng().span(renewed_after / 8);
        Ok(self.keep(Kept { leaf, roots, made, renew_at, expires: made + life }))
    }
}

/// The index of the roots. Given an index and a wait time, it waits until the index differs, or until that time is
/// over.
async fn roots(dispatcher: &Dispatcher, seen: Option<(u64, Duration)>) -> Result<u64, Reply> {
    let mut call = Call::new(Method::Get, ROOTS, Params::default());
    if let Some((index, wait)) = seen {
        call.params.push("index", index.to_string());
        call.params.push("wait", format_duration(wait));
    }
    let reply = dispatcher.serve(call).await;
    match reply.index() {
        Some(index) if reply.status == 200 => Ok(index),
        _ => Err(reply),
    }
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

    fn kept(service: &str, roots: u64, made: u64) -> Kept {
        let leaf = Leaf { service: service.to_owned(), create_index: 5, modify_index: 5, ..Leaf::default() };
        Kept { leaf, roots, made: Instant(made), renew_at: Instant(made + 100), expires: Instant(made + 150) }
    }

    #[test]
    fn a_certificate_is_replaced_when_it_is_due_or_the_root_is_another() {
        let leaves = Leaves::default();
        let shown = |kept: &Kept| (kept.made.0, kept.leaf.modify_index);
        assert!(leaves.good("web", Instant(0)).is_none());
        assert_eq!(shown(&leaves.keep(kept("web", 3, 0))), (0, 5));
        assert_eq!(shown(&leaves.keep(kept("web", 3, 1))), (0, 5), "asked for at the same time");
        assert!(leaves.good("web", Instant(99)).is_some());
        assert!(leaves.good("web", Instant(100)).is_none(), "due");
        assert_eq!(shown(&leaves.keep(kept("web", 3, 100))), (100, 6), "waiters see a higher index");
        assert_eq!(shown(&leaves.keep(kept("web", 4, 101))), (101, 7), "another root");
    }

    #[test]
    fn only_so_many_are_kept() {
        let leaves = Leaves::default();
        for made in 0..=LEAVES_MAX as u64 {
            leaves.keep(kept(&made.to_string(), 1, made));
        }
        assert_eq!(leaves.lock().len(), LEAVES_MAX);
        assert!(leaves.good("0", Instant(1)).is_none(), "the oldest is gone");
    }
}
