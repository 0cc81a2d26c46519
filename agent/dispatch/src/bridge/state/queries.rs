//! The clients' blocking queries that wait for Consul. Those that differ only in their token share one request.

use lictor_api::call::{Call, Reply};
use lictor_base::sync::lock;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};

/// Identifies a query by its path, parameters and index.
type Key = (String, String, u64);

#[derive(Default)]
pub(crate) struct Queries {
    /// The shared queries, each with the number of its clients.
    shared: Mutex<BTreeMap<Key, (Arc<Query>, usize)>>,
    polled: AtomicUsize,
}

/// Omits the queries, which contain tokens.
impl std::fmt::Debug for Queries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queries").finish_non_exhaustive()
    }
}

#[derive(Default)]
pub(crate) struct Query {
    /// The digest of the first client's token, which is not checked at Consul again. Cleared when any request fails.
    pub(crate) accepted_token: Mutex<Option<[u8; 32]>>,
    /// Held by the client whose request waits at Consul.
    pub(crate) turn: futures_util::lock::Mutex<()>,
    /// The first response with a higher index, and the digest of the token with which it was read.
    pub(crate) change: OnceLock<([u8; 32], Reply)>,
}

/// One client of a query.
pub(crate) struct Subscription<'a> {
    queries: &'a Queries,
    key: Key,
    pub(crate) query: Arc<Query>,
}

/// A guard that counts a query in `Queries::polled` until it is dropped.
pub(crate) struct Poll<'a>(&'a Queries);

impl Queries {
    /// Adds a client to the equal query that is waiting, or creates one. `call` has neither `index` nor `wait`.
    pub(crate) fn subscribe(&self, call: &Call, index: u64, token: [u8; 32]) -> Subscription<'_> {
        let key = (call.path.clone(), call.params.encode(), index);
        let mut shared = lock(&self.shared);
        // Do not join a query that already has its response, which may lack a later write.
        let current = shared.remove(&key).filter(|(query, _)| query.change.get().is_none());
        let create = || Arc::new(Query { accepted_token: Mutex::new(Some(token)), ..Query::default() });
        let (query, clients) = current.unwrap_or_else(|| (create(), 0));
        shared.insert(key.clone(), (Arc::clone(&query), clients + 1));
        Subscription { queries: self, key, query }
    }

    pub(crate) fn poll(&self) -> Poll<'_> {
        self.polled.fetch_add(1, Relaxed);
        Poll(self)
    }

    /// How many queries are polled, for lack of connections.
    pub(crate) fn polled(&self) -> usize {
        self.polled.load(Relaxed)
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut shared = lock(&self.queries.shared);
        if let Some((_, clients)) = shared.get_mut(&self.key).filter(|(query, _)| Arc::ptr_eq(query, &self.query)) {
            *clients -= 1;
            if *clients == 0 {
                shared.remove(&self.key);
            }
        }
    }
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        self.0.polled.fetch_sub(1, Relaxed);
    }
}
