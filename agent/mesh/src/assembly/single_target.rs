//! The upstreams that have no discovery chain: prepared queries, and those that cannot be reached.

use crate::data::Instances;
use crate::snapshot::Outbound;
use lictor_catalog::mesh::{
    CONNECT_TIMEOUT, Chain, ChainNode, ChainResolver, ChainTarget, SignedDuration, UpstreamConfig,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A chain that leads straight to these instances.
pub(super) fn single_target(
    service: &str,
    name: String,
    settings: &UpstreamConfig,
    instances: Instances,
    datacenter: &str,
) -> Outbound {
    let connect_timeout = match settings.connect_timeout() {
        SignedDuration(0) => CONNECT_TIMEOUT,
        configured => configured,
    };
    let service = service.to_owned();
    let datacenter = datacenter.to_owned();

    let resolver = ChainResolver { connect_timeout, target: name.clone(), ..ChainResolver::default() };
    let node = ChainNode { node_type: "resolver".to_owned(), resolver: Some(resolver), ..ChainNode::default() };
    let target = ChainTarget {
        connect_timeout,
        id: name.clone(),
        service: service.clone(),
        datacenter: datacenter.clone(),
        sni: name.clone(),
        name: name.clone(),
        ..ChainTarget::default()
    };

    let chain = Chain {
        service_name: service,
        datacenter,
        protocol: if settings.protocol.is_empty() { "tcp".to_owned() } else { settings.protocol.to_lowercase() },
        start_node: name.clone(),
        nodes: BTreeMap::from([(name.clone(), node)]),
        targets: BTreeMap::from([(name.clone(), target)]),
        ..Chain::default()
    };
    let instances = BTreeMap::from([(name, instances)]);
    Outbound { chain: Arc::new(chain), instances, direct: BTreeMap::new(), unknown: BTreeSet::new() }
}
