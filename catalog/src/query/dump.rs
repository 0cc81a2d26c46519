//! Nodes with all that is on them, for callers that show all of it at once.

use super::dependencies::{ServiceConsumer, consumer};
use super::scan::Scan;
use super::{Instance, RowFilter, may_read, shows_all_instances};
use crate::acl::Authorizer;
use crate::model::{Check, Index, Node, Service, ServiceName, folded};
use crate::store::Store;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node with all that is on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDump {
    /// The node.
    pub node: Arc<Node>,
    /// The instances on it, by id.
    pub services: Vec<Arc<Service>>,
    /// The checks of the node and of its services, by id.
    pub checks: Vec<Arc<Check>>,
    /// Pairs of a service on this node and the folded name of a service that it certainly or probably looks up.
    pub asks: Vec<(ServiceName, Arc<str>)>,
}

impl NodeDump {
    /// The checks of the node itself.
    pub fn own_checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.checks.iter().filter(|check| check.service_id.is_empty())
    }

    /// The instances on it, by id, each with the node's checks and then its own.
    pub fn instances(&self) -> impl Iterator<Item = Instance> {
        let own = Vec::from_iter(self.own_checks());
        self.services_with_checks().map(move |(service, checks)| {
            let checks = own.iter().copied().chain(checks).cloned().collect();
            Instance { node: Arc::clone(&self.node), service: Arc::clone(service), checks }
        })
    }

    /// Each instance with its checks, in one pass over a node that may have thousands.
    pub fn services_with_checks(&self) -> impl Iterator<Item = (&Arc<Service>, Vec<&Arc<Check>>)> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for check in self.checks.iter().filter(|check| !check.service_id.is_empty()) {
            groups.entry(folded(&check.service_id)).or_default().push(check);
        }
        self.services.iter().map(move |service| (service, groups.remove(&*folded(&service.id)).unwrap_or_default()))
    }
}

/// Every node, by name.
pub(super) fn all(store: &Store, scan: Scan<'_>, permissions: &dyn Authorizer) -> (Index, Vec<NodeDump>) {
    let index = store.nodes.index.max(store.services.index).max(store.checks.index).max(store.dependencies.index);
    let shows_all = shows_all_instances(permissions);
    let selects_instances = matches!(scan.filter, RowFilter::Instances(_) | RowFilter::Health(_));
    let mut keeps = scan.instance_filter(store);
    let mut nodes = Vec::new();
    // Nodes and instances are both sorted by node name, so one pass pairs them without look-ups.
    let mut instances = scan.ranges.iter().flat_map(|range| store.services.on_nodes(*range)).peekable();
    for node in scan.nodes(store).filter(|node| shows_all || permissions.node_read(&node.name)) {
        let key = &*folded(&node.name);
        let is_kept = scan.keeps_node(node);
        let own = std::iter::from_fn(|| instances.next_if(|(on, _)| *on <= key)).filter(|(on, _)| *on == key);
        let readable =
            own.map(|(_, service)| service).filter(|service| shows_all || permissions.service_read(&service.name));
        let services = Vec::from_iter(readable.filter(|service| is_kept && keeps(&(node, service))).cloned());
        if is_kept && !(selects_instances && services.is_empty()) {
            nodes.push(dump(store, node, services, permissions));
        }
    }
    (index, nodes)
}

/// One node, if it is there.
pub(super) fn one(store: &Store, name: &str, permissions: &dyn Authorizer) -> (Index, Vec<NodeDump>) {
    let (index, found) = super::nodes::node(store, name, permissions);
    (index, found.into_iter().map(|(node, services)| dump(store, &node, services, permissions)).collect())
}

fn dump(store: &Store, node: &Arc<Node>, services: Vec<Arc<Service>>, permissions: &dyn Authorizer) -> NodeDump {
    let key = node.name.folded();
    let checks = store.checks.of_node(&key).filter(|check| may_read(permissions, check)).cloned().collect();
    let asks = store.dependencies.of_node(&key, store.time_ms()).filter_map(|[_, by, service]| {
        match consumer(store, &key, by, service)? {
            ServiceConsumer::Service(name) | ServiceConsumer::ProbableService(name) => {
                permissions.service_read(&name).then(|| (name, Arc::clone(service)))
            }
            ServiceConsumer::Node(_) => None,
        }
    });
    NodeDump { node: Arc::clone(node), services, checks, asks: asks.collect() }
}
