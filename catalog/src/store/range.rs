//! Ranges of nodes, and the nodes on which two stores differ: what lets a reader repeat only the work that a change affects.

use super::Store;
use super::nodes::NodeRow;
use crate::diff::differences;
use imbl::OrdMap;
use std::ops::Bound;
use std::sync::Arc;

/// The nodes between two folded names.
#[derive(Clone, Copy, Debug)]
pub struct NodeRange<'a> {
    pub(super) start: &'a str,
    end: Bound<&'a str>,
}

impl<'a> NodeRange<'a> {
    /// Every node.
    pub const ALL: Self = Self { start: "", end: Bound::Unbounded };

    /// From `start` up to, but without, `end`.
    pub fn new(start: &'a str, end: Option<&'a str>) -> Self {
        Self { start, end: end.map_or(Bound::Unbounded, Bound::Excluded) }
    }

    pub(crate) const fn is_all(self) -> bool {
        self.start.is_empty() && matches!(self.end, Bound::Unbounded)
    }

    pub const fn only(node: &'a str) -> Self {
        Self { start: node, end: Bound::Included(node) }
    }

    /// Whether `node` lies before the range's end. The start is not checked.
    pub(super) fn reaches(self, node: &str) -> bool {
        match self.end {
            Bound::Included(end) => node <= end,
            Bound::Excluded(end) => node < end,
            Bound::Unbounded => true,
        }
    }
}

/// For each node of a store, the index of the last change to anything on it. It keeps no instances or checks in memory.
#[derive(Clone)]
pub struct NodeVersions {
    rows: OrdMap<Arc<str>, NodeRow>,
    restored: Option<u64>,
}

impl std::fmt::Debug for NodeVersions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NodeVersions({} nodes)", self.rows.len())
    }
}

impl Store {
    /// A snapshot of the nodes' indexes, for a later `changed_nodes`. Costs O(1).
    pub fn node_versions(&self) -> NodeVersions {
        NodeVersions { rows: self.nodes.rows().clone(), restored: self.restored }
    }

    /// The folded names, in order, of the nodes that were added, removed, or had anything on them changed since `other`
    /// was taken from a store of the same log. `None` if a restore lies between the two. Parts of the table that both
    /// share are skipped, so this costs what has changed.
    pub fn changed_nodes(&self, other: &NodeVersions) -> Option<Vec<Arc<str>>> {
        let names = || differences(&other.rows, self.nodes.rows()).map(|(name, ..)| Arc::clone(name)).collect();
        (self.restored == other.restored).then(names)
    }

    /// The folded names of the nodes in a range, in order.
    pub(crate) fn node_names<'a>(&'a self, range: NodeRange<'a>) -> impl Iterator<Item = &'a Arc<str>> {
        self.nodes.within(range).map(|(name, _)| name)
    }
}
