//! Whether a change is valid, and which records it needs. Reads local state, never changes it.

use super::change::{Change, Refused};
use super::effect::Write;
use super::maintenance::{self, Drain, Mode};
use super::record::{RecordKey, RecordKind};
use super::records;
use super::service_state::ServiceState;
use super::spec::ServiceSpec;
use super::state::{Key, Local};
use crate::checks::{CheckSpec, Placement};
use lictor_base::time::Instant;
use lictor_catalog::Service;
use lictor_catalog::model::{ServiceId, folded};
use lictor_catalog::shared_node::CheckReplacement;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Where a definition comes from; it decides which option must allow scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Api,
    File,
}

pub(super) enum ChangePlan {
    /// The change is already in effect.
    Nothing,
    /// The records that store the change; it may need none.
    Writes(Vec<Write>),
}

impl Local {
    pub(super) fn validate(&self, now: Instant, change: &Change) -> Result<ChangePlan, Refused> {
        match change {
            Change::RegisterService { spec, replace_checks } => self.validate_service(spec, *replace_checks, false),
            Change::RegisterSidecar { spec, replace_checks } => self.validate_service(spec, *replace_checks, true),
            Change::RegisterCheck(spec) => self.validate_check(spec),
            Change::DeregisterService(id) => {
                let key = id.folded();
                if !self.service_expected(&key) {
                    return Err(Refused::UnknownService(id.to_string()));
                }
                let mut writes = Vec::new();
                for key in self.sidecar_of(&key).into_iter().chain([key]) {
                    writes.push(Write::Remove(RecordKey::new(RecordKind::Service, &key)));
                    for check in self.checks_expected_of(&key) {
                        writes.extend(check_removal(&check));
                    }
                }
                Ok(ChangePlan::Writes(writes))
            }
            Change::DeregisterCheck(id) => match self.check_expected(&id.folded()) {
                true => Ok(ChangePlan::Writes(check_removal(id).into())),
                false => Err(Refused::UnknownCheck(id.to_string())),
            },
            Change::NodeMaintenance(reason) => self.validate_maintenance(&ServiceId::default(), reason.as_deref()),
            Change::ServiceMaintenance(id, _) if id.is_empty() => Err(Refused::UnknownService(String::new())),
            Change::ServiceMaintenance(id, reason) => self.validate_maintenance(id, reason.as_deref()),
            Change::Drain(drain) => self.validate_drain(now, drain),
            Change::EndDrain(id) => self.validate_end_of_drain(id),
            Change::UpdateCheck { .. } | Change::InheritExposedChecks { .. } => Ok(ChangePlan::Writes(Vec::new())),
        }
    }

    /// Whether a change takes effect only once it is on disk: a registration, or a change behind a pending one.
    pub(super) fn needs_disk(&self, change: &Change) -> bool {
        match change {
            Change::DeregisterService(_) => false,
            Change::DeregisterCheck(id) => self.staged_check(&id.folded()).is_some(),
            other => other.mode().is_none_or(|(id, _)| {
                let exists = id.is_empty() || self.services.contains_key(&*folded(id));
                !exists || self.staged_check(&maintenance::key(id)).is_some()
            }),
        }
    }

    /// Whether this agent may run a check.
    pub(super) fn ensure_runnable(&self, spec: &CheckSpec, origin: Origin) -> Result<(), Refused> {
        let allowed = self.options.scripts || (origin == Origin::File && self.options.local_scripts);
        if spec.kind.is_script() && !allowed {
            return Err(match origin {
                Origin::Api => Refused::RemoteScriptsDisabled,
                Origin::File => Refused::ScriptsDisabled,
            });
        }
        Ok(())
    }

    /// Whether a client may register a check.
    fn validate_definition(&self, spec: &CheckSpec) -> Result<(), Refused> {
        spec.id.ensure_unreserved(&spec.service_id).map_err(|reserved| Refused::InvalidCheck(reserved.to_string()))?;
        self.ensure_runnable(spec, Origin::Api)
    }

    fn validate_service(
        &self,
        spec: &ServiceSpec,
        replace_checks: CheckReplacement,
        is_sidecar: bool,
    ) -> Result<ChangePlan, Refused> {
        spec.checks.iter().try_for_each(|check| self.validate_definition(check))?;
        let dropped = self.replaced_checks(spec, replace_checks);
        if self.staged.is_empty() && dropped.is_empty() && self.has_same_service(spec, is_sidecar) {
            // An unchanged service waits for no write, so a full disk cannot refuse it. Its TTLs still start anew, and
            // their deadlines are stored afterwards.
            return Ok(ChangePlan::Writes(Vec::new()));
        }
        let mut writes = vec![records::registration(spec.service.clone(), spec.token.clone(), is_sidecar)];
        // Write the tag state in the same batch, or a crash could pair the new definition with the old tags.
        writes.extend(self.requested_state(spec, replace_checks).map(ServiceState::into_write));
        for check in &spec.checks {
            writes.push(records::check(check, Placement::Embedded));
        }
        for check in &dropped {
            writes.extend(check_removal(check));
        }
        Ok(ChangePlan::Writes(writes))
    }

    /// The checks that a registration removes, including those whose writes are pending.
    pub(super) fn replaced_checks(&self, spec: &ServiceSpec, replacement: CheckReplacement) -> Vec<Key> {
        let expected = self.checks_expected_of(&spec.service.id.folded());
        self.replaced_among(expected.iter(), Self::is_embedded, spec, replacement)
    }

    /// The checks, among these of a service, that its registration removes.
    pub(super) fn replaced_among<'a>(
        &self,
        checks: impl Iterator<Item = &'a Key>,
        is_embedded: fn(&Self, &Key) -> bool,
        spec: &ServiceSpec,
        replacement: CheckReplacement,
    ) -> Vec<Key> {
        let defined = BTreeSet::from_iter(spec.checks.iter().map(|check| check.id.folded()));
        let is_replaced = |check: &&Key| {
            // Maintenance is an operator's decision about the service, not part of its definition.
            let is_maintenance = **check == maintenance::key(&spec.service.id) || self.is_maintenance(check);
            !defined.contains(*check)
                && !is_maintenance
                && replacement.removes(is_embedded(self, check), !defined.is_empty())
        };
        checks.filter(is_replaced).cloned().collect()
    }

    /// Whether a check will be part of its service's definition once all pending writes are on disk.
    fn is_embedded(&self, key: &Key) -> bool {
        let staged = self.staged.values().rev().find_map(|change| match change {
            Change::RegisterCheck(spec) => (spec.id.folded() == *key).then_some(false),
            other => other.service_spec()?.checks.iter().any(|check| check.id.folded() == *key).then_some(true),
        });
        staged.unwrap_or_else(|| self.is_embedded_now(key))
    }

    pub(super) fn is_embedded_now(&self, key: &Key) -> bool {
        self.checks.get(key).is_some_and(|entry| Placement::of(&entry.row).is_embedded())
    }

    fn validate_check(&self, spec: &CheckSpec) -> Result<ChangePlan, Refused> {
        self.validate_definition(spec)?;
        if !spec.service_id.is_empty() && !self.service_expected(&spec.service_id.folded()) {
            return Err(Refused::NoSuchServiceForCheck(spec.service_id.to_string()));
        }
        if self.staged.is_empty() && self.has_same_check(spec, Placement::Standalone) {
            return Ok(ChangePlan::Writes(Vec::new()));
        }
        Ok(ChangePlan::Writes(vec![records::check(spec, Placement::Standalone)]))
    }

    /// Whether exactly this service with exactly these checks is registered.
    fn has_same_service(&self, spec: &ServiceSpec, is_sidecar: bool) -> bool {
        self.services.get(&spec.service.id.folded()).is_some_and(|entry| {
            // With adopted tags, the row differs from the record.
            let tags = entry.defined.as_ref().map_or(&entry.row.tags, |defined| &defined.tags);
            let given = Service { node: entry.row.node.clone(), tags: entry.row.tags.clone(), ..spec.service.clone() };
            *tags == spec.service.tags
                && *entry.row == given
                && entry.token == spec.token
                && entry.is_sidecar == is_sidecar
        }) && spec.checks.iter().all(|check| self.has_same_check(check, Placement::Embedded))
    }

    fn has_same_check(&self, spec: &CheckSpec, placement: Placement) -> bool {
        let entry = self.checks.get(&spec.id.folded());
        entry.is_some_and(|entry| entry.spec.as_deref() == Some(spec) && Placement::of(&entry.row) == placement)
    }

    pub(super) fn is_maintenance(&self, check: &Key) -> bool {
        self.checks.get(check).is_some_and(|entry| entry.spec.is_none())
    }

    /// Whether the service will exist once all pending writes are on disk.
    pub(super) fn service_expected(&self, key: &Key) -> bool {
        self.services.contains_key(key) || self.has_staged_registration(key)
    }

    pub(super) fn has_staged_registration(&self, key: &Key) -> bool {
        self.staged.values().filter_map(Change::service_spec).any(|spec| spec.service.id.folded() == *key)
    }

    /// Whether the check will exist once all pending writes are on disk.
    pub(super) fn check_expected(&self, key: &Key) -> bool {
        self.staged_check(key).unwrap_or_else(|| self.checks.contains_key(key))
    }

    /// Whether the last staged change of a check leaves it in place; `None` if there is none.
    fn staged_check(&self, key: &Key) -> Option<bool> {
        self.staged.values().rev().find_map(|change| match change {
            Change::RegisterService { spec, .. } | Change::RegisterSidecar { spec, .. }
                if spec.checks.iter().any(|c| c.id.folded() == *key) =>
            {
                Some(true)
            }
            Change::RegisterCheck(spec) if spec.id.folded() == *key => Some(true),
            Change::DeregisterCheck(id) if id.folded() == *key => Some(false),
            other => other.mode().filter(|(id, _)| maintenance::key(id) == *key).map(|(_, mode)| mode != Mode::Serving),
        })
    }

    /// The keys of a service's checks, including those whose writes are pending.
    fn checks_expected_of(&self, service: &Key) -> BTreeSet<Key> {
        let mut keys: BTreeSet<Key> = self.checks_of(service).cloned().collect();
        for change in self.staged.values() {
            match change {
                Change::RegisterService { spec, .. } | Change::RegisterSidecar { spec, .. }
                    if spec.service.id.folded() == *service =>
                {
                    keys.extend(spec.checks.iter().map(|check| check.id.folded()));
                }
                Change::RegisterCheck(spec) if spec.service_id.folded() == *service => {
                    keys.insert(spec.id.folded());
                }
                Change::ServiceMaintenance(id, Some(_)) | Change::Drain(Drain { service_id: id, .. })
                    if id.folded() == *service =>
                {
                    keys.insert(maintenance::key(id));
                }
                _ => {}
            }
        }
        keys
    }

    /// The keys of a service's checks; the empty key stands for the node.
    pub(super) fn checks_of<'a>(&'a self, service: &Key) -> impl Iterator<Item = &'a Key> + use<'a> {
        values_of_key(&self.by_service, service)
    }
}

/// The second keys of all pairs with this first one.
pub(super) fn values_of_key<'a>(
    pairs: &'a BTreeSet<(Key, Key)>,
    first: &Key,
) -> impl Iterator<Item = &'a Key> + use<'a> {
    let from = (Arc::clone(first), Key::from(""));
    let first = Arc::clone(first);
    pairs.range(from..).take_while(move |(of, _)| *of == first).map(|(_, second)| second)
}

/// Removes a check and its stored status.
pub(super) fn check_removal(check: &str) -> [Write; 2] {
    [RecordKind::Check, RecordKind::CheckState].map(|kind| Write::Remove(RecordKey::new(kind, check)))
}
