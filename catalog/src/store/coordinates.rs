//! The table of coordinates: at most one per node, removed with it.

use super::apply::Change;
use super::{Store, Watch};
use crate::model::{Index, NodeCoordinate, folded};
use imbl::OrdMap;
use std::sync::Arc;

/// Coordinates by folded node name.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Coordinates {
    rows: OrdMap<Arc<str>, Arc<NodeCoordinate>>,
    /// The index of the table's last change.
    pub(crate) index: Index,
}

impl Coordinates {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<NodeCoordinate>> {
        self.rows.get(key)
    }

    pub(crate) fn rows(&self) -> &OrdMap<Arc<str>, Arc<NodeCoordinate>> {
        &self.rows
    }

    pub(crate) fn insert(&mut self, row: Arc<NodeCoordinate>) {
        self.rows.insert(row.node.folded(), row);
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Arc<NodeCoordinate>> {
        self.rows.remove(key)
    }
}

impl Store {
    /// Sets a node's coordinate. An unknown node is ignored, not refused: the sender may only be behind.
    pub(super) fn set_coordinate(&mut self, update: &NodeCoordinate, change: &mut Change) {
        let Some(row) = self.nodes.get(&folded(&update.node)) else { return };
        let update = NodeCoordinate { node: row.node.name.clone(), coordinate: update.coordinate };
        if self.coordinates.get(&folded(&update.node)).is_some_and(|old| **old == update) {
            return;
        }
        self.coordinates.insert(Arc::new(update));
        self.coordinates.index = change.index;
        change.touch(Watch::Coordinates);
    }

    /// Removes the coordinate of a node that is being removed.
    pub(super) fn remove_coordinate(&mut self, key: &str, change: &mut Change) {
        if self.coordinates.remove(key).is_some() {
            self.coordinates.index = change.index;
            change.touch(Watch::Coordinates);
        }
    }
}
