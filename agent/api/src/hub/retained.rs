//! State that one evaluation keeps for the next, within a memory limit.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard};

/// Maximum number of entries. Each is charged at least this fraction of the memory limit, for its key and for the old
/// node table that it keeps alive.
const ENTRIES_MAX: usize = 1024;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    bytes: usize,
    used: Instant,
    /// Orders entries that were used at the same time.
    number: u64,
}

#[derive(Debug)]
struct Entries<K, V> {
    by_key: HashMap<K, Entry<V>>,
    bytes: usize,
    last_number: u64,
}

/// A cache whose values are taken out for use. The least recently used ones are evicted first.
#[derive(Debug)]
pub(super) struct Retained<K, V> {
    entries: Mutex<Entries<K, V>>,
    bytes_max: usize,
}

impl<K: Clone + Eq + Hash, V> Retained<K, V> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: Mutex::new(Entries { by_key: HashMap::new(), bytes: 0, last_number: 0 }), bytes_max }
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        self.lock().by_key.contains_key(key)
    }

    pub(super) fn take(&self, key: &K) -> Option<V> {
        self.lock().remove(key)
    }

    pub(super) fn put(&self, key: K, value: V, bytes: usize, now: Instant) {
        let bytes = bytes.max(self.bytes_max / ENTRIES_MAX);
        if bytes > self.bytes_max {
            return;
        }

        let mut entries = self.lock();
        entries.remove(&key);
        while entries.bytes + bytes > self.bytes_max
            && let Some((oldest, _)) = entries.by_key.iter().min_by_key(|(_, entry)| entry.number)
        {
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }

        entries.bytes += bytes;
        entries.last_number += 1;
        let number = entries.last_number;
        entries.by_key.insert(key, Entry { value, bytes, used: now, number });
    }

    /// Keeps the entries that `predicate` selects, by their key and their last use.
    pub(super) fn retain(&self, predicate: impl Fn(&K, Instant) -> bool) {
        let mut entries = self.lock();
        entries.by_key.retain(|key, entry| predicate(key, entry.used));
        entries.bytes = entries.by_key.values().map(|entry| entry.bytes).sum();
    }

    fn lock(&self) -> MutexGuard<'_, Entries<K, V>> {
        lock(&self.entries)
    }
}

impl<K: Eq + Hash, V> Entries<K, V> {
    fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.by_key.remove(key)?;
        self.bytes -= entry.bytes;
        Some(entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entries_make_room() {
        let retained = Retained::new(100);
        for (key, bytes) in [("a", 40), ("b", 40), ("a", 40), ("c", 40), ("huge", 101)] {
            retained.put(key, (), bytes, Instant(0));
        }
        assert_eq!(["a", "b", "huge"].map(|key| retained.take(&key)), [Some(()), None, None]);
        retained.put("d", (), 60, Instant(5));
        retained.retain(|_, used| used > Instant(0));
        assert_eq!((retained.take(&"c"), retained.lock().bytes), (None, 60));
    }
}
