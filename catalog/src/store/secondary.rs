//! An index of rows by a column that is not their key. It is derived, and no snapshot has it.

use imbl::OrdMap;
use std::net::IpAddr;

/// A secondary index on the column `C`. Each row has its own entry, so thousands of rows may share one value.
#[derive(Clone, PartialEq)]
pub(super) struct SecondaryIndex<C: Ord + Copy, K: Ord + Clone, V: Clone>(
    /// The rows by column value and primary key. The key `None` is used only as the lower bound of a range.
    OrdMap<(C, Option<K>), V>,
);

impl<C: Ord + Copy, K: Ord + Clone, V: Clone> Default for SecondaryIndex<C, K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

/// Parses an IP address into its canonical form for the index; `None` for a host name.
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

    /// The rows that have this value in the column, in key order.
    pub(super) fn get(&self, value: C) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.0.range((value, None)..).take_while(move |((at, _), _)| *at == value);
        entries.filter_map(|((_, key), row)| Some((key.as_ref()?, row)))
    }
}
