//! The initial local state: definitions in configuration files, then the records of the last process.

use super::change::Refused;
use super::effect::{Effect, Write};
use super::record::{Record, RecordKey, RecordKind};
use super::sidecar::is_sidecar;
use super::spec::ServiceSpec;
use super::state::{Key, Local};
use super::validate::{Origin, check_removal};
use crate::checks::{CheckSpec, Placement};
use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, ServiceId};
use lictor_catalog::shared_node::CheckReplacement;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Local {
    /// Applies the definitions of the configuration files. When called again, definitions that no longer exist are
    /// removed. A definition in a file overrides a registration with the same id. Checks that cannot be run are left
    /// out, and returned with the reason.
    pub fn define(
        &mut self,
        now: Instant,
        services: Vec<ServiceSpec>,
        checks: Vec<CheckSpec>,
        effects: &mut Vec<Effect>,
    ) -> Vec<(CheckId, Refused)> {
        let mut refused = Vec::new();
        let keys: BTreeSet<Key> = services.iter().map(|spec| spec.service.id.folded()).collect();
        let check_keys: BTreeSet<Key> =
            services.iter().flat_map(|spec| &spec.checks).chain(&checks).map(|check| check.id.folded()).collect();
        self.remove_undefined(&keys, &check_keys, effects);

        // Sidecars without a port come last, so that they avoid the ports of all others.
        let (unassigned, services): (Vec<_>, Vec<_>) = services.into_iter().partition(ServiceSpec::needs_port);
        for mut spec in services.into_iter().chain(unassigned) {
            if let Err(why) = self.assign_port(&mut spec) {
                effects.push(Effect::Warn(format!("the sidecar {:?} is left out: {why}", spec.service.id)));
                continue;
            }

            spec.checks.retain(|check| match self.ensure_runnable(check, Origin::File) {
                Ok(()) => true,
                Err(why) => {
                    refused.push((check.id.clone(), why));
                    false
                }
            });

            self.remove_overridden_record(RecordKind::Service, &spec.service.id.folded(), effects);
            for check in &spec.checks {
                self.remove_overridden_record(RecordKind::Check, &check.id.folded(), effects);
            }
            let sidecar = is_sidecar(&spec.service).then(|| spec.service.id.folded());
            self.put_service(now, spec, CheckReplacement::None, Origin::File, effects);
            if let Some(key) = sidecar {
                self.mark_sidecar(&key);
            }
        }

        for spec in checks {
            if let Err(why) = self.ensure_runnable(&spec, Origin::File) {
                refused.push((spec.id, why));
                continue;
            }

            self.remove_overridden_record(RecordKind::Check, &spec.id.folded(), effects);
            let id = spec.id.clone();
            let service = spec.service_id.to_string();
            if !self.put_check(now, Arc::new(spec), Placement::Standalone, Origin::File, effects) {
                refused.push((id, Refused::NoSuchServiceForCheck(service)));
            }
        }

        self.settle(now, effects);
        refused
    }

    fn remove_undefined(&mut self, services: &BTreeSet<Key>, checks: &BTreeSet<Key>, effects: &mut Vec<Effect>) {
        let gone = |from_file: bool, key: &Key, defined: &BTreeSet<Key>| from_file && !defined.contains(key);
        let undefined: Vec<Key> = self
            .services
            .iter()
            .filter(|(key, entry)| gone(entry.from_file, key, services))
            .map(|(key, _)| Arc::clone(key))
            .collect();
        for key in &undefined {
            let writes: Vec<Write> = self.checks_of(key).flat_map(|check| check_removal(check)).collect();
            if self.options.persist && !writes.is_empty() {
                effects.push(Effect::Persist { ticket: None, writes });
            }
            self.remove_service(key, effects);
        }

        let undefined: Vec<Key> = self
            .checks
            .iter()
            .filter(|(key, entry)| gone(entry.from_file, key, checks))
            .map(|(key, _)| Arc::clone(key))
            .collect();
        for key in &undefined {
            if self.options.persist {
                effects.push(Effect::Persist { ticket: None, writes: check_removal(key).into() });
            }
            self.remove_check(key, effects);
        }
    }

    /// Removes the record of a registration that a file has replaced.
    fn remove_overridden_record(&self, kind: RecordKind, key: &Key, effects: &mut Vec<Effect>) {
        let persisted = match kind {
            RecordKind::Service => self.services.get(key).is_some_and(|entry| !entry.from_file),
            RecordKind::Check | RecordKind::CheckState => self.checks.get(key).is_some_and(|entry| !entry.from_file),
            RecordKind::Ports | RecordKind::ServiceState => false,
        };
        if persisted && self.options.persist {
            let writes = vec![Write::Remove(RecordKey::new(kind, key))];
            effects.push(Effect::Persist { ticket: None, writes });
        }
    }

    /// Restores the records of the last process, each given with its name. Damaged ones are logged and left in place;
    /// those that a configuration file overrides, and those of services that no longer exist, are removed. Called once,
    /// after the first [`Local::define`].
    pub fn restore(&mut self, now: Instant, records: Vec<(String, Vec<u8>)>, effects: &mut Vec<Effect>) {
        let mut checks = Vec::new();
        let mut states = Vec::new();
        let mut service_states = Vec::new();
        let mut maintenance_records = Vec::new();
        let mut writes = Vec::new();
        let mut orphans = Vec::new();
        let mut damaged = false;

        for (name, content) in &records {
            match Record::decode(content) {
                Ok(Record::Service { service, token, is_sidecar }) => {
                    let key = service.id.folded();
                    if self.services.contains_key(&key) {
                        writes.push(Write::Remove(RecordKey::new(RecordKind::Service, &key)));
                    } else {
                        let token = token.reveal().to_owned();
                        let spec = ServiceSpec { service: *service, token, checks: Vec::new(), warnings: Vec::new() };
                        self.put_service(now, spec, CheckReplacement::None, Origin::Api, effects);
                        if is_sidecar {
                            self.mark_sidecar(&key);
                        }
                    }
                }
                Ok(Record::Check { spec, placement }) => checks.push((*spec, placement)),
                Ok(Record::Maintenance { service_id, reason, drain }) => {
                    maintenance_records.push((service_id, reason, drain))
                }
                Ok(Record::State(state)) => states.push(state),
                Ok(Record::ServiceState(state)) => service_states.push(state),
                // `set_ports` has already read this record.
                Ok(Record::Ports(_)) => {}
                Err(bad) => {
                    damaged = true;
                    effects.push(Effect::Warn(format!("the record {name} is skipped and left in place: {bad}")));
                }
            }
        }

        self.ports.reserved = None;
        self.exposure.is_stale = true;
        for state in service_states {
            self.restore_service_state(state);
        }
        for (spec, placement) in checks {
            self.restore_check(now, spec, placement, &mut writes, &mut orphans, effects);
        }
        for (service_id, reason, drain) in maintenance_records {
            let service = ServiceId::from(service_id);
            if !self.restore_maintenance(now, &service, &reason, drain, &mut writes) {
                orphans.extend(check_removal(&CheckId::maintenance_of(&service)));
            }
        }
        for state in states {
            if !self.restore_status(now, &state) {
                orphans.push(Write::Remove(RecordKey::new(RecordKind::CheckState, &state.id)));
            }
        }

        // Keep orphaned records if any record is damaged: the damaged one may be their service.
        if !damaged {
            writes.extend(orphans);
        }
        if self.options.persist && !writes.is_empty() {
            effects.push(Effect::Persist { ticket: None, writes });
        }

        self.is_restored = true;
        self.scheduler.mark_restored();
        for key in self.checks.keys() {
            self.persist_first_status(key, effects);
        }
        self.timer(now, effects);
        merge_writes(&BTreeMap::from_iter(records), effects);
    }

    fn restore_check(
        &mut self,
        now: Instant,
        spec: CheckSpec,
        placement: Placement,
        writes: &mut Vec<Write>,
        orphans: &mut Vec<Write>,
        effects: &mut Vec<Effect>,
    ) {
        let id = spec.id.clone();
        if self.checks.contains_key(&id.folded()) {
            writes.push(Write::Remove(RecordKey::new(RecordKind::Check, &id)));
            return;
        }
        // Scripts may have been disabled since: the record stays on disk in case they are enabled again, but the check
        // does not run.
        if let Err(why) = self.ensure_runnable(&spec, Origin::Api) {
            effects.push(Effect::Warn(format!("the stored check {id:?} is not restored: {why}")));
            return;
        }
        if !self.put_check(now, Arc::new(spec), placement, Origin::Api, effects) {
            orphans.extend(check_removal(&id));
        }
    }
}

/// Merges the writes of a start into one batch, without those that would change no stored record.
fn merge_writes(stored: &BTreeMap<String, Vec<u8>>, effects: &mut Vec<Effect>) {
    let mut newest = BTreeMap::new();
    effects.retain_mut(|effect| {
        let Effect::Persist { ticket: None, writes } = effect else { return true };
        newest.extend(writes.drain(..).map(|write| (write.key().name(), write)));
        false
    });
    newest.retain(|name, write| match write {
        Write::Put { content, .. } => stored.get(name) != Some(content),
        Write::Remove(_) => stored.contains_key(name),
    });
    if !newest.is_empty() {
        effects.push(Effect::Persist { ticket: None, writes: newest.into_values().collect() });
    }
}
