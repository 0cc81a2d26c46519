//! A compiled discovery chain: the routers, splitters and resolvers between a service's name and its instances.

use super::{
    EnvoyExtension, LoadBalancer, MeshGateway, Meta, NanoDuration, Route, Split, Subset, TextDuration,
    TransparentProxy, Weight,
};
use std::collections::{BTreeMap, BTreeSet};

document! {
    /// The compiled discovery chain of one service.
    Chain {
        service_name: String = "ServiceName",
        namespace: String = "Namespace",
        partition: String = "Partition",
        datacenter: String = "Datacenter",
        /// Set if an override has changed the chain. It prefixes the names of clusters.
        customization_hash: String = "CustomizationHash" omitempty,
        /// Whether no router, splitter or resolver entry affects the chain.
        default: bool = "Default" omitempty,
        protocol: String = "Protocol" omitempty,
        service_meta: Meta = "ServiceMeta" omitempty,
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" omitempty,
        start_node: String = "StartNode" omitempty,
        /// The chain's nodes, by `<type>:<name>`.
        nodes: BTreeMap<String, ChainNode> = "Nodes" omitempty,
        /// The chain's targets, by ID.
        targets: BTreeMap<String, ChainTarget> = "Targets" omitempty,
        auto_virtual_ips: Vec<String> = "AutoVirtualIPs",
        manual_virtual_ips: Vec<String> = "ManualVirtualIPs",
    }

    /// A router leads to splitters and resolvers, a splitter to resolvers, and a resolver to targets.
    ChainNode {
        /// `router`, `splitter` or `resolver`.
        node_type: String = "Type",
        name: String = "Name",
        routes: Vec<ChainRoute> = "Routes" omitempty,
        splits: Vec<ChainSplit> = "Splits" omitempty,
        resolver: Option<ChainResolver> = "Resolver" omitempty,
        load_balancer: Option<LoadBalancer> = "LoadBalancer" omitempty,
    }

    /// A route. The last one of a router matches every request.
    ChainRoute {
        definition: Route = "Definition",
        next_node: String = "NextNode",
    }

    /// A share of traffic.
    ChainSplit {
        definition: Split = "Definition",
        /// The product of the weights of nested splitters.
        weight: Weight = "Weight" omitempty,
        next_node: String = "NextNode",
    }

    /// A target and its fallbacks.
    ChainResolver {
        connect_timeout: TextDuration = "ConnectTimeout",
        default: bool = "Default" omitempty,
        request_timeout: NanoDuration = "RequestTimeout" omitempty,
        target: String = "Target",
        failover: Option<ChainFailover> = "Failover" omitempty,
    }

    /// The IDs of further targets, in order of preference.
    ChainFailover {
        targets: Vec<String> = "Targets" omitempty,
    }

    /// A set of instances.
    ChainTarget {
        connect_timeout: TextDuration = "ConnectTimeout",
        id: String = "ID",
        service: String = "Service",
        service_subset: String = "ServiceSubset" omitempty,
        namespace: String = "Namespace",
        partition: String = "Partition",
        datacenter: String = "Datacenter" omitempty,
        peer: String = "Peer" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
        subset: Subset = "Subset",
        transparent_proxy: TransparentProxy = "TransparentProxy",
        /// Whether the target's SNI is the `ExternalSNI` of its `service-defaults`.
        external: bool = "External" omitempty,
        sni: String = "SNI" omitempty,
        /// The name of the target's Envoy cluster.
        name: String = "Name" omitempty,
    }

    /// Settings of one upstream that take precedence over the entries: the body of `POST /v1/discovery-chain`.
    ChainOverrides {
        mesh_gateway: MeshGateway = "OverrideMeshGateway" omitempty,
        protocol: String = "OverrideProtocol" omitempty,
        connect_timeout: TextDuration = "OverrideConnectTimeout" omitempty,
    }
}

impl ChainNode {
    /// The keys of the nodes that it leads to.
    pub fn successors(&self) -> impl Iterator<Item = &String> {
        self.routes.iter().map(|route| &route.next_node).chain(self.splits.iter().map(|split| &split.next_node))
    }

    /// The routes up to the first that matches every request.
    pub fn reachable_routes(&self) -> &[ChainRoute] {
        let last = self.routes.iter().position(|route| route.definition.matches_all());
        &self.routes[..last.map_or(self.routes.len(), |last| last + 1)]
    }

    /// The splits whose weight is above zero.
    pub fn weighted_splits(&self) -> impl Iterator<Item = &ChainSplit> {
        self.splits.iter().filter(|split| split.weight.0 > 0)
    }
}

impl Chain {
    /// The IDs of the targets that calls can reach, also by a failover.
    pub fn reachable_targets(&self) -> BTreeSet<&String> {
        let mut targets = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut pending = vec![&self.start_node];
        while let Some(key) = pending.pop() {
            let Some(node) = self.nodes.get(key) else { continue };
            if !visited.insert(key) {
                continue;
            }
            pending.extend(node.reachable_routes().iter().map(|route| &route.next_node));
            pending.extend(node.weighted_splits().map(|split| &split.next_node));
            if let Some(resolver) = &node.resolver {
                targets.insert(&resolver.target);
                targets.extend(resolver.failover.iter().flat_map(|failover| &failover.targets));
            }
        }
        targets
    }

    /// Whether an override has changed the chain's protocol. `connect_timeout` is the requested timeout override.
    pub fn has_other_protocol(&self, connect_timeout: TextDuration) -> bool {
        // Only the hash shows which overrides had an effect, so compare it with all combinations without a protocol.
        let has_hash = |mode: &str, connect_timeout| {
            let mesh_gateway = MeshGateway { mode: mode.to_owned() };
            ChainOverrides { mesh_gateway, protocol: String::new(), connect_timeout }.digest()
                == self.customization_hash
        };
        let is_explained = |mode| has_hash(mode, connect_timeout) || has_hash(mode, TextDuration::default());
        !self.customization_hash.is_empty() && !["", "none", "local", "remote"].into_iter().any(is_explained)
    }
}

/// The FNV-1 hash with 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| hash.wrapping_mul(0x100_0000_01b3) ^ u64::from(*byte))
}

impl ChainOverrides {
    /// A hash of the overrides in eight hex digits. It appears in Envoy's cluster names and metrics, so it must equal
    /// Consul's: FNV-1 over each field's name and value, combined as by Go's `hashstructure`.
    pub(super) fn digest(&self) -> String {
        let field = |name: &str, value: u64| fnv(&[fnv(name.as_bytes()).to_le_bytes(), value.to_le_bytes()].concat());
        let gateway = fnv(b"MeshGatewayConfig") ^ field("Mode", fnv(self.mesh_gateway.mode.as_bytes()));
        let hash = fnv(b"")
            ^ field("OverrideMeshGateway", gateway)
            ^ field("OverrideProtocol", fnv(self.protocol.as_bytes()))
            ^ field("OverrideConnectTimeout", fnv(&self.connect_timeout.0.to_le_bytes()));
        format!("{hash:x}").chars().take(8).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{ChainRequest, ConfigEntries, SignedDuration};

    #[test]
    fn only_an_override_of_the_protocol_counts_as_one() {
        for (protocol, expected) in [("", false), ("tcp", false), ("http", true)] {
            for (mode, timeout) in [("", 0), ("", 1000), ("local", 0), ("remote", 1000)] {
                let connect_timeout = SignedDuration(timeout);
                let mesh_gateway = MeshGateway { mode: mode.to_owned() };
                let overrides = ChainOverrides { mesh_gateway, protocol: protocol.to_owned(), connect_timeout };
                let request = ChainRequest { service: "web".to_owned(), datacenter: "dc1".to_owned(), overrides };
                let chain = ConfigEntries::default().compile(&request, "consul").unwrap();
                assert_eq!(chain.has_other_protocol(connect_timeout), expected, "{protocol:?} {mode:?} {timeout}");
            }
        }
    }
}
