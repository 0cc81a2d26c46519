//! Reads of coordinates, and sorting by network distance.

use super::Rows;
use crate::acl::Authorizer;
use crate::model::{Index, NodeCoordinate, folded};
use crate::store::Store;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn all(store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<Arc<NodeCoordinate>>) {
    let readable = |row: &&Arc<NodeCoordinate>| permissions.node_read(&row.node);
    (store.coordinates.index, store.coordinates.rows().values().filter(readable).cloned().collect())
}

pub(super) fn of_node(store: &Store, name: &str, permissions: &dyn Authorizer) -> (Index, Vec<Arc<NodeCoordinate>>) {
    let row = store.coordinates.get(&folded(name)).filter(|row| permissions.node_read(&row.node));
    (store.coordinates.index, row.cloned().into_iter().collect())
}

impl Rows {
    /// Sorts rows by the estimated round-trip time from the node `from`. The sort is stable, and nodes without a
    /// coordinate come last. If `from` has none, the order is unchanged.
    pub fn sort_by_nearness(&mut self, store: &Store, from: &str) {
        let distance = |node: &str| round_trip(store, from, node);
        match self {
            Self::Nodes(nodes) => nodes.sort_by_cached_key(|node| distance(&node.name)),
            Self::Instances(instances) => instances.sort_by_cached_key(|instance| distance(&instance.node.name)),
            Self::Checks(checks) => checks.sort_by_cached_key(|check| distance(&check.node)),
            Self::Services(_)
            | Self::Mesh(_)
            | Self::Node(_)
            | Self::Dump(_)
            | Self::Standings(_)
            | Self::Troubles(_)
            | Self::Journal(_)
            | Self::Coordinates(_)
            | Self::KvEntry(_)
            | Self::KvEntries(_)
            | Self::Keys(_)
            | Self::Sessions(_)
            | Self::PreparedQueries(_)
            | Self::Executed(_)
            | Self::Txn(_)
            | Self::Authority(_)
            | Self::Acl(_)
            | Self::Invitations(_)
            | Self::Machines(_)
            | Self::Transitions(_) => {}
        }
    }
}

/// The estimated round-trip time between two nodes; `Duration::MAX` if either has no coordinate.
pub(super) fn round_trip(store: &Store, from: &str, to: &str) -> Duration {
    match (store.coordinate(from), store.coordinate(to)) {
        (Some(from), Some(to)) => from.coordinate.round_trip(&to.coordinate),
        _ => Duration::MAX,
    }
}
