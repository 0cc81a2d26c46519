//! Finds a node in the views of other names, so that the targets of cached SRV records resolve without servers.
//!
//! An index is built at its first use, and dropped when its views change. Updates therefore do not pay for it, and it
//! lasts for a whole outage.

use super::remote::{RemoteKey, RemoteRows, RemoteView};
use super::{CachedRows, CachedView, Entries};
use lictor_base::time::Instant;
use lictor_catalog::{Node, Scope, Store};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Maps a node's scope (its name or address) to the key of the newest view that contains the node, and to its row.
pub(super) type NodeIndex<K> = HashMap<K, (K, Arc<Node>)>;

impl Entries {
    /// The node with this name or address, if another view is newer than the scope's own.
    pub(crate) fn newer_node(&mut self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        let own = self.views.get(scope).filter(|view| view.rows.is_some()).map(|view| view.index);
        if own >= Some(self.position.index) {
            return None;
        }
        let (source, node) = self.nodes.get_or_insert_with(|| index_views(&self.views)).get(scope)?;
        let view = self.views.get(source).filter(|view| Some(view.index) > own)?;
        Some(CachedRows { store: store_of(scope, node), age: view.confirmed.age(now), version: 0 })
    }

    /// As [`Self::remote`], for a node, from the newest view that has its row.
    pub(crate) fn remote_node(&mut self, key: &RemoteKey, now: Instant) -> Option<(RemoteRows, Duration)> {
        let (_, scope @ Scope::Node(_)) = key else { return None };
        let (source, node) = self.remote_nodes.get_or_insert_with(|| index_remote(&self.remote, now)).get(key)?;
        let view = self.remote.get(source)?;
        let rows = RemoteRows { store: store_of(scope, node), duration: Duration::ZERO, ..view.rows.clone() };
        Some((rows, view.requested.age(now)))
    }

    /// Removes the nodes that a newer view shows to be gone, so that no answer points to them.
    pub(crate) fn drop_removed_nodes(&self, scope: &Scope, rows: &mut CachedRows) {
        let Some(own) = self.views.get(scope).filter(|view| view.index < self.position.index) else { return };
        let shows_removal = |view: &CachedView| view.index > own.index && view.rows.is_some() && view.size() == 0;
        for node in Arc::clone(&rows.store).nodes() {
            if self.views.get(&scope_of(node)).is_some_and(shows_removal) {
                Arc::make_mut(&mut rows.store).drop_node(&node.name.folded());
            }
        }
    }
}

fn index_views(views: &HashMap<Scope, CachedView>) -> NodeIndex<Scope> {
    let mut oldest_first = Vec::from_iter(views);
    oldest_first.sort_unstable_by_key(|&(scope, view)| (view.index, view.confirmed, scope));
    let mut index = NodeIndex::new();
    for (scope, view) in oldest_first {
        for node in view.rows.iter().flat_map(|(store, _)| store.nodes()) {
            index.insert(scope_of(node), (scope.clone(), Arc::clone(node)));
            // Do not index the addresses from a prepared query: it may have its own token, and has shown only names.
            if let Ok(address) = node.address.parse()
                && !matches!(scope, Scope::Prepared(_))
            {
                index.insert(Scope::Address(address), (scope.clone(), Arc::clone(node)));
            }
        }
    }
    index
}

fn index_remote(views: &HashMap<RemoteKey, RemoteView>, now: Instant) -> NodeIndex<RemoteKey> {
    let mut oldest_first = Vec::from_iter(views.iter().filter(|((_, scope), _)| !matches!(scope, Scope::Node(_))));
    oldest_first.sort_unstable_by_key(|&(key, view)| (Reverse(view.rows.age_after(view.requested.age(now))), key));
    let mut index = NodeIndex::new();
    for (key, RemoteView { rows, .. }) in oldest_first {
        for node in rows.store.nodes() {
            index.insert((rows.datacenter.to_ascii_lowercase(), scope_of(node)), (key.clone(), Arc::clone(node)));
        }
    }
    index
}

fn scope_of(node: &Node) -> Scope {
    Scope::Node(node.name.to_ascii_lowercase())
}

fn store_of(scope: &Scope, node: &Arc<Node>) -> Arc<Store> {
    let mut store = Store::default().part(scope);
    store.add_node(node);
    Arc::new(store)
}
