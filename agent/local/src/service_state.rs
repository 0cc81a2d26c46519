//! What the servers last said about this agent's services: the tags that the catalog owns (`enable_tag_override`), and
//! which registrations they have denied.
//!
//! Both are stored. The catalog forgets the tags when the agent leaves, and the next start may find no servers.

use super::effect::{Effect, Write};
use super::record::{Record, RecordKey, RecordKind};
use super::records;
use super::state::{Key, Local, LocalService};
use lictor_catalog::Service;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The services whose present state the servers have refused for lack of permission. The empty key stands for the
/// node's own checks.
pub type DeniedServices = Arc<BTreeSet<Key>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceState {
    key: Key,
    /// Those in effect.
    tags: Vec<String>,
    defined: Option<DefinedTags>,
    is_denied: bool,
    boot: String,
}

/// The tags in the definition of a service with `enable_tag_override`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DefinedTags {
    pub(super) tags: Vec<String>,
    /// They were changed, and the catalog does not have them yet. Until it does, its own are outdated.
    is_pending: bool,
}

impl LocalService {
    /// Whether the catalog decides its tags now.
    pub(super) fn follows_catalog(&self) -> bool {
        self.defined.as_ref().is_some_and(|defined| !defined.is_pending)
    }
}

impl Local {
    /// Whether the catalog owns the tags of any service.
    #[doc(hidden)]
    pub fn allows_tag_override(&self) -> bool {
        self.services.values().any(LocalService::follows_catalog)
    }

    /// Gives a definition that is being put the adopted tags, unless its own have changed.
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
        service.enable_tag_override.then(|| DefinedTags { tags: service.tags.clone(), is_pending })
    }

    /// Notes that the catalog has these tags, which may be the changed ones of the definition.
    pub(super) fn confirm_tags(&mut self, key: &Key, tags: &[String]) {
        if let Some(LocalService { defined: Some(defined), .. }) = self.services.get_mut(key)
            && defined.is_pending
            && defined.tags == tags
        {
            defined.is_pending = false;
            self.unsaved_services.insert(Arc::clone(key));
        }
    }

    /// Takes over the catalog's tags, if it decides them.
    pub(super) fn adopt_tags(&mut self, key: &Key, tags: &[String]) {
        let Some(entry) = self.services.get_mut(key) else { return };
        if !entry.follows_catalog() || entry.row.tags == tags {
            return;
        }
        entry.row = Arc::new(Service { tags: tags.to_vec(), ..(*entry.row).clone() });
        let id = entry.row.id.clone();
        self.touch_service(&id);
        self.relabel_checks(key);
        self.unsaved_services.insert(Arc::clone(key));
    }

    #[doc(hidden)]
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
            let writes = unsaved.iter().map(|key| self.service_state_write(key)).collect();
            effects.push(Effect::Persist { ticket: None, writes });
        }
    }

    fn service_state_write(&self, key: &Key) -> Write {
        let entry = self.services.get(key);
        let state = ServiceState {
            key: Arc::clone(key),
            tags: entry.map(|entry| entry.row.tags.clone()).unwrap_or_default(),
            defined: entry.and_then(|entry| entry.defined.clone()),
            is_denied: self.denied.contains(key),
            boot: self.options.boot.clone(),
        };
        if state.defined.is_none() && !state.is_denied {
            return Write::Remove(RecordKey::new(RecordKind::ServiceState, key));
        }
        records::put(RecordKind::ServiceState, key, &Record::ServiceState(state))
    }

    pub(super) fn restore_service_state(&mut self, state: ServiceState) {
        let ServiceState { key, mut tags, defined: stored, is_denied, boot } = state;
        let exists = key.is_empty() || self.services.contains_key(&key);
        self.set_denied(&key, is_denied && exists);
        if let Some(stored) = stored
            && let Some(LocalService { defined: Some(defined), .. }) = self.services.get_mut(&key)
        {
            defined.is_pending = stored.is_pending || stored.tags != defined.tags;
            // The instance was down, so another one may have taken over a role that the catalog had given to it.
            if boot != self.options.boot {
                tags.retain(|tag| defined.tags.contains(tag));
            }
            self.adopt_tags(&key, &tags);
        }
        // Parts of the record may no longer apply.
        self.unsaved_services.insert(key);
    }
}
