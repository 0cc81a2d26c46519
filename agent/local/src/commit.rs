//! Applies changes. Every function here leaves services, checks, timers and anti-entropy's list of changes consistent.

use super::alias::target_of;
use super::change::{Change, Refused};
use super::contact::LastContact;
use super::effect::Effect;
use super::maintenance;
use super::spec::ServiceSpec;
use super::state::{Key, Local, LocalCheck, LocalService};
use super::validate::{Origin, check_removal};
use crate::checks::{CheckSpec, Flaps, Kind, Placement};
use lictor_base::date::rfc3339;
use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, ServiceId};
use lictor_catalog::shared_node::CheckReplacement;
use lictor_catalog::{Check, Status};
use std::sync::Arc;
use std::time::Duration;

impl Local {
    /// Applies a change that was validated, perhaps some time ago: what it depends on may be gone by now.
    pub(super) fn commit(&mut self, now: Instant, change: Change, effects: &mut Vec<Effect>) -> Result<(), Refused> {
        match change {
            Change::RegisterService { spec, replace_checks } => {
                self.commit_service(now, spec, replace_checks, effects);
                Ok(())
            }
            Change::RegisterSidecar { spec, replace_checks } => {
                let key = spec.service.id.folded();
                self.commit_service(now, spec, replace_checks, effects);
                self.mark_sidecar(&key);
                Ok(())
            }
            Change::RegisterCheck(spec) => {
                effects.extend(spec.warnings.iter().cloned().map(Effect::Warn));
                let id = spec.id.clone();
                let service = spec.service_id.to_string();
                if self.put_check(now, Arc::new(spec), Placement::Standalone, Origin::Api, effects) {
                    return Ok(());
                }
                // The service was removed while the check's record was being written.
                effects.push(Effect::Persist { ticket: None, writes: check_removal(&id).into() });
                Err(Refused::NoSuchServiceForCheck(service))
            }
            Change::DeregisterService(id) => {
                for key in self.sidecar_of(&id.folded()).into_iter().chain([id.folded()]) {
                    self.remove_service(&key, effects);
                }
                Ok(())
            }
            Change::DeregisterCheck(id) => {
                self.remove_check(&id.folded(), effects);
                Ok(())
            }
            Change::NodeMaintenance(Some(reason)) => {
                self.commit_maintenance(now, &ServiceId::default(), &reason, None, effects)
            }
            Change::ServiceMaintenance(id, Some(reason)) => self.commit_maintenance(now, &id, &reason, None, effects),
            Change::Drain(drain) => {
                self.commit_maintenance(now, &drain.service_id, &drain.reason, drain.duration, effects)?;
                self.mark_drain(now, &drain.service_id, drain.duration);
                Ok(())
            }
            Change::NodeMaintenance(None) => {
                self.remove_check(&CheckId::maintenance_of("").folded(), effects);
                Ok(())
            }
            Change::ServiceMaintenance(id, None) | Change::EndDrain(id) => {
                self.remove_check(&CheckId::maintenance_of(&id).folded(), effects);
                Ok(())
            }
            Change::InheritExposedChecks { proxy, is_enabled } => {
                self.exposure.inherit(proxy.folded(), is_enabled);
                Ok(())
            }
            // Reports of TTL checks need no disk and never wait.
            Change::UpdateCheck { .. } => Ok(()),
        }
    }

    /// Applies the changes that still wait for the disk to a service about to be deregistered, so that none revives it.
    pub(super) fn commit_staged(&mut self, now: Instant, service: &Key, effects: &mut Vec<Effect>) {
        let sidecar = self.sidecar_of(service);
        let is_removed = |key: Key| key == *service || Some(key) == sidecar;
        let staged = self.staged.iter().filter(|(_, change)| is_removed(self.service_of(change)));
        for ticket in Vec::from_iter(staged.map(|(ticket, _)| *ticket)) {
            if let Some(change) = self.staged.remove(&ticket) {
                // Ignore the error: a change can fail only because its service is missing.
                let _ = self.commit(now, change, effects);
            }
        }
    }

    fn commit_service(
        &mut self,
        now: Instant,
        spec: ServiceSpec,
        replace_checks: CheckReplacement,
        effects: &mut Vec<Effect>,
    ) {
        let requested = self.requested_state(&spec, replace_checks);
        self.put_service(now, spec, replace_checks, Origin::Api, effects);
        if let Some(state) = requested {
            self.apply_tag_state(state);
        }
    }

    fn commit_maintenance(
        &mut self,
        now: Instant,
        service: &ServiceId,
        reason: &str,
        duration: Option<Duration>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        if self.put_maintenance(now, service, reason, duration) {
            return Ok(());
        }
        effects.push(Effect::Persist { ticket: None, writes: check_removal(&CheckId::maintenance_of(service)).into() });
        Err(Refused::UnknownService(service.to_string()))
    }

    /// Adds or replaces a service and its checks. Existing checks keep their status.
    pub(super) fn put_service(
        &mut self,
        now: Instant,
        spec: ServiceSpec,
        replace_checks: CheckReplacement,
        origin: Origin,
        effects: &mut Vec<Effect>,
    ) {
        let stored = self.checks_of(&spec.service.id.folded());
        let replaced = self.replaced_among(stored, Self::is_embedded_now, &spec, replace_checks);
        let ServiceSpec { mut service, checks, token, warnings } = spec;
        if origin == Origin::Api {
            effects.extend(warnings.into_iter().map(Effect::Warn));
        }

        service.node = self.node.name.clone();
        let key = service.id.folded();
        let from_file = origin == Origin::File;
        let defined = self.define_tags(&key, &mut service);

        let old = self.services.get(&key).map(|entry| Arc::clone(&entry.row));
        let is_unchanged = old.as_ref().is_some_and(|old| **old == service);
        // Invalidate both IDs: the new one may differ in case, and the published map is keyed by the exact spelling.
        let ids = [old.as_ref().map(|old| old.id.clone()), Some(service.id.clone())];
        let row = match old {
            Some(old) if is_unchanged => old,
            _ => Arc::new(service),
        };

        self.exposure.define(&key, Some(&row));
        let repeated_at = is_unchanged.then_some(now);
        let old_credential = self.credential_of(&key);
        self.services
            .insert(Arc::clone(&key), LocalService { row, token, from_file, is_sidecar: false, defined, repeated_at });

        // Another token may be allowed to write what was denied.
        let has_new_token = self.credential_of(&key) != old_credential;
        if has_new_token {
            self.set_denied(&key, false);
        }
        if !is_unchanged || has_new_token {
            for id in ids.iter().flatten() {
                self.touch_service(id);
            }
            self.relabel_checks(&key);
        }

        for check in replaced {
            self.remove_check(&check, effects);
        }
        for check in checks {
            self.put_check(now, Arc::new(check), Placement::Embedded, origin, effects);
        }
    }

    /// Adds or replaces a check; returns `false` if its service does not exist. An existing check keeps its status and
    /// output, whatever initial status the definition has: registering it again must not make it flap.
    pub(super) fn put_check(
        &mut self,
        now: Instant,
        spec: Arc<CheckSpec>,
        placement: Placement,
        origin: Origin,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let key = spec.id.folded();
        let service = spec.service_id.folded();
        if !service.is_empty() && !self.services.contains_key(&service) {
            return false;
        }

        let old = self.checks.get(&key).cloned();
        let previous = old.as_ref().filter(|old| old.spec.is_some());
        let (status, output, since) = match previous {
            Some(old) => (old.row.status, old.row.output.clone(), old.critical_since),
            None => (spec.status.unwrap_or_default(), String::new(), None),
        };
        let flaps = previous.map(|old| old.flaps).unwrap_or_default();
        let row = self.with_labels(
            Check {
                id: spec.id.clone(),
                name: spec.name.clone(),
                status,
                notes: spec.notes.clone(),
                output,
                service_id: spec.service_id.clone(),
                kind: spec.kind.word().to_owned(),
                interval: spec.interval,
                timeout: spec.timeout,
                exposed_port: self.exposure.ports.get(&key).copied().unwrap_or_default(),
                definition: placement.marker(&spec.service_id),
                ..Check::default()
            }
            .with_contact(previous.and_then(|old| old.row.typed_contact())),
        );

        let service_name = row.service_name.folded();
        let critical_since = (status == Status::Critical).then(|| since.unwrap_or(now));
        let unchanged = previous.filter(|old| old.spec.as_deref() == Some(&*spec));
        let same_spec = unchanged.is_some();
        if spec.deregister_after.is_some() {
            self.schedule_reaping(now);
        }
        let from_file = origin == Origin::File;
        let last_contact = unchanged.map(|old| old.last_contact).unwrap_or_default();
        let entry = LocalCheck { row, spec: Some(Arc::clone(&spec)), from_file, critical_since, flaps, last_contact };
        self.insert_check(key.clone(), entry);

        self.exposure.is_stale = true;
        if let Some(target) = target_of(&spec) {
            self.stale_alias_targets.insert(Arc::clone(&target));
            self.aliases.insert((target, Arc::clone(&key)));
        }

        // Registering an unchanged check again must not make it run more often than its interval. A registration
        // shows that its program lives, and so renews a TTL; a reload does not.
        if !same_spec || (origin == Origin::Api && matches!(spec.kind, Kind::Ttl(_))) {
            self.contacts.stale.insert(service);
            let stored = self.coarse_deadline(&key, &spec.kind);
            effects.extend(self.scheduler.begin(service_name, now, &key, Arc::clone(&spec), None).map(Effect::Stop));
            self.scheduler.start_from(&key, status);
            if !same_spec || self.coarse_deadline(&key, &spec.kind) != stored {
                self.persist_first_status(&key, effects);
            }
        }
        true
    }

    /// Puts a service or the node into maintenance; returns `false` if the service does not exist. The check's output
    /// names the end that `duration` gives to a drain.
    pub(super) fn put_maintenance(
        &mut self,
        now: Instant,
        service: &ServiceId,
        reason: &str,
        duration: Option<Duration>,
    ) -> bool {
        let row = match self.services.get(&service.folded()).map(|entry| &entry.row) {
            None if service.is_empty() => maintenance::check(service, reason),
            None => return false,
            Some(row) => maintenance::check(&row.id, reason),
        };
        let end = duration.map(|duration| rfc3339(self.unix_ms(now + duration)));
        let output = end.map(|end| format!("The drain ends at {end}.")).unwrap_or_default();
        let row = self.with_labels(Check { output, ..row });

        let entry = LocalCheck {
            spec: None,
            from_file: false,
            critical_since: Some(now),
            row,
            flaps: Flaps::default(),
            last_contact: LastContact::default(),
        };
        self.insert_check(entry.row.id.folded(), entry);
        true
    }

    /// Stores a check, and marks it as changed if its row or its token differs.
    fn insert_check(&mut self, key: Key, entry: LocalCheck) {
        let service = entry.row.service_id.folded();
        let row = Arc::clone(&entry.row);
        let credential = entry.credential();
        self.drains.remove(&key);
        let old = self.checks.insert(Arc::clone(&key), entry);
        if let Some(old) = &old {
            self.remove_alias(&key, old);
        }
        if old.as_ref().is_some_and(|old| old.row == row && old.credential() == credential) {
            return;
        }

        if let Some(old) = old {
            let former = old.row.service_id.folded();
            self.by_service.remove(&(former, Arc::clone(&key)));
            self.touch_check(&old.row);
        }
        self.by_service.insert((service, key));
        self.touch_check(&row);
    }

    pub(super) fn remove_service(&mut self, key: &Key, effects: &mut Vec<Effect>) {
        let checks: Vec<Key> = self.checks_of(key).cloned().collect();
        for check in &checks {
            self.remove_check(check, effects);
        }
        if let Some(old) = self.services.remove(key) {
            if old.defined.is_some() {
                self.unsaved_services.insert(Arc::clone(key));
            }
            self.set_denied(key, false);
            self.exposure.define(key, None);
            self.touch_service(&old.row.id);
        }
    }

    pub(super) fn remove_check(&mut self, key: &Key, effects: &mut Vec<Effect>) {
        let Some(old) = self.checks.remove(key) else { return };
        self.remove_alias(key, &old);
        self.exposure.is_stale = true;
        self.flapping.remove(key);
        self.drains.remove(key);
        effects.extend(self.scheduler.end(key).map(Effect::Stop));
        let service = old.row.service_id.folded();
        self.by_service.remove(&(service, Arc::clone(key)));
        self.touch_check(&old.row);
    }

    /// Copies a service's name and tags into its checks.
    pub(super) fn relabel_checks(&mut self, service: &Key) {
        let keys: Vec<Key> = self.checks_of(service).cloned().collect();
        for key in keys {
            let Some(old) = self.checks.get(&key).map(|check| Arc::clone(&check.row)) else { continue };
            let row = self.with_labels((*old).clone());
            if row != old
                && let Some(check) = self.checks.get_mut(&key)
            {
                check.row = row;
                self.touch_check(&old);
            }
        }
    }

    /// The check with the node's name, and the name and tags of its service.
    fn with_labels(&self, check: Check) -> Arc<Check> {
        let service = self.services.get(&check.service_id.folded()).map(|entry| &entry.row);
        Arc::new(Check {
            node: self.node.name.clone(),
            service_id: service.map_or_else(ServiceId::default, |row| row.id.clone()),
            service_name: service.map(|row| row.name.clone()).unwrap_or_default(),
            service_tags: service.map(|row| row.tags.clone()).unwrap_or_default(),
            ..check
        })
    }
}
