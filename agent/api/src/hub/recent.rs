//! Cached results to reads of the newest state. Equal queries on an equal store have equal results, so each is
//! evaluated and encoded once per state.

use super::{Found, Key, find};
use crate::call::{Read, Subject};
use lictor_base::sync::lock;
use lictor_catalog::{Index, Query};
use lictor_core::view::{LocalView, View};
use std::collections::HashMap;
use std::hash::{Hash as _, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum total size of the cached results of small reads, in bytes.
const SMALL_BYTES_MAX: usize = 8 << 20;
/// Maximum size in bytes of the hub's cache of large reads. A list of 10,000 nodes with services takes a third.
pub(super) const HUB_BYTES_MAX: usize = 32 << 20;
/// Maximum total size in bytes of the queries and filters in a cache.
const KEY_BYTES_MAX: usize = 8 << 20;
/// Maximum number of cached results: their queries take memory even when the results are empty.
const ANSWERS_MAX: usize = 4096;

/// The cached results of reads in the newest state.
#[derive(Debug, Default)]
pub struct Recent(Mutex<Cache<SMALL_BYTES_MAX>>);

/// The results for one state.
#[derive(Debug, Default)]
pub(super) struct Cache<const BYTES_MAX: usize> {
    applied: Index,
    epoch: u64,
    /// Each result, with its content hash if the hub has computed one.
    found: HashMap<Key, (Found, Option<u64>)>,
    bytes: usize,
    key_bytes: usize,
}

impl Recent {
    /// Evaluates and encodes a read, unless its result is cached for this state. Also returns whether it was cached.
    pub fn find(&self, view: &Arc<View>, local: &LocalView, read: &Read, datacenter: &str) -> (Found, bool) {
        let found = || find(view, local, &read.subject, &read.encoding, &read.may, datacenter);
        if !is_cacheable(&read.subject) {
            return (found(), false);
        }
        let key = (read.subject.clone(), read.encoding.clone(), read.may.clone());
        if let Some((cached, _)) = self.lock().get(view, &key) {
            return (cached, true);
        }
        let found = found();
        self.lock().put(key, &found, None);
        (found, false)
    }

    fn lock(&self) -> MutexGuard<'_, Cache<SMALL_BYTES_MAX>> {
        lock(&self.0)
    }
}

/// Whether the result for a subject can be reused while the catalog is unchanged.
pub(super) const fn is_cacheable(subject: &Subject) -> bool {
    match subject {
        // The results of a prepared query are shuffled for each request.
        Subject::Catalog(Query::Execute(_)) => false,
        Subject::Catalog(_) => true,
        Subject::Events { .. } | Subject::Service { .. } | Subject::View { .. } | Subject::Barrier => false,
    }
}

impl<const BYTES_MAX: usize> Cache<BYTES_MAX> {
    pub(super) fn get(&mut self, view: &Arc<View>, key: &Key) -> Option<(Found, Option<u64>)> {
        self.advance(view);
        self.found
            .get(key)
            .map(|(found, content_hash)| (Found { view: Arc::clone(view), ..found.clone() }, *content_hash))
    }

    /// Drops the results for any other state.
    pub(super) fn advance(&mut self, view: &View) {
        if (self.applied, self.epoch) != (view.applied, view.epoch) {
            *self = Self { applied: view.applied, epoch: view.epoch, ..Self::default() };
        }
    }

    /// Caches a result, if it belongs to the current state and there is room.
    pub(super) fn put(&mut self, key: Key, found: &Found, content_hash: Option<u64>) {
        let bytes = self.bytes + found.encoded.body.len();
        let current = (self.applied, self.epoch) == (found.view.applied, found.view.epoch);
        let key_bytes = self.key_bytes + key_size(&key);
        let fits = bytes <= BYTES_MAX && key_bytes <= KEY_BYTES_MAX && self.found.len() < ANSWERS_MAX;
        if current && fits && !self.found.contains_key(&key) {
            self.bytes = bytes;
            self.key_bytes = key_bytes;
            self.found.insert(key, (found.clone(), content_hash));
        }
    }
}

/// Estimated memory of a key in bytes. Hashing visits every field of every kind of query.
fn key_size(key: &Key) -> usize {
    struct Counter(usize);

    impl Hasher for Counter {
        fn write(&mut self, bytes: &[u8]) {
            self.0 += size_of::<String>() + bytes.len();
        }

        fn finish(&self) -> u64 {
            self.0 as u64
        }
    }

    let mut counter = Counter(key.1.filter.as_ref().map_or(0, |filter| filter.size()));
    key.hash(&mut counter);
    counter.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::Permissions;
    use crate::call::Encoding;

    fn key(number: usize) -> Key {
        (Subject::Catalog(Query::KvGet { key: number.to_string() }), Encoding::default(), Permissions::default())
    }

    fn answer(view: &Arc<View>, key: &Key) -> Found {
        find(view, &LocalView::default(), &key.0, &key.1, &key.2, "dc1")
    }

    fn view(applied: u64, epoch: u64) -> Arc<View> {
        Arc::new(View { applied: Index(applied), epoch, ..View::default() })
    }

    #[test]
    fn large_queries_count_even_if_their_answers_are_empty() {
        let mut cache = Cache::<SMALL_BYTES_MAX>::default();
        let view = view(0, 0);
        for number in 0..10 {
            let query = Query::KvGet { key: number.to_string().repeat(KEY_BYTES_MAX / 4) };
            let key = (Subject::Catalog(query), Encoding::default(), Permissions::default());
            cache.put(key.clone(), &answer(&view, &key), None);
        }
        assert_eq!(cache.found.len(), 3);
    }

    #[test]
    fn recent_answers_are_bounded_and_die_with_their_state() {
        let mut cache = Cache::<SMALL_BYTES_MAX>::default();
        let old = view(5, 1);
        for number in 0..ANSWERS_MAX + 10 {
            let key = key(number);
            assert!(cache.get(&old, &key).is_none());
            cache.put(key.clone(), &answer(&old, &key), None);
        }
        assert_eq!(cache.found.len(), ANSWERS_MAX, "even empty answers");
        assert!(cache.get(&old, &key(1)).is_some());
        let new = view(6, 1);
        assert!(cache.get(&new, &key(1)).is_none());
        cache.put(key(1), &answer(&old, &key(1)), None);
        assert!(cache.found.is_empty(), "an answer to an older state came too late");
        let mut large = answer(&new, &key(1));
        large.encoded.body = vec![0; SMALL_BYTES_MAX].into();
        cache.put(key(1), &large, None);
        cache.put(key(1), &large, None);
        cache.put(key(2), &large, None);
        assert_eq!((cache.found.len(), cache.bytes), (1, SMALL_BYTES_MAX));
        assert!(cache.get(&view(6, 2), &key(1)).is_none());
        assert_eq!((cache.found.len(), cache.bytes), (0, 0));
    }
}
