//! Removal of instances from discovery when their callers report failed requests: which services may report, and how
//! many instances they may remove.

use super::{CALLERS, Subject, Target};
use crate::command::LIVENESS_LEVEL;
use crate::mesh::Kind;
use crate::model::{Service, Status, folded};
use crate::store::{NodeRange, Store};
use std::sync::Arc;

/// Callers' failure reports may remove at most one in this many instances of a service from discovery.
const INSTANCES_PER_REMOVAL: usize = 3;

impl Store {
    /// The instances of a service, and its proxies.
    pub fn endpoints_of(&self, service: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        let name = folded(service);
        let proxies = self.services.in_mesh(&name).filter(|instance| instance.is_proxy());
        self.services.of_name(&name).chain(proxies)
    }

    pub fn caller_target(&self, instance: &Service) -> Option<Target> {
        self.target(&instance.node, Subject::Callers(instance.id.clone()))
    }

    /// The instances that are out of discovery because their callers have reported failures.
    pub fn removed_by_callers(&self) -> impl Iterator<Item = &Arc<Service>> {
        let critical = self.checks.with_status(Some(Status::Critical), NodeRange::ALL);
        critical
            .filter(|check| check.is_derived(CALLERS))
            .filter_map(|check| self.service(&check.node, &check.service_id))
    }

    /// The calling services whose failure reports may remove this instance from discovery.
    pub fn reporters_of(&self, instance: &Service) -> impl Iterator<Item = &str> + use<'_> {
        let defaults = self.config_entries().get(Kind::ServiceDefaults, &instance.owner().folded());
        defaults.into_iter().flat_map(|row| row.entry.reporters()).filter(|name| !name.is_empty())
    }

    /// How many more instances of this service callers' reports may remove from discovery; negative if over the limit.
    /// The limit is a third of those outside maintenance, and the service's minimum (at least 1) must still pass.
    pub fn removals_left(&self, instance: &Service) -> isize {
        if self.feature_level() < LIVENESS_LEVEL || self.reporters_of(instance).next().is_none() {
            return -1;
        }

        let service = instance.owner().folded();
        let mut active = 0_usize;
        let mut ignored = 0;
        let mut passing = 0;
        let mut removed = 0;
        for peer in self.endpoints_of(&service).filter(|peer| peer.is_proxy() == instance.is_proxy()) {
            let failing = Vec::from_iter(self.checks_affecting(peer).filter(|check| check.status != Status::Passing));
            let mut critical = failing.iter().filter(|check| check.status == Status::Critical);
            active += usize::from(!failing.iter().any(|check| check.id.is_maintenance()));
            ignored += usize::from(self.retention.ignores(peer));
            passing += usize::from(failing.is_empty());
            // An instance that also has another critical check does not count as removed by callers.
            removed += usize::from(
                critical.next().is_some_and(|check| check.is_derived(CALLERS)) && critical.next().is_none(),
            );
        }

        let counted = active.saturating_sub(ignored);
        let minimum = self.retention.settings.get(&service).map_or(0, |settings| settings.minimum(counted)).max(1);
        let difference = |allowed: usize, used: usize| allowed.cast_signed() - used.cast_signed();
        difference(active / INSTANCES_PER_REMOVAL, removed).min(difference(passing, minimum))
    }

    pub fn is_critical(&self, instance: &Service) -> bool {
        self.status_of(instance) == Status::Critical
    }

    /// Whether callers' failure reports may remove this instance from discovery now.
    pub(crate) fn is_removable(&self, instance: &Service) -> bool {
        !self.is_critical(instance) && self.removals_left(instance) > 0
    }
}
