//! An index of rows by their IP address. It is derived, and no snapshot has it.

use imbl::OrdMap;
use std::net::IpAddr;

/// Each row has an entry of its own, so that thousands may share an address.
#[derive(Clone, PartialEq)]
pub(super) struct AddressIndex<K: Ord + Clone, V: Clone>(
    /// The key `None` only begins a range.
    OrdMap<(IpAddr, Option<K>), V>,
);

impl<K: Ord + Clone, V: Clone> Default for AddressIndex<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

fn parse(address: &str) -> Option<IpAddr> {
    address.parse().ok().as_ref().map(IpAddr::to_canonical)
}

impl<K: Ord + Clone, V: Clone> AddressIndex<K, V> {
    /// A host name is not indexed.
    pub(super) fn insert(&mut self, address: &str, key: &K, row: &V) {
        if let Some(address) = parse(address) {
            self.0.insert((address, Some(key.clone())), row.clone());
        }
    }

    pub(super) fn remove(&mut self, address: &str, key: &K) {
        if let Some(address) = parse(address) {
            self.0.remove(&(address, Some(key.clone())));
        }
    }

    /// In the order of their keys.
    pub(super) fn get(&self, address: IpAddr) -> impl Iterator<Item = &V> {
        let address = address.to_canonical();
        self.0.range((address, None)..).take_while(move |((at, _), _)| *at == address).map(|(_, row)| row)
    }
}
