//! Publishes immutable snapshots of a map. It updates a snapshot that readers have released, instead of copying it all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of earlier snapshots: one that readers hold, one that the hub may still hold, and one to update.
const VERSIONS_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Publisher<K, V> {
    current: Version<K, V>,
    /// The earlier snapshots, oldest first.
    earlier: Vec<Version<K, V>>,
}

#[derive(Clone, Debug, Default)]
struct Version<K, V> {
    map: Arc<BTreeMap<K, V>>,
    /// The keys that have changed since this snapshot was published.
    stale: BTreeSet<K>,
}

impl<K: Ord + Clone, V: Clone> Publisher<K, V> {
    /// Notes that the value of this key was added, changed or removed.
    pub(super) fn invalidate(&mut self, key: &K) {
        self.current.stale.insert(key.clone());
    }

    /// Returns a current snapshot; the same one as before unless a key was invalidated.
    pub(super) fn publish(&mut self, value_of: impl Fn(&K) -> Option<V>) -> Arc<BTreeMap<K, V>> {
        if self.current.stale.is_empty() {
            return Arc::clone(&self.current.map);
        }
        self.earlier.retain_mut(|version| {
            version.stale.extend(self.current.stale.iter().cloned());
            version.stale.len() <= version.map.len()
        });
        let released = self.earlier.iter().position(|version| Arc::strong_count(&version.map) == 1);
        let mut next = released.map_or_else(|| self.current.clone(), |at| self.earlier.remove(at));
        let map = Arc::make_mut(&mut next.map);
        for key in std::mem::take(&mut next.stale) {
            map.remove(&key);
            map.extend(value_of(&key).map(|value| (key, value)));
        }
        self.earlier.push(std::mem::replace(&mut self.current, next));
        if self.earlier.len() >= VERSIONS_MAX {
            self.earlier.remove(0);
        }
        Arc::clone(&self.current.map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_base::rng::Rng;

    #[test]
    fn maps_are_current_when_published_and_never_change_under_a_reader() {
        let mut rng = Rng::new(1);
        let mut publisher = Publisher::default();
        let mut rows = BTreeMap::new();
        let mut readers = Vec::new();
        for step in 0..2000 {
            let key = rng.number() % 50;
            _ = if step % 3 == 0 { rows.remove(&key) } else { rows.insert(key, step) };
            publisher.invalidate(&key);
            readers.push((publisher.publish(|key| rows.get(key).copied()), rows.clone()));
            assert!(readers.iter().all(|(map, expected)| **map == *expected), "step {step}");
            readers.retain(|_| !rng.number().is_multiple_of(3));
        }
    }

    #[test]
    fn a_released_map_is_updated_and_not_copied() {
        let mut publisher = Publisher::default();
        let mut publish = |key: u32| {
            publisher.invalidate(&key);
            publisher.publish(|key| Some(key.to_string()))
        };
        (0..10).for_each(|key| drop(publish(key)));
        let first = publish(10)[&0].as_ptr();
        let _reader = publish(11);
        assert_eq!(publish(12)[&0].as_ptr(), first);
    }
}
