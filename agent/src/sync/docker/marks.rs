//! Recognizes a sync's instances among the agent's services.
//!
//! An instance's metadata holds the sync's `-source` and the container ID. The engine and the container's start time
//! are in the notes of the container check (absent in earlier releases), since metadata is limited and labels need it.

use super::Settings;
use super::checks::container_check_id;
use super::instances::{CONTAINER_KEY, EXTERNAL_SOURCE, SOURCE_KEY, is_instance_id};
use super::inventory::Inventory;
use super::objects::is_container_id;
use lictor_catalog::model::EXTERNAL_SOURCE_KEY;
use lictor_catalog::model::{CheckId, folded};
use lictor_client::rows::{Check, Service};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The engine and the start time of an instance's container, stored as JSON in the notes of its container check.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Origin {
    pub(super) engine: String,
    pub(super) started_at: Option<String>,
}

/// A service of the agent whose metadata marks it as registered by a Docker sync with this sync's `-source`.
pub(super) struct MarkedService<'a> {
    pub(super) service: &'a Service,
    pub(super) container: &'a str,
    pub(super) origin: Option<Origin>,
    /// Whether the instance is known to belong to this sync's engine.
    pub(super) is_own: bool,
}

/// The agent's services and checks, by their lower-case IDs.
#[derive(Default)]
pub(super) struct AgentState {
    pub(super) services: BTreeMap<String, Service>,
    pub(super) checks: BTreeMap<String, Check>,
    /// The node's address, if it is needed and the token may read it.
    pub(super) address: Option<IpAddr>,
}

impl AgentState {
    /// The container IDs of all instances that are marked with this sync's `-source`.
    pub(super) fn containers(&self, settings: &Settings) -> BTreeSet<&str> {
        self.services.values().filter_map(|service| container_of(service, settings)).collect()
    }

    /// The instances that are marked with this sync's `-source`, by lower-case ID.
    pub(super) fn marked(
        &self,
        settings: &Settings,
        engine: &str,
        inventory: &Inventory,
    ) -> BTreeMap<&str, MarkedService<'_>> {
        let mut marked = BTreeMap::new();
        for (key, service) in &self.services {
            let Some(container) = container_of(service, settings) else { continue };
            let origin: Option<Origin> =
                self.check(&container_check_id(key)).and_then(|check| serde_json::from_str(&check.notes).ok());
            let is_own = match &origin {
                _ if settings.source.is_some() => true,
                Some(origin) if origin.engine == engine => true,
                // The engine may have been renamed. A cloned machine has the same containers too, but another address.
                Some(_) => {
                    inventory.was_present(container)
                        && (settings.internal || settings.ip.is_none_or(|ip| service.address == ip.to_string()))
                }
                None => inventory.was_present(container) || service.id.starts_with(&format!("{}:", settings.host_name)),
            };
            marked.insert(key.as_str(), MarkedService { service, container, origin, is_own });
        }
        marked
    }

    pub(super) fn is_in_maintenance(&self, instance: &str) -> bool {
        self.check(&CheckId::maintenance_of(instance)).is_some()
    }

    pub(super) fn check(&self, id: &str) -> Option<&Check> {
        self.checks.get(&*folded(id))
    }
}

/// The container ID in a service's metadata, if the service is marked with this sync's `-source`.
fn container_of<'a>(Service { id, meta, .. }: &'a Service, settings: &Settings) -> Option<&'a str> {
    let container = meta.get(CONTAINER_KEY)?;
    let is_marked = meta.get(EXTERNAL_SOURCE_KEY)? == EXTERNAL_SOURCE && *meta.get(SOURCE_KEY)? == settings.source();
    // Validate both IDs: any client of the agent can write this metadata, and the IDs become parts of URLs.
    (is_marked && is_container_id(container) && is_instance_id(id)).then_some(container)
}
