//! Deregistrations that no local client has requested: of services that stay critical, and those requested through
//! another agent.

use super::change::Change;
use super::credential::Credential;
use super::effect::Effect;
use super::state::{Key, Local, LocalCheck, LocalService};
use super::sync::same_service;
use crate::checks::{DEREGISTER_AFTER_MIN, Kind};
use lictor_base::time::Instant;
use lictor_catalog::command::{Command, Register};
use lictor_catalog::model::ServiceId;
use lictor_catalog::{Check, Index, Node, Service};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often critical services are checked for removal.
const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum age of a removal request. After that, its sender is gone and the instance may have been deployed again.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(60);
const EXPIRED: &str =
    "by its clock, the request is over a minute old; check the clocks of that machine and of the leader";
const OTHER_SERVICE: &str = "it has another service under this ID";
const REGISTERED_AGAIN: &str = "it was registered again after this request";
const FROM_FILE: &str = "it is defined in a configuration file; remove it there, and run `lictor reload`";

impl Local {
    /// Sets the `deregister_critical_service_after` of services that are registered over HTTP, and have none.
    pub fn set_default_deregister_after(&mut self, now: Instant, limit: Option<Duration>) {
        self.default_deregister_after = limit.map(|limit| limit.max(DEREGISTER_AFTER_MIN));
        if limit.is_some() {
            self.schedule_reaping(now);
        }
    }

    /// How long a check may be critical before its service is deregistered.
    fn deregister_after(&self, check: &LocalCheck) -> Option<Duration> {
        let spec = check.spec.as_ref()?;
        let key = spec.service_id.folded();
        let service = self.services.get(&key)?;

        let has_limit =
            |check: &Key| self.checks[check].spec.as_ref().is_some_and(|spec| spec.deregister_after.is_some());
        // The default skips sidecars, which go with their service, and aliases, which fail in maintenance too.
        let is_independent = !service.is_sidecar && !matches!(spec.kind, Kind::Alias { .. });
        let takes_default = || is_independent && !service.from_file && !self.checks_of(&key).any(has_limit);
        match (spec.deregister_after, self.default_deregister_after) {
            (None, Some(default)) if takes_default() => Some(default),
            (own, _) => own,
        }
    }

    /// Deregisters services with a check that has been critical for longer than its definition allows.
    pub(super) fn reap(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let limited = self.default_deregister_after.is_some()
            || self.checks.values().any(|check| self.deregister_after(check).is_some());
        self.reap_at = limited.then(|| now + REAP_INTERVAL);
        self.postpone_during_maintenance(now);

        let expired: BTreeMap<Key, ServiceId> = self
            .checks
            .iter()
            .filter(|(key, check)| {
                !self.flapping.contains(*key) && !self.protected.contains(&check.row.service_id.folded())
            })
            .map(|(_, check)| check)
            .filter(|check| {
                let critical_for = check.critical_since.map(|since| now.since(since));
                matches!((critical_for, self.deregister_after(check)), (Some(span), Some(limit)) if span > limit)
            })
            .map(|check| (check.row.service_id.folded(), check.row.service_id.clone()))
            .collect();

        for (key, id) in expired {
            // A sidecar has gone with its service.
            if !self.services.contains_key(&key) {
                continue;
            }
            effects.push(Effect::Warn(format!(
                "service {id:?} was critical for longer than its deregister_critical_service_after: deregistering it"
            )));
            if let Err(refused) = self.apply(now, Change::DeregisterService(id), effects) {
                effects.push(Effect::Warn(refused.to_string()));
            }
        }
    }

    /// Time in maintenance does not count towards the default limit: the operator has stopped the instance on purpose.
    fn postpone_during_maintenance(&mut self, now: Instant) {
        let marks = self.checks.values().filter(|check| check.spec.is_none());
        let services: BTreeSet<Key> = marks.map(|check| check.row.service_id.folded()).collect();
        for check in self.checks.values_mut().filter(|check| check.critical_since.is_some()) {
            let has_own_limit = check.spec.as_ref().is_some_and(|spec| spec.deregister_after.is_some());
            if !has_own_limit && (services.contains("") || services.contains(&check.row.service_id.folded())) {
                check.critical_since = Some(now);
            }
        }
    }

    pub(super) fn schedule_reaping(&mut self, now: Instant) {
        self.reap_at.get_or_insert(now + REAP_INTERVAL);
    }

    /// Deregisters the service named by a [removal request](Check::removal_request), or returns the write that says why
    /// not. `listed` is the service's row in the catalog.
    pub fn remove_on_request(
        &mut self,
        now: Instant,
        request: &Check,
        listed: &Service,
        effects: &mut Vec<Effect>,
    ) -> Option<(Command, Credential)> {
        let id = &request.service_id;
        let key = id.folded();
        self.adopt_tags(&key, &listed.tags);
        // Anti-entropy removes an instance that only the catalog has.
        let service = self.services.get(&key)?;

        let age = request.removal_requested_ms().map(|sent| Duration::from_millis(sent.abs_diff(self.unix_ms(now))));
        // Require the same name: the sender was authorized for the service that had this ID in the catalog.
        let output = if request.service_name != service.row.name {
            OTHER_SERVICE.to_owned()
        } else if service.from_file {
            FROM_FILE.to_owned()
        } else if age.is_none_or(|age| age > REQUEST_AGE_MAX) {
            EXPIRED.to_owned()
        } else if self.was_registered_after(service, request, listed) {
            REGISTERED_AGAIN.to_owned()
        } else {
            effects.push(Effect::Warn(format!("deregistering service {id:?}, as requested through the catalog")));
            self.apply(now, Change::DeregisterService(id.clone()), effects).err()?.to_string()
        };

        effects.push(Effect::Warn(format!(
            "service {id:?} is not deregistered as requested through the catalog: {output}"
        )));
        let checks = vec![Check { output, modify_index: Index(0), ..request.clone() }];
        let register = Register { node: Node::clone(&self.node), skip_node_update: true, service: None, checks };
        Some((Command::Register(Box::new(register)), self.credential_of(&key)))
    }

    /// Whether the service was registered again after the removal request. Only for an unchanged registration does this
    /// compare the clocks of two machines.
    fn was_registered_after(&self, service: &LocalService, request: &Check, listed: &Service) -> bool {
        let key = listed.id.folded();
        let is_staged = self.has_staged_registration(&key);
        let is_unsynced = !same_service(&service.row, listed) && !self.denied.contains(&key);
        let is_repeated = service.repeated_at.map(|at| self.unix_ms(at)) > request.removal_requested_ms();
        is_staged || is_unsynced || is_repeated || listed.modify_index > request.create_index
    }
}
