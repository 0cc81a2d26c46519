//! The limits of the client cache, and its rule for eviction.
//!
//! Missing names have their own limit, so they evict only each other. Otherwise views and responses share one budget,
//! and whichever holds more of it loses entries; among responses, the token that holds most. Entries that are of no use in
//! an outage go first, then the least recently used.

use super::Entries;
use super::remote::RemoteKey;
use super::responses::ReadKey;
use lictor_base::time::Instant;
use lictor_catalog::Scope;
use std::collections::{BinaryHeap, HashMap};
use std::hash::Hash;
use std::ops::Deref;

pub(super) const BUDGET: Usage = Usage { entries: 4096, bytes: 64 << 20 };
pub(super) const MISSING_BUDGET: Usage = Usage { entries: 1024, bytes: 4 << 20 };
/// Estimated memory of a node, an instance or a check in a view.
pub(crate) const ROW_BYTES: usize = 1024;
/// An eviction frees the budget divided by this, so that the next insertions need no eviction.
const HEADROOM_DIVISOR: usize = 32;

pub(super) trait Entry {
    fn used(&self) -> Instant;
    fn bytes(&self) -> usize;
    fn is_missing(&self) -> bool;

    fn serves_outage(&self) -> bool {
        self.bytes() > 0
    }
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
    /// The totals of the entries for existing names (index 0) and for missing names (index 1).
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

    fn candidates(&self, missing: bool, measure: Measure, wrap: fn(K) -> Key) -> impl Iterator<Item = Candidate> {
        let entries = self.map.iter().filter(move |(_, value)| value.is_missing() == missing);
        entries.map(move |(key, value)| Candidate {
            serves_outage: value.serves_outage(),
            used: value.used(),
            key: wrap(key.clone()),
            size: measure(Usage { entries: 1, bytes: value.bytes() }),
        })
    }
}

/// Selects the quantity to limit: the number of entries, or their bytes.
type Measure = fn(Usage) -> usize;

/// A cache entry that could be evicted. Candidates sort in the order of eviction.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    serves_outage: bool,
    used: Instant,
    key: Key,
    size: usize,
}

/// The cache entries of one owner: DNS, or one token. Holders sort by their total size.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    size: usize,
    /// The next one to evict is the last.
    entries: Vec<Candidate>,
}

impl Holder {
    fn new(mut entries: Vec<Candidate>) -> Self {
        entries.sort_unstable_by(|a, b| b.cmp(a));
        Self { size: entries.iter().map(|entry| entry.size).sum(), entries }
    }

    fn pop(&mut self) -> Option<Key> {
        let entry = self.entries.pop()?;
        self.size -= entry.size;
        Some(entry.key)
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

    fn enforce(&mut self, missing: bool, max: usize, measure: Measure) {
        let of = |usage: [Usage; 2]| measure(usage[usize::from(missing)]);
        let total = |cache: &Self| of(cache.views.usage) + of(cache.remote.usage) + of(cache.responses.usage);
        if total(self) <= max {
            return;
        }

        self.nodes = None;
        self.remote_nodes = None;
        let views = self.views.candidates(missing, measure, Key::View);
        let mut dns = Holder::new(views.chain(self.remote.candidates(missing, measure, Key::Remote)).collect());
        let mut tokens = self.holders_of_responses(missing, measure);

        while total(self) > max - max / HEADROOM_DIVISOR {
            let has_more_responses = 2 * of(self.responses.usage) > total(self);
            let key =
                if has_more_responses { tokens.peek_mut().and_then(|mut largest| largest.pop()) } else { dns.pop() };
            match key {
                Some(Key::View(scope)) => self.evict(&scope),
                Some(Key::Remote(key)) => {
                    self.remote.remove(&key);
                }
                Some(Key::Response(key)) => {
                    self.responses.remove(&key);
                }
                None => return,
            }
        }
    }

    fn holders_of_responses(&self, missing: bool, measure: Measure) -> BinaryHeap<Holder> {
        let mut by_token: HashMap<String, Vec<Candidate>> = HashMap::new();
        for candidate in self.responses.candidates(missing, measure, Key::Response) {
            if let Key::Response(key) = &candidate.key {
                by_token.entry(key.token.clone()).or_default().push(candidate);
            }
        }
        by_token.into_values().map(Holder::new).collect()
    }
}
