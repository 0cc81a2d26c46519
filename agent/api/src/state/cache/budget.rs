//! The limits of the client cache, and its rule for eviction.
//!
//! Missing names have their own limit, so they evict only each other. Otherwise views and responses share one budget,
//! and whichever holds more of it loses entries: empty ones first, then the least recently used.

use super::Entries;
use super::remote::RemoteKey;
use super::responses::ReadKey;
use lictor_base::time::Instant;
use lictor_catalog::Scope;
use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Deref;

pub(super) const BUDGET: Usage = Usage { entries: 4096, bytes: 64 << 20 };
pub(super) const MISSING_BUDGET: Usage = Usage { entries: 1024, bytes: 4 << 20 };
/// Estimated memory of a node, an instance or a check in a view.
pub(crate) const ROW_BYTES: usize = 1024;
/// An eviction frees this fraction of the budget, so that the next insertions need none.
const HEADROOM_DIVISOR: usize = 32;

pub(super) trait Entry {
    fn used(&self) -> Instant;
    fn bytes(&self) -> usize;
    fn is_missing(&self) -> bool;
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

/// A map that knows its size. Changes in place must affect neither [`Entry::bytes`] nor [`Entry::is_missing`].
#[derive(Debug)]
pub(super) struct Table<K, V> {
    map: HashMap<K, V>,
    /// Indexed by [`Entry::is_missing`].
    usage: [Usage; 2],
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { map: HashMap::new(), usage: Default::default() }
    }
}

impl<K, V> Deref for Table<K, V> {
    type Target = HashMap<K, V>;

    fn deref(&self) -> &HashMap<K, V> {
        &self.map
    }
}

impl<K: Clone + Eq + Hash, V: Entry> Table<K, V> {
    pub(super) fn insert(&mut self, key: K, value: V) {
        self.remove(&key);
        let usage = &mut self.usage[usize::from(value.is_missing())];
        usage.entries += 1;
        usage.bytes += value.bytes();
        self.map.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.map.remove(key)?;
        let usage = &mut self.usage[usize::from(value.is_missing())];
        usage.entries -= 1;
        usage.bytes -= value.bytes();
        Some(value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.map.get_mut(key)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.map.iter_mut()
    }

    /// Entries to evict, as tuples that sort in the order of eviction: whether it has content, its last use, and its
    /// key.
    fn candidates(&self, missing: bool, wrap: fn(K) -> Key) -> impl Iterator<Item = (bool, Instant, Key)> {
        let entries = self.map.iter().filter(move |(_, value)| value.is_missing() == missing);
        entries.map(move |(key, value)| (value.bytes() > 0, value.used(), wrap(key.clone())))
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    View(Scope),
    Remote(RemoteKey),
    Response(ReadKey),
}

impl Entries {
    pub(super) fn enforce_budget(&mut self) {
        for (missing, budget) in [(false, BUDGET), (true, MISSING_BUDGET)] {
            self.enforce(missing, budget.entries, |usage| usage.entries);
            self.enforce(missing, budget.bytes, |usage| usage.bytes);
        }
    }

    fn enforce(&mut self, missing: bool, max: usize, measure: fn(Usage) -> usize) {
        let of = |usage: [Usage; 2]| measure(usage[usize::from(missing)]);
        let total = |cache: &Self| of(cache.views.usage) + of(cache.remote.usage) + of(cache.responses.usage);
        if total(self) <= max {
            return;
        }
        let mut views: Vec<_> =
            self.views.candidates(missing, Key::View).chain(self.remote.candidates(missing, Key::Remote)).collect();
        let mut responses: Vec<_> = self.responses.candidates(missing, Key::Response).collect();
        views.sort_unstable_by(|a, b| b.cmp(a));
        responses.sort_unstable_by(|a, b| b.cmp(a));
        while total(self) > max - max / HEADROOM_DIVISOR {
            let larger = if 2 * of(self.responses.usage) > total(self) { &mut responses } else { &mut views };
            match larger.pop() {
                Some((.., Key::View(scope))) => self.evict(&scope),
                Some((.., Key::Remote(key))) => {
                    self.remote.remove(&key);
                }
                Some((.., Key::Response(key))) => {
                    self.responses.remove(&key);
                }
                None => return,
            }
        }
    }
}
