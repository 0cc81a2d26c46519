//! The resources of a mesh gateway. It passes TLS connections on by their SNI, and cannot read them.

use crate::clusters::Protection;
use crate::generator::Generator;
use crate::proto::cluster::Cluster;
use crate::proto::core::Any;
use crate::proto::listener::{Filter, FilterChain, FilterChainMatch};
use crate::proto::route::RouteAction;
use lictor_mesh::MeshGateway;
use std::time::Duration;

const NO_DIRECTION: i32 = 0;

impl Generator<'_> {
    pub(crate) fn mesh_gateway(&mut self, MeshGateway { services, datacenters, unknown }: &MeshGateway) {
        let snapshot = self.snapshot;
        let domain = |datacenter: &str| format!("{datacenter}.internal.{}", snapshot.roots.trust_domain);
        let own = domain(&snapshot.registration.datacenter);

        for ((service, subset), target) in services.iter() {
            let dot = if subset.is_empty() { "" } else { "." };
            // Envoy looks the cluster up by the SNI in lower case.
            let name = format!("{subset}{dot}{service}.default.{own}").to_ascii_lowercase();
            let cluster = self.plain_cluster(name, target.connect_timeout);
            self.add_eds_cluster(cluster, &target.instances, target.only_passing);
        }

        for (datacenter, gateways) in datacenters.iter() {
            let cluster = self.plain_cluster(domain(datacenter), None);
            self.add_gateway_cluster(cluster, gateways, false);
            if unknown.contains(datacenter) {
                self.resources.mark_provisional(&domain(datacenter));
            }
        }

        for (name, host, port) in self.gateway_addresses() {
            let mut listener = self.listener(name, host, port, NO_DIRECTION);
            listener.inspect_tls();
            for datacenter in datacenters.keys() {
                let stats = format!("mesh_gateway_remote.{name}.{datacenter}");
                listener.filter_chains.push(self.domain_chain(&stats, &domain(datacenter)));
            }

            // Accept only local SNIs, so that clients cannot reach bootstrap clusters such as the agent's.
            let mut local = self.domain_chain(&format!("mesh_gateway_local.{name}"), &own);
            let by_sni = Any::empty("envoy.extensions.filters.network.sni_cluster.v3.SniCluster");
            local.filters.insert(0, Filter::new("network.sni_cluster", by_sni));
            listener.filter_chains.push(local);
            self.add_listener(&listener, Vec::new());
        }
    }

    fn plain_cluster(&self, name: String, connect_timeout: Option<Duration>) -> Cluster {
        let mut cluster = Cluster::new(name, connect_timeout.or_else(|| self.connect_timeout()));
        cluster.set_protection(&Protection::default());
        cluster
    }

    /// Passes connections for all names in a domain to the cluster that has the domain's name.
    fn domain_chain(&self, stats: &str, domain: &str) -> FilterChain {
        let names = FilterChainMatch { server_names: vec![format!("*.{domain}")], ..FilterChainMatch::default() };
        let filter = self.tcp_proxy(stats, RouteAction::to(domain.to_owned()));
        FilterChain { filter_chain_match: Some(names), ..FilterChain::of(filter) }
    }
}
