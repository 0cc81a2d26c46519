//! The consumers of each service, as reported by agents.

use crate::acl::Authorizer;
use crate::model::{Attribution, NodeName, ServiceName, folded};
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A consumer of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceConsumer {
    /// Another service, which an address, a token or a sidecar has identified.
    Service(ServiceName),
    /// Something on this node, which has several services or none.
    Node(NodeName),
    /// The only other service of a node, at the time of an unidentified look-up there.
    ProbableService(ServiceName),
}

/// The consumers of each service, by its folded name.
pub(super) type Consumers = BTreeMap<Arc<str>, BTreeSet<ServiceConsumer>>;

/// The consumers that the caller may read.
pub(super) fn consumers(store: &Store, permissions: &dyn Authorizer) -> Consumers {
    attribute(store, store.dependencies.iter(store.time_ms()), permissions)
}

/// As [`consumers`], for the look-ups of the service with this folded name, and those on its nodes.
pub(super) fn consumers_around(store: &Store, name: &str, permissions: &dyn Authorizer) -> Consumers {
    let nodes = BTreeSet::from_iter(store.services.of_name(name).map(|service| service.node.folded()));
    let outgoing = nodes.iter().flat_map(|node| store.dependencies.of_node(node, store.time_ms()));
    let incoming = store.dependencies.iter(store.time_ms()).filter(|[.., service]| **service == *name);
    attribute(store, outgoing.chain(incoming), permissions)
}

pub(super) fn attribute<'a>(
    store: &Store,
    lookups: impl Iterator<Item = &'a [Arc<str>; 3]>,
    permissions: &dyn Authorizer,
) -> Consumers {
    let mut consumers = Consumers::new();
    for [node, by, service] in lookups {
        let Some(consumer) = consumer(store, node, by, service) else { continue };
        let readable = match &consumer {
            ServiceConsumer::Service(name) | ServiceConsumer::ProbableService(name) => permissions.service_read(name),
            ServiceConsumer::Node(name) => permissions.node_read(name),
        };
        if readable {
            consumers.entry(Arc::clone(service)).or_default().insert(consumer);
        }
    }
    for set in consumers.values_mut() {
        let all = set.clone();
        set.retain(|consumer| match consumer {
            ServiceConsumer::ProbableService(name) => !all.contains(&ServiceConsumer::Service(name.clone())),
            _ => true,
        });
    }
    consumers
}

/// The consumer of a reported look-up. A service that the report names counts only while it is on the reporting node.
pub(super) fn consumer(store: &Store, node: &str, by: &str, service: &str) -> Option<ServiceConsumer> {
    let on_node = |name: &str| store.services.of_node(node).find(|row| folded(&row.name) == name);
    let identified = match Attribution::decode(by) {
        Attribution::Miss(_) | Attribution::Evidence | Attribution::Outage | Attribution::Recovery => return None,
        Attribution::Node => None,
        Attribution::Instance(id) => Some(ServiceConsumer::Service(store.services.get(node, id)?.name.clone())),
        Attribution::Service(name) => on_node(name).map(|row| ServiceConsumer::Service(row.name.clone())),
        Attribution::Probable(name) => on_node(name).map(|row| ServiceConsumer::ProbableService(row.name.clone())),
    };
    match identified {
        Some(ServiceConsumer::Service(name)) if folded(&name) == service => None,
        Some(consumer) => Some(consumer),
        None => store.node(node).map(|node| ServiceConsumer::Node(node.name.clone())),
    }
}
