//! The consumers of each service, as reported by agents.

use crate::acl::Authorizer;
use crate::model::{NodeName, ServiceName};
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A consumer of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceConsumer {
    /// Another service.
    Service(ServiceName),
    /// Something on this node, which has several services or none.
    Node(NodeName),
}

/// The consumers that the caller may read, by the folded name of the service that they look up.
pub(super) fn consumers(store: &Store, permissions: &dyn Authorizer) -> BTreeMap<Arc<str>, BTreeSet<ServiceConsumer>> {
    let mut consumers: BTreeMap<Arc<str>, BTreeSet<ServiceConsumer>> = BTreeMap::new();
    for [node, by, service] in store.dependencies.iter(store.time_ms()) {
        let Some(consumer) = consumer(store, node, by, service) else { continue };
        let readable = match &consumer {
            ServiceConsumer::Service(name) => permissions.service_read(name),
            ServiceConsumer::Node(name) => permissions.node_read(name),
        };
        if readable {
            consumers.entry(Arc::clone(service)).or_default().insert(consumer);
        }
    }
    consumers
}

/// Attributes a lookup of `service` from a node: to the instance `by` if that is known, otherwise to the node's only
/// other service, otherwise to the node.
pub(super) fn consumer(store: &Store, node: &str, by: &str, service: &str) -> Option<ServiceConsumer> {
    if !by.is_empty() {
        let instance = store.services.get(node, by)?;
        return (*instance.name.folded() != *service).then(|| ServiceConsumer::Service(instance.name.clone()));
    }
    let names = store.services.of_node(node).map(|service| &service.name);
    let mut others = names.filter(|name| *name.folded() != *service && *name.folded() != *"consul");
    match others.next() {
        Some(only) if others.all(|other| other.folded() == only.folded()) => {
            Some(ServiceConsumer::Service(only.clone()))
        }
        _ => store.node(node).map(|node| ServiceConsumer::Node(node.name.clone())),
    }
}
