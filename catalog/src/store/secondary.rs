//! An index of rows by a column that is not their key. It is derived, and no snapshot has it.

use imbl::OrdMap;
use std::net::IpAddr;

/// Each row has an entry of its own, so that thousands may share a value of the column `C`.
#[derive(Clone, PartialEq)]
pub(super) struct SecondaryIndex<C: Ord + Copy, K: Ord + Clone, V: Clone>(
    /// The key `None` only begins a range.
    OrdMap<(C, Option<K>), V>,
);

impl<C: Ord + Copy, K: Ord + Clone, V: Clone> Default for SecondaryIndex<C, K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

/// The indexed form of an address. A host name has none.
pub(super) fn parse_ip(address: &str) -> Option<IpAddr> {
    address.parse().ok().as_ref().map(IpAddr::to_canonical)
}

impl<C: Ord + Copy, K: Ord + Clone, V: Clone> SecondaryIndex<C, K, V> {
    pub(super) fn insert(&mut self, values: impl IntoIterator<Item = C>, key: &K, row: &V) {
        for value in values {
            self.0.insert((value, Some(key.clone())), row.clone());
        }
    }

    pub(super) fn remove(&mut self, values: impl IntoIterator<Item = C>, key: &K) {
        for value in values {
            self.0.remove(&(value, Some(key.clone())));
        }
    }

    /// In the order of their keys.
    pub(super) fn get(&self, value: C) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.0.range((value, None)..).take_while(move |((at, _), _)| *at == value);
        entries.filter_map(|((_, key), row)| Some((key.as_ref()?, row)))
    }
}
