//! What the servers last said about this agent's services: the tags that the catalog owns (`enable_tag_override`), and
//! which registrations they have denied.
//!
//! Both are stored. The catalog forgets the tags when the agent leaves, and the next start may find no servers.

use super::effect::{Effect, Write};
use super::record::{Record, RecordKey, RecordKind};
use super::records;
use super::state::{Key, Local};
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
    tags: Option<TagOverride>,
    is_denied: bool,
}

/// The catalog's tags replace those of the definition for as long as these stay the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TagOverride {
    defined: Vec<String>,
    adopted: Vec<String>,
}

impl Local {
    /// Whether the catalog owns the tags of any service.
    #[doc(hidden)]
    pub fn allows_tag_override(&self) -> bool {
        self.services.values().any(|entry| entry.row.enable_tag_override)
    }

    /// Takes over the catalog's tags, if the service allows that.
    pub(super) fn adopt_tags(&mut self, key: &Key, tags: &[String]) {
        let Some(entry) = self.services.get_mut(key) else { return };
        if !entry.row.enable_tag_override || entry.row.tags == tags {
            return;
        }
        entry.defined_tags.get_or_insert_with(|| entry.row.tags.clone());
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
        let unsaved = std::mem::take(&mut self.unsaved_services);
        if self.options.persist && !unsaved.is_empty() {
            let writes = unsaved.iter().map(|key| self.service_state_write(key)).collect();
            effects.push(Effect::Persist { ticket: None, writes });
        }
    }

    fn service_state_write(&self, key: &Key) -> Write {
        let entry = self.services.get(key);
        let tags = entry.and_then(|entry| {
            Some(TagOverride { defined: entry.defined_tags.clone()?, adopted: entry.row.tags.clone() })
        });
        let is_denied = self.denied.contains(key);
        if tags.is_none() && !is_denied {
            return Write::Remove(RecordKey::new(RecordKind::ServiceState, key));
        }
        let state = ServiceState { key: Arc::clone(key), tags, is_denied };
        records::put(RecordKind::ServiceState, key, &Record::ServiceState(state))
    }

    pub(super) fn restore_service_state(&mut self, ServiceState { key, tags, is_denied }: ServiceState) {
        let exists = key.is_empty() || self.services.contains_key(&key);
        self.set_denied(&key, is_denied && exists);
        if let Some(TagOverride { defined, adopted }) = tags
            && self.services.get(&key).is_some_and(|entry| entry.row.tags == defined)
        {
            self.adopt_tags(&key, &adopted);
        }
        // Parts of the record may no longer apply.
        self.unsaved_services.insert(key);
    }
}
