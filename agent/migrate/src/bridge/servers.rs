//! Handles a node name that a server of each cluster has. Both agents write its rows, so they cannot be mirrored.

use super::finish::names;
use crate::SERVERS_SERVICE;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Status, Store};
use std::collections::BTreeSet;

/// A warning that names the services on this node that the two clusters serve differently, or soon will.
pub(super) fn conflict(node: &str, consul: &Store, lictor: &Store) -> Option<String> {
    // The instance as served; `None` if it is missing, or has a TTL check, which is renewed in only one cluster.
    let served = |store: &Store, id: &str| {
        let service = store.service(node, id)?;
        let checks = store.checks_of(node).filter(|check| check.id.as_str() != SERF_HEALTH);
        let checks =
            Vec::from_iter(checks.filter(|check| check.service_id.is_empty() || check.service_id == service.id));
        let is_critical = checks.iter().any(|check| check.status == Status::Critical);
        let has_ttl = checks.iter().any(|check| check.kind == "ttl");
        (!has_ttl)
            .then(|| (service.name.clone(), service.address.clone(), service.port, service.tags.clone(), is_critical))
    };
    let services = consul.services_of(node).chain(lictor.services_of(node)).map(|service| service.id.as_str());
    let differs = |id: &&str| {
        *id != SERVERS_SERVICE && served(consul, id).is_none_or(|instance| served(lictor, id) != Some(instance))
    };
    let services: BTreeSet<_> = services.filter(differs).collect();
    (!services.is_empty()).then(|| {
        format!(
            "a server of each cluster is named {node}, so its services are not mirrored ({}): replace lictor's server by one \
             with another node name and an empty data directory",
            names(&services)
        )
    })
}
