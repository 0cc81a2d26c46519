//! The services that callers cannot use: those that are down, and those that have lost their last instance.
//!
//! No table lists the services that once had instances. The journal, the dependencies and the retention table give
//! evidence of that for a while; without it, a service counts as never having existed. A removed instance leaves no
//! status either, so the leader records outages and recoveries in the table of dependencies.

use super::Store;
use super::key::Key;
use super::retention::State;
use crate::command::ENROLMENT_LEVEL;
use crate::health::Settings;
use crate::mesh::Kind;
use crate::model::{Attribution, Dependency, Event, EventKind, Index, SERVERS_SERVICE, Service, Status, Turn, folded};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a reported miss (a look-up that found no healthy instance) is valid, in ms of log time. Agents repeat it at
/// a third of this interval. It is shorter than the alert's delay, so a single report fires no alert.
const MISS_VALID_FOR_MS: u64 = 90_000;

/// Why every instance of a service is critical, by its own checks or by those of its proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    Failure,
    /// All instances are in maintenance.
    Maintenance,
}

/// The failed look-ups of one service.
#[derive(Default)]
pub(crate) struct Misses {
    /// The look-ups that keep finding no healthy instance, as keys of dependencies.
    pub(crate) lookups: Vec<[Arc<str>; 3]>,
    /// Log times of the last failed look-up's report (`reported_ms`), and of the leader's last records of an outage
    /// (`outage_ms`) and a recovery (`recovery_ms`).
    reported_ms: Option<u64>,
    outage_ms: Option<u64>,
    recovery_ms: Option<u64>,
}

impl Misses {
    /// The log time from which the service was down for its callers, unless it has recovered.
    pub(crate) fn down_since_ms(&self) -> Option<u64> {
        self.outage_ms.filter(|outage_ms| Some(*outage_ms) > self.recovery_ms)
    }
}

/// Caches whether each large service is down, so that its instances are visited again only after it changes.
#[derive(Debug, Default)]
pub struct OutageCache(BTreeMap<Arc<str>, (Index, Option<Outage>)>);

impl OutageCache {
    const INSTANCES_MIN: u32 = 16;
    const SERVICES_MAX: usize = 4096;

    fn outage(&mut self, store: &Store, name: &Arc<str>) -> Option<Outage> {
        let Some(row) = store.services.name(name).filter(|row| row.instances >= Self::INSTANCES_MIN) else {
            self.0.remove(name);
            return store.outage(name);
        };
        let index = row.index.max(store.restore_index).max(store.proxies_index(name));
        if let Some((_, outage)) = self.0.get(name).filter(|(examined, _)| *examined == index) {
            return *outage;
        }

        if self.0.len() >= Self::SERVICES_MAX {
            self.0.clear();
        }
        let outage = store.outage(name);
        self.0.insert(Arc::clone(name), (index, outage));
        outage
    }
}

/// The services whose outage or recovery the leader may have to record, each with whether its outage is recorded.
pub struct OutageWatch(Vec<(Arc<str>, bool)>);

impl OutageWatch {
    pub fn new(store: &Store) -> Self {
        let services = store.misses().into_iter().filter_map(|(name, misses)| {
            let is_recorded = misses.down_since_ms().is_some();
            // Ignore misses from before the last recovery: the next failure may be harmless, such as the end of a job.
            let is_missed = misses.reported_ms > misses.recovery_ms;
            (is_recorded || is_missed).then_some((name, is_recorded))
        });
        Self(services.collect())
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The outage and recovery records that the leader must write, given the current `store`.
    pub fn due_records(&self, store: &Store, cache: &mut OutageCache) -> Vec<Dependency> {
        let record = |(name, is_recorded): &(Arc<str>, bool)| {
            let by = match cache.outage(store, name) {
                Some(Outage::Failure) if !is_recorded => Attribution::Outage,
                None if !store.lacks_instances(name) => Attribution::Recovery,
                _ => return None,
            };
            Some(Dependency { by: by.encode(), service: Arc::clone(name).into() })
        };
        self.0.iter().filter_map(record).collect()
    }
}

impl Store {
    /// Drops from `report` the failed look-ups that would affect no trouble, to avoid writes. Every agent may report a
    /// mistyped name, so only this node's dependencies are searched for evidence that the service existed.
    pub fn discard_unfounded_misses(&self, node: &str, report: &mut Vec<Dependency>, cache: &mut OutageCache) {
        let is_miss = |row: &Dependency| matches!(Attribution::decode(&row.by), Attribution::Miss(_));
        let node = folded(node);
        let looked_up = self.dependencies.of_node(&node, self.time_ms).map(|[.., service]| &**service);
        let lost = self.lost_among(report.iter().filter(|row| is_miss(row)).map(|row| row.service.folded()), looked_up);
        let mut is_founded = |name: Arc<str>| {
            (lost.contains(&name) || cache.outage(self, &name) == Some(Outage::Failure)) && !self.is_optional(&name)
        };
        report.retain(|row| !is_miss(row) || is_founded(row.service.folded()));
    }

    /// Whether any failed look-up is recorded that has yet to expire or be removed. Both need a write to the log.
    pub fn has_misses(&self) -> bool {
        let has_recent = self.dependencies.reports(self.time_ms).any(|([_, by, _], reported_ms)| {
            matches!(Attribution::decode(by), Attribution::Miss(_)) && self.is_recent_miss(reported_ms)
        });
        has_recent || !self.removable_misses().is_empty()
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
    /// Why the service with this folded name is down; `None` if it has no instance, or one that is not critical.
    /// Retained instances count with their true status.
    pub(crate) fn outage(&self, name: &str) -> Option<Outage> {
        let mut outage = None;
        for instance in self.proxied_instances(name) {
            if !instance.is_critical(self) {
                return None;
            }
            if outage != Some(Outage::Failure) {
                outage = Some(if instance.is_in_maintenance(self) { Outage::Maintenance } else { Outage::Failure });
            }
        }
        outage
    }

    /// The services that have an [outage](Self::outage), by their folded names. It counts the rows that the critical checks
    /// affect, which is cheaper than looking up the checks of each instance.
    pub(crate) fn services_with_outage(&self) -> Vec<(Arc<str>, Outage)> {
        let critical = Vec::from_iter(self.checks.failing().filter(|check| check.status == Status::Critical));
        let mut counts = BTreeMap::<_, u32>::new();
        let mut count = |row: &Arc<Service>| *counts.entry(row.owner().folded()).or_default() += 1;
        for on_node in critical.chunk_by(|a, b| folded(&a.node) == folded(&b.node)) {
            let node = &on_node[0].node;
            if on_node.iter().any(|check| check.service_id.is_empty()) {
                self.services_of(node).for_each(&mut count);
            } else {
                // One instance may have several critical checks.
                let ids = BTreeSet::from_iter(on_node.iter().map(|check| folded(&check.service_id)));
                ids.iter().filter_map(|id| self.service(node, id)).for_each(&mut count);
            }
        }

        counts.retain(|name, count| self.services.name(name).is_none_or(|row| *count >= row.instances));
        counts.into_keys().filter_map(|name| self.outage(&name).map(|outage| (name, outage))).collect()
    }

    /// The last change of the proxies of the service with this folded name, or a later index.
    fn proxies_index(&self, name: &str) -> Index {
        let mut last = None;
        let names = self.services.in_mesh(name).map(|row| &row.name).filter(|name| last.replace(*name) != Some(*name));
        let rows = names.filter_map(|name| self.services.name(&folded(name)));
        rows.map(|row| row.index).fold(self.services.extinct, Index::max)
    }

    /// The failed look-ups and outage records of each service, by its folded name.
    pub(crate) fn misses(&self) -> BTreeMap<Arc<str>, Misses> {
        let mut services = BTreeMap::<_, Misses>::new();
        for ([node, by, service], reported_ms) in self.dependencies.reports(self.time_ms) {
            // Accept outage and recovery records only from a server's node, so that a client agent cannot forge them.
            let is_of_server = || self.services.get(node, SERVERS_SERVICE).is_some();
            match Attribution::decode(by) {
                Attribution::Miss(by) if self.is_recent_miss(reported_ms) => {
                    let lookup = [Arc::clone(node), by.into(), Arc::clone(service)];
                    let misses = services.entry(Arc::clone(service)).or_default();
                    misses.lookups.push(lookup);
                    misses.reported_ms = misses.reported_ms.max(Some(reported_ms));
                }
                Attribution::Outage if is_of_server() => {
                    let misses = services.entry(Arc::clone(service)).or_default();
                    misses.outage_ms = misses.outage_ms.max(Some(reported_ms));
                }
                Attribution::Recovery if is_of_server() => {
                    let misses = services.entry(Arc::clone(service)).or_default();
                    misses.recovery_ms = misses.recovery_ms.max(Some(reported_ms));
                }
                _ => {}
            }
        }
        services
    }

    /// Whether a minimum of 0 declares that the service with this folded name may have no instance.
    pub fn is_optional(&self, name: &str) -> bool {
        let entry = self.config_entries().get(Kind::ServiceDefaults, name);
        entry.is_some_and(|row| Settings::declares_optional(row.entry.meta()))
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

    /// The keys of the misses (look-ups that found no healthy instance) that have expired. The caller removes them,
    /// which wakes blocking queries. Empty below `ENROLMENT_LEVEL`, since earlier releases keep misses for a day.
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

    pub(crate) fn lacks_instances(&self, name: &str) -> bool {
        self.services.name(name).is_none() && self.services.in_mesh(name).next().is_none()
    }

    /// The services among these folded names that had instances, and have none now. A service is known to have had
    /// instances if the journal or `evidence` names it.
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
