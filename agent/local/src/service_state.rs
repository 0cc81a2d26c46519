//! What the servers last reported about this agent's services: the tags that the catalog owns (`enable_tag_override`),
//! and which registrations they have denied.
//!
//! Both are stored. The catalog forgets the tags when the agent leaves, and the next start may find no servers.

use super::effect::{Effect, Write};
use super::record::{Record, RecordKey, RecordKind};
use super::records;
use super::spec::ServiceSpec;
use super::state::{Key, Local, LocalService};
use crate::checks::{CheckSpec, Placement};
use lictor_catalog::Service;
use lictor_catalog::shared_node::CheckReplacement;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The services whose tokens the servers have denied, and not accepted since. The empty key stands for the
/// node's own checks.
pub type DeniedServices = Arc<BTreeSet<Key>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceState {
    key: Key,
    /// The tags in effect, which may differ from those in the service's definition.
    tags: Vec<String>,
    defined: Option<DefinedTags>,
    is_denied: bool,
    /// Unused, but 0.4.0 cannot read a record without this field.
    boot: String,
}

impl ServiceState {
    pub(super) fn into_write(self) -> Write {
        let key = Arc::clone(&self.key);
        if self.defined.is_none() && !self.is_denied {
            return Write::Remove(RecordKey::new(RecordKind::ServiceState, &key));
        }
        records::put(RecordKind::ServiceState, &key, &Record::ServiceState(self))
    }
}

/// The tags in the definition of a service with `enable_tag_override`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DefinedTags {
    pub(super) tags: Vec<String>,
    /// Whether a request or a file has set these tags, and the catalog has yet to acknowledge them.
    is_pending: bool,
    /// Whether some of these tags were dropped while the catalog lacked the instance. The next request restores them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    are_lost: bool,
}

impl LocalService {
    /// Whether the service currently takes its tags from the catalog.
    pub(super) fn follows_catalog(&self) -> bool {
        self.defined.as_ref().is_some_and(|defined| !defined.is_pending)
    }

    /// Whether the service's tags must be written, whatever the catalog is believed to have.
    pub(super) fn has_pending_tags(&self) -> bool {
        self.defined.as_ref().is_some_and(|defined| defined.is_pending)
    }
}

impl Local {
    /// Whether the catalog owns the tags of any service.
    pub fn allows_tag_override(&self) -> bool {
        self.services.values().any(LocalService::follows_catalog)
    }

    /// Keeps the tags adopted from the catalog when a service is defined again, unless the defined tags have changed.
    pub(super) fn define_tags(&mut self, key: &Key, service: &mut Service) -> Option<DefinedTags> {
        let old = self.services.get(key);
        let old_defined = old.and_then(|old| old.defined.as_ref());
        if let Some((old, defined)) = old.zip(old_defined)
            && service.enable_tag_override
            && service.tags == defined.tags
        {
            service.tags.clone_from(&old.row.tags);
            return Some(defined.clone());
        }
        if service.enable_tag_override || old_defined.is_some() {
            self.unsaved_services.insert(Arc::clone(key));
        }
        let is_pending = old.is_some_and(|old| old.row.tags != service.tags);
        service.enable_tag_override.then(|| DefinedTags { tags: service.tags.clone(), is_pending, are_lost: false })
    }

    /// The tag state that a registration sets with `enable_tag_override`; `None` if it repeats the last definition.
    pub(super) fn requested_state(&self, spec: &ServiceSpec, replace_checks: CheckReplacement) -> Option<ServiceState> {
        let states_tags = spec.service.enable_tag_override && !self.is_repetition(spec, replace_checks);
        states_tags.then(|| self.pending_state(spec.service.id.folded(), spec.service.tags.clone()))
    }

    fn pending_state(&self, key: Key, tags: Vec<String>) -> ServiceState {
        let defined = Some(DefinedTags { tags: tags.clone(), is_pending: true, are_lost: false });
        ServiceState { is_denied: self.denied.contains(&key), key, tags, defined, boot: self.options.boot.clone() }
    }

    /// Whether a request equals the last definition in everything but its token, and that is still in effect.
    fn is_repetition(&self, spec: &ServiceSpec, replace_checks: CheckReplacement) -> bool {
        let key = spec.service.id.folded();
        let Some(LocalService { row, defined: Some(defined), .. }) = self.services.get(&key) else { return false };
        let last = Service { node: spec.service.node.clone(), tags: defined.tags.clone(), ..Service::clone(row) };
        let has_check = |check: &CheckSpec| {
            let last = self.checks.get(&check.id.folded()).and_then(|entry| entry.spec.as_deref());
            last.is_some_and(|last| *last == CheckSpec { token: last.token.clone(), ..check.clone() })
        };
        let existing = self.checks_of(&key).filter_map(|check| self.checks.get(check));
        let embedded = existing.filter(|check| check.spec.is_some() && Placement::of(&check.row).is_embedded());
        let drops_checks =
            replace_checks.removes(true, !spec.checks.is_empty()) && embedded.count() > spec.checks.len();
        last == spec.service && spec.checks.iter().all(has_check) && !drops_checks && !defined.are_lost
    }

    /// Applies the result of [`Local::requested_state`] to the service, once that is registered.
    pub(super) fn apply_tag_state(&mut self, state: ServiceState) {
        if let Some(entry) = self.services.get_mut(&state.key) {
            entry.defined = state.defined;
            self.set_tags(&state.key, state.tags);
        }
    }

    /// Notes that the catalog has acknowledged the write of this row.
    pub(super) fn confirm_tags(&mut self, written: &Service) {
        let key = written.id.folded();
        if let Some(LocalService { defined: Some(defined), .. }) = self.services.get_mut(&key)
            && defined.is_pending
            && defined.tags == written.tags
        {
            defined.is_pending = false;
            self.unsaved_services.insert(key);
        }
    }

    /// Drops the tags that only the catalog had added. Called when the catalog lacks the instance, because another one
    /// may have taken over the role that those tags mark.
    pub(super) fn drop_added_tags(&mut self, key: &Key) {
        if let Some(LocalService { row, defined: Some(defined), .. }) = self.services.get(key) {
            let shared: Vec<String> = row.tags.iter().filter(|tag| defined.tags.contains(tag)).cloned().collect();
            let are_lost = shared != defined.tags;
            self.adopt_tags(key, &shared);
            self.set_tags_lost(key, are_lost);
        }
    }

    /// Restores the defined tags of services that were registered again but are missing from the catalog. Called at the
    /// first read of the catalog: a program may have repeated its registration before the agent knew of the loss.
    pub(super) fn restore_defined_tags(&mut self, is_listed: impl Fn(&Key) -> bool) {
        let repeated = self
            .services
            .iter()
            .filter(|(key, entry)| entry.repeated_at.is_some() && !entry.from_file && !is_listed(key));
        let states =
            repeated.filter_map(|(key, entry)| Some(self.pending_state(Arc::clone(key), entry.defined.clone()?.tags)));
        for state in Vec::from_iter(states) {
            self.apply_tag_state(state);
        }
    }

    fn set_tags_lost(&mut self, key: &Key, are_lost: bool) {
        if let Some(LocalService { defined: Some(defined), .. }) = self.services.get_mut(key)
            && defined.are_lost != are_lost
        {
            defined.are_lost = are_lost;
            self.unsaved_services.insert(Arc::clone(key));
        }
    }

    /// Takes over the catalog's tags, if it decides them.
    pub(super) fn adopt_tags(&mut self, key: &Key, tags: &[String]) {
        if self.services.get(key).is_some_and(|entry| entry.follows_catalog() && entry.row.tags != tags) {
            self.set_tags(key, tags.to_vec());
            self.set_tags_lost(key, false);
        }
    }

    fn set_tags(&mut self, key: &Key, tags: Vec<String>) {
        let Some(entry) = self.services.get_mut(key) else { return };
        entry.row = Arc::new(Service { tags, ..(*entry.row).clone() });
        let id = entry.row.id.clone();
        self.touch_service(&id);
        self.relabel_checks(key);
        self.unsaved_services.insert(Arc::clone(key));
    }

    pub const fn denied(&self) -> &DeniedServices {
        &self.denied
    }

    pub(super) fn set_denied(&mut self, key: &Key, is_denied: bool) {
        if self.denied.contains(key) == is_denied {
            return;
        }
        let denied = Arc::make_mut(&mut self.denied);
        if is_denied {
            denied.insert(Arc::clone(key));
        } else {
            denied.remove(key);
        }
        self.unsaved_services.insert(Arc::clone(key));
    }

    pub(super) fn persist_service_states(&mut self, effects: &mut Vec<Effect>) {
        if !self.is_restored {
            return;
        }
        let unsaved = std::mem::take(&mut self.unsaved_services);
        if self.options.persist && !unsaved.is_empty() {
            let writes = unsaved.iter().map(|key| self.service_state(key).into_write()).collect();
            effects.push(Effect::Persist { ticket: None, writes });
        }
    }

    fn service_state(&self, key: &Key) -> ServiceState {
        let entry = self.services.get(key);
        ServiceState {
            key: Arc::clone(key),
            tags: entry.map(|entry| entry.row.tags.clone()).unwrap_or_default(),
            defined: entry.and_then(|entry| entry.defined.clone()),
            is_denied: self.denied.contains(key),
            boot: self.options.boot.clone(),
        }
    }

    pub(super) fn restore_service_state(&mut self, state: ServiceState) {
        let ServiceState { key, tags, defined: stored, is_denied, boot: _ } = state;
        let exists = key.is_empty() || self.services.contains_key(&key);
        self.set_denied(&key, is_denied && exists);
        if let Some(stored) = stored
            && let Some(LocalService { defined: Some(defined), .. }) = self.services.get_mut(&key)
        {
            defined.is_pending = stored.is_pending || stored.tags != defined.tags;
            let are_lost = stored.are_lost && !defined.is_pending;
            self.adopt_tags(&key, &tags);
            self.set_tags_lost(&key, are_lost);
        }
        // Parts of the record may no longer apply.
        self.unsaved_services.insert(key);
    }
}
