//! Which node or instance looks up which service, as reported by agents.

use super::apply::Change;
use super::key::{Key, Parts, at};
use super::{Refusal, Store, Watch};
use crate::command::EVICTION_LEVEL;
use crate::model::{Attribution, Dependency, Index, NodeName};
use imbl::OrdMap;
use std::ops::Bound;
use std::sync::Arc;

/// How long a dependency stays valid after it was reported, in ms of log time. Agents repeat their reports at half this
/// interval.
const VALID_FOR_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of dependencies of one node. Before [`EVICTION_LEVEL`], further ones are ignored.
const PER_NODE_MAX: usize = 512;

/// The log time at which each dependency was last reported. The key is the node, the encoded [`Attribution`], and the
/// service that is looked up.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Dependencies {
    rows: OrdMap<Key<3>, u64>,
    /// The index at which a dependency was last added or removed.
    pub(crate) index: Index,
}

impl Dependencies {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) const fn rows(&self) -> &OrdMap<Key<3>, u64> {
        &self.rows
    }

    /// The keys of the dependencies that are valid at this log time.
    pub(crate) fn iter(&self, now_ms: u64) -> impl Iterator<Item = &[Arc<str>; 3]> {
        self.reports(now_ms).map(|(key, _)| key)
    }

    /// As [`Self::iter`], each with the log time of its last report.
    pub(super) fn reports(&self, now_ms: u64) -> impl Iterator<Item = (&[Arc<str>; 3], u64)> {
        let valid = self.rows.iter().filter(move |(_, reported_ms)| is_valid(**reported_ms, now_ms));
        valid.map(|(key, reported_ms)| (&key.0, *reported_ms))
    }

    /// As [`Self::iter`], of one node.
    pub(crate) fn of_node(&self, node: &str, now_ms: u64) -> impl Iterator<Item = &[Arc<str>; 3]> {
        self.under(node).filter(move |(_, reported_ms)| is_valid(**reported_ms, now_ms)).map(|(key, _)| &key.0)
    }

    pub(super) fn insert(&mut self, names: [Arc<str>; 3], reported_ms: u64) {
        self.rows.insert(Key(names), reported_ms);
    }

    /// Removes a node's dependencies that were last reported before this log time. Returns whether there were any.
    fn remove_before(&mut self, node: &str, before_ms: u64) -> bool {
        let old = self.under(node).filter(|(_, reported_ms)| **reported_ms < before_ms);
        let old: Vec<Key<3>> = old.map(|(key, _)| key.clone()).collect();
        for key in &old {
            self.rows.remove(key as &dyn Parts<3>);
        }
        !old.is_empty()
    }

    fn under(&self, node: &str) -> impl Iterator<Item = (&Key<3>, &u64)> {
        let low = [node, "", ""];
        let from = self.rows.range::<_, dyn Parts<3>>((Bound::Included(&low as &dyn Parts<3>), Bound::Unbounded));
        from.take_while(move |(key, _)| *key.0[0] == *node)
    }
}

const fn is_valid(reported_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(reported_ms) < VALID_FOR_MS
}

impl Store {
    /// Records the dependencies that a node's agent has reported.
    pub(super) fn record_dependencies(
        &mut self,
        node: &NodeName,
        on: &[Dependency],
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let key = node.folded();
        let now_ms = self.time_ms;
        if self.nodes.get(&key).is_none() {
            return Err(Refusal::MissingNode { node: node.clone() });
        }

        let mut changed = self.dependencies.remove_before(&key, now_ms.saturating_sub(VALID_FOR_MS - 1));
        // An empty report removes expired misses (failed look-ups). The leader sends one while there are misses.
        if on.is_empty() {
            for miss in self.removable_misses() {
                changed |= self.dependencies.rows.remove(&miss as &dyn Parts<3>).is_some();
            }
        }

        let mut free_slots = if self.feature_level >= EVICTION_LEVEL {
            PER_NODE_MAX
        } else {
            PER_NODE_MAX.saturating_sub(self.dependencies.under(&key).count())
        };
        for Dependency { by, service } in on {
            let names = [Arc::clone(&key), by.folded(), service.folded()];
            if at(&self.dependencies.rows, &names.each_ref().map(|name| &**name)).is_none() {
                let Some(left) = free_slots.checked_sub(1) else { continue };
                free_slots = left;
                changed = true;
            }
            self.dependencies.insert(names, now_ms);
        }

        self.evict_dependencies(&key);
        self.dependencies_changed(changed, change);
        Ok(())
    }

    /// Evicts a node's excess dependencies: first those whose instance or service is gone, then the oldest. Rows
    /// attributed to a service count as gone, because servers of earlier releases must evict the same rows.
    fn evict_dependencies(&mut self, node: &str) {
        let excess = self.dependencies.under(node).count().saturating_sub(PER_NODE_MAX);
        if excess == 0 {
            return;
        }
        let mut rows: Vec<_> = self
            .dependencies
            .under(node)
            .map(|(key, reported_ms)| (self.is_live_dependency(&key.0), *reported_ms, key.clone()))
            .collect();
        rows.sort_unstable();
        for (.., key) in &rows[..excess] {
            self.dependencies.rows.remove(key as &dyn Parts<3>);
        }
    }

    fn is_live_dependency(&self, [node, by, service]: &[Arc<str>; 3]) -> bool {
        (by.is_empty() || self.services.get(node, by).is_some()) && self.services.of_name(service).next().is_some()
    }

    /// The folded names of the nodes that have no room for all their live dependencies.
    pub(crate) fn nodes_at_dependency_limit(&self) -> Vec<&Arc<str>> {
        let rows: Vec<_> = self.dependencies.iter(self.time_ms).collect();
        let full = rows.chunk_by(|a, b| a[0] == b[0]).filter(|rows| rows.len() >= PER_NODE_MAX);
        let is_live = |row: &[Arc<str>; 3]| match Attribution::decode(&row[1]) {
            Attribution::Service(name) | Attribution::Probable(name) => {
                [name, &row[2]].iter().all(|name| self.services.of_name(name).next().is_some())
            }
            Attribution::Node | Attribution::Instance(_) => self.is_live_dependency(row),
            Attribution::Miss(_) | Attribution::Evidence | Attribution::Outage | Attribution::Recovery => false,
        };
        let drops_live =
            |rows: &&[&[Arc<str>; 3]]| self.feature_level < EVICTION_LEVEL || rows.iter().all(|row| is_live(row));
        full.filter(drops_live).map(|rows| &rows[0][0]).collect()
    }

    /// Removes the dependencies of a node that is being removed.
    pub(super) fn remove_dependencies(&mut self, node: &str, change: &mut Change) {
        let changed = self.dependencies.remove_before(node, u64::MAX);
        self.dependencies_changed(changed, change);
    }

    fn dependencies_changed(&mut self, changed: bool, change: &mut Change) {
        if changed {
            self.dependencies.index = change.index;
            change.touch(Watch::Dependencies);
        }
    }
}
