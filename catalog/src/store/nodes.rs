//! The table of nodes.

use super::secondary::{SecondaryIndex, parse_ip};
use super::{NodeRange, Store};
use crate::diff::differences;
use crate::model::{Index, NO_GOSSIP_META, Node, SERF_HEALTH, VERSION_META};
use imbl::OrdMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;
use uuid::Uuid;

/// A node and the index of the last change to it or to anything on it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeRow {
    pub(crate) node: Arc<Node>,
    pub(crate) index: Index,
}

/// Nodes by folded name, by id, by address and by metadata.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Nodes {
    rows: OrdMap<Arc<str>, NodeRow>,
    by_id: OrdMap<Uuid, Arc<str>>,
    by_address: SecondaryIndex<IpAddr, Arc<str>, Arc<Node>>,
    /// Those with a dot in their name, by [`reversed`].
    by_domain: OrdMap<Arc<[u8]>, Arc<Node>>,
    /// By the [`pair_hash`] of each pair. Empty in a partial store, which is built far more often than searched.
    by_meta: SecondaryIndex<u32, Arc<str>, ()>,
    /// Last change of any node's own row.
    pub(crate) index: Index,
}

/// The names below one domain have a common prefix in this form.
fn reversed(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().rev().map(|byte| byte.to_ascii_lowercase())
}

fn domain_key(node: &Node) -> Option<Arc<[u8]>> {
    node.name.contains('.').then(|| reversed(&node.name).collect())
}

fn pair_hash(key: &str, value: &str) -> u32 {
    [key, ":", value].iter().fold(0, |hash, text| crc32c::crc32c_append(hash, text.as_bytes()))
}

fn pair_hashes(node: &Node) -> impl Iterator<Item = u32> {
    node.meta.iter().map(|(key, value)| pair_hash(key, value))
}

impl Store {
    /// Puts a row in place of whatever had its name.
    pub(super) fn insert_node(&mut self, row: NodeRow) {
        self.nodes.insert(row, self.scope.is_none());
    }

    /// Runs `apply`, and undoes its changes if it fails.
    pub(super) fn atomically<T, E>(&mut self, apply: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let mut before = self.clone();
        // Writes to a shared index copy paths of its tree. Failures are rare, so it is repaired after one instead.
        before.nodes.by_meta = SecondaryIndex::default();
        let result = apply(self);
        if result.is_err() {
            let failed = std::mem::replace(self, before);
            if self.scope.is_none() {
                self.nodes.repair_meta_index(failed.nodes);
            }
        }
        result
    }

    /// The folded names of the nodes whose metadata has this pair, and perhaps a few others. `None` in a partial store.
    pub(crate) fn nodes_with_meta(&self, key: &str, value: &str) -> Option<impl Iterator<Item = &Arc<str>>> {
        self.scope.is_none().then(|| self.nodes.by_meta.get(pair_hash(key, value)).map(|(name, ())| name))
    }

    /// Whether an agent or the leader wrote this node, rather than a client of the catalog API.
    pub fn is_agent(&self, node: &Node) -> bool {
        node.meta.contains_key(VERSION_META) || self.check(&node.name, SERF_HEALTH).is_some()
    }

    /// The nodes whose agents have `disable_gossip`. A partial store has none.
    #[doc(hidden)]
    pub fn nodes_without_gossip(&self) -> impl Iterator<Item = &Arc<Node>> {
        let (key, value) = NO_GOSSIP_META;
        let rows = self.nodes_with_meta(key, value).into_iter().flatten().filter_map(|name| self.nodes.get(name));
        rows.map(|row| &row.node).filter(|node| node.is_without_gossip())
    }

    /// An upper bound of their number, which reads no rows.
    #[doc(hidden)]
    pub fn estimate_nodes_without_gossip(&self) -> usize {
        let (key, value) = NO_GOSSIP_META;
        self.nodes_with_meta(key, value).map_or(0, Iterator::count)
    }
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&NodeRow> {
        self.rows.get(key)
    }

    pub(crate) fn by_id(&self, id: Uuid) -> Option<&NodeRow> {
        self.by_id.get(&id).and_then(|key| self.rows.get(&**key))
    }

    pub(crate) fn at_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Node>> {
        self.by_address.get(address.to_canonical()).map(|(_, row)| row)
    }

    /// The nodes whose names lie below this one, as `db.east` does below `east`.
    pub(crate) fn below(&self, name: &str) -> impl Iterator<Item = &Arc<Node>> + use<'_> {
        let prefix: Arc<[u8]> = reversed(name).chain(*b".").collect();
        let rows = self.by_domain.range(Arc::clone(&prefix)..);
        rows.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(_, node)| node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &NodeRow> {
        self.rows.values()
    }

    pub(crate) fn within<'a>(&'a self, range: NodeRange<'a>) -> impl Iterator<Item = (&'a Arc<str>, &'a NodeRow)> {
        let rows = self.rows.range::<_, str>((Bound::Included(range.start), Bound::Unbounded));
        rows.take_while(move |(name, _)| range.reaches(name))
    }

    pub(crate) fn rows(&self) -> &OrdMap<Arc<str>, NodeRow> {
        &self.rows
    }

    fn insert(&mut self, row: NodeRow, indexes_meta: bool) {
        let key = row.node.name.folded();
        let node = Arc::clone(&row.node);
        let old = self.rows.insert(Arc::clone(&key), row).map(|old| old.node);
        match &old {
            Some(old) if Arc::ptr_eq(old, &node) => return,
            Some(old) => self.forget(old, &key),
            None => {}
        }
        if indexes_meta {
            self.index_meta(&key, old.as_deref(), Some(&node));
        }
        self.by_address.insert(parse_ip(&node.address), &key, &node);
        self.by_domain.extend(domain_key(&node).map(|name| (name, Arc::clone(&node))));
        if let Some(id) = node.id {
            self.by_id.insert(id, key);
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<NodeRow> {
        let (key, row) = self.rows.remove_with_key(key)?;
        self.forget(&row.node, &key);
        self.index_meta(&key, Some(&row.node), None);
        Some(row)
    }

    fn index_meta(&mut self, key: &Arc<str>, old: Option<&Node>, new: Option<&Node>) {
        if old.map(|node| &node.meta) != new.map(|node| &node.meta) {
            self.by_meta.remove(old.into_iter().flat_map(pair_hashes), key);
            self.by_meta.insert(new.into_iter().flat_map(pair_hashes), key, &());
        }
    }

    /// Takes the index of another version of this table, and updates it for the rows that differ.
    fn repair_meta_index(&mut self, other: Self) {
        self.by_meta = other.by_meta;
        for (key, old, new) in differences(&other.rows, &self.rows.clone()) {
            self.index_meta(key, old.map(|row| &*row.node), new.map(|row| &*row.node));
        }
    }

    /// Something on the node changed.
    pub(crate) fn bump(&mut self, key: &str, index: Index) {
        if let Some(row) = self.rows.get_mut(key) {
            row.index = index;
        }
    }

    fn forget(&mut self, node: &Node, key: &Arc<str>) {
        self.by_address.remove(parse_ip(&node.address), key);
        if let Some(name) = domain_key(node) {
            self.by_domain.remove(&name);
        }
        if let Some(id) = node.id.filter(|id| self.by_id.get(id) == Some(key)) {
            self.by_id.remove(&id);
        }
    }
}
