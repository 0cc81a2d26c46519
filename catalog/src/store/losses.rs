//! The services that have lost their last instance, and are still needed.
//!
//! No table lists the names that once had instances. The journal, the dependencies and the retention table show it for a
//! while, and a name without such evidence counts as one that never existed.

use super::Store;
use super::key::Key;
use super::retention::State;
use crate::command::ENROLMENT_LEVEL;
use crate::model::{Attribution, Dependency, Event, EventKind, Turn, folded};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long the report of a miss stays valid, in ms of log time. Agents repeat it at a third of this interval. It is
/// shorter than the delay of the alert, so that one report for one service fires none.
const MISS_VALID_FOR_MS: u64 = 90_000;

/// Why a service without instances is still needed.
#[derive(Default)]
pub(crate) struct Loss {
    pub(crate) has_minimum: bool,
    /// The look-ups that keep finding no instance, as keys of dependencies.
    pub(crate) lookups: Vec<[Arc<str>; 3]>,
}

#[doc(hidden)]
impl Store {
    /// Removes the misses of names that have instances or never had any, so that those cause no writes. All agents may
    /// report a mistyped name, so only the dependencies of this node are searched.
    pub fn discard_unfounded_misses(&self, node: &str, report: &mut Vec<Dependency>) {
        let is_miss = |row: &Dependency| matches!(Attribution::decode(&row.by), Attribution::Miss(_));
        let node = folded(node);
        let looked_up = self.dependencies.of_node(&node, self.time_ms).map(|[.., service]| &**service);
        let lost = self.lost_among(report.iter().filter(|row| is_miss(row)).map(|row| row.service.folded()), looked_up);
        report.retain(|row| !is_miss(row) || lost.contains(&row.service.folded()));
    }

    /// Whether a trouble will end when the log's time advances, or an expired miss is to be removed.
    pub fn has_misses(&self) -> bool {
        self.misses().next().is_some() || !self.removable_misses().is_empty()
    }

    /// The folded names of the services that have a minimum, and have lost their last instance.
    pub fn lost_with_minimum(&self) -> BTreeSet<Arc<str>> {
        let with_minimum = self.retention.settings.iter().filter(|(_, settings)| settings.minimum(1) > 0);
        let looked_up = self.dependencies.iter(self.time_ms).map(|[.., service]| &**service);
        let departed = self.retention.rows.values().filter(|row| matches!(row.state, State::Departed(_)));
        self.lost_among(
            with_minimum.map(|(name, _)| Arc::clone(name)),
            looked_up.chain(departed.map(|row| &*row.pool.service)),
        )
    }
}

impl Store {
    /// By the folded name of the service.
    pub(crate) fn losses(&self) -> BTreeMap<Arc<str>, Loss> {
        let mut losses = BTreeMap::<_, Loss>::new();
        for name in self.lost_with_minimum() {
            losses.entry(name).or_default().has_minimum = true;
        }
        for lookup in self.misses() {
            losses.entry(Arc::clone(&lookup[2])).or_default().lookups.push(lookup);
        }
        losses
    }

    /// When an instance of each service was last removed, by folded name and in ms since 1970, as far as the journal knows.
    pub(crate) fn removal_times(&self) -> BTreeMap<Arc<str>, u64> {
        // The removal of a node does not list its instances.
        let mut removed_nodes = BTreeMap::new();
        for entry in self.journal.of(EventKind::Node) {
            if let Event::Node { node, turn: Turn::Went } = &entry.event {
                removed_nodes.insert((node.folded(), entry.index), entry.unix_ms);
            }
        }
        let mut seen = BTreeSet::new();
        let mut times = BTreeMap::new();
        for entry in self.journal.of(EventKind::Service) {
            let Event::Service { node, id, service, turn } = &entry.event else { continue };
            if !seen.insert((node.folded(), id.folded(), service.folded())) {
                continue;
            }
            let removed_ms = match (turn, removed_nodes.range((node.folded(), entry.index)..).next()) {
                (Turn::Went, _) => entry.unix_ms,
                (_, Some(((removed, _), unix_ms))) if *removed == node.folded() => *unix_ms,
                _ => continue,
            };
            let latest = times.entry(service.folded()).or_insert(removed_ms);
            *latest = removed_ms.max(*latest);
        }
        times
    }

    /// The rows of expired misses. Their removal wakes blocking queries. Earlier releases keep them for a day.
    pub(super) fn removable_misses(&self) -> Vec<Key<3>> {
        if self.feature_level < ENROLMENT_LEVEL {
            return Vec::new();
        }
        let misses = self
            .dependencies
            .rows()
            .iter()
            .filter(|(key, _)| matches!(Attribution::decode(&key.0[1]), Attribution::Miss(_)));
        misses.filter(|(_, reported_ms)| !self.is_recent_miss(**reported_ms)).map(|(key, _)| key.clone()).collect()
    }

    const fn is_recent_miss(&self, reported_ms: u64) -> bool {
        self.time_ms.saturating_sub(reported_ms) < MISS_VALID_FOR_MS
    }

    fn lacks_instances(&self, name: &str) -> bool {
        self.services.name(name).is_none() && self.services.in_mesh(name).next().is_none()
    }

    /// The node, caller and service of each valid miss.
    fn misses(&self) -> impl Iterator<Item = [Arc<str>; 3]> {
        self.dependencies.rows().iter().filter_map(|(key, reported_ms)| {
            let [node, by, service] = &key.0;
            let Attribution::Miss(by) = Attribution::decode(by) else { return None };
            let is_valid = self.is_recent_miss(*reported_ms);
            (is_valid && self.lacks_instances(service)).then(|| [Arc::clone(node), by.into(), Arc::clone(service)])
        })
    }

    /// Those of these folded names that had instances, and have none now. `evidence` adds to the names in the journal.
    fn lost_among<'a>(
        &'a self,
        names: impl Iterator<Item = Arc<str>>,
        evidence: impl Iterator<Item = &'a str>,
    ) -> BTreeSet<Arc<str>> {
        let mut empty: BTreeSet<_> = names.filter(|name| self.lacks_instances(name)).collect();
        let journaled = self.journal.of(EventKind::Service).filter_map(|entry| match &entry.event {
            Event::Service { service, .. } => Some(service.as_str()),
            _ => None,
        });
        let count = empty.len();
        evidence.chain(journaled).filter_map(|name| empty.take(&*folded(name))).take(count).collect()
    }
}
