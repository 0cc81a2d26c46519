//! The resources of a terminating gateway. The SNI of a connection selects the service and its subset.

use crate::clusters::Protection;
use crate::generator::{Generator, non_default};
use crate::listeners::{INBOUND, upstream_stats};
use crate::proto::cluster::Cluster;
use crate::proto::listener::{FilterChain, FilterChainMatch};
use crate::proto::route::RouteAction;
use crate::resources::Kind;
use crate::routes::{hash_policies, request_timeout};
use crate::tls;
use lictor_mesh::{Instance, LinkedService};
use std::collections::BTreeSet;

impl Generator<'_> {
    pub(crate) fn terminating(&mut self, services: &[LinkedService]) {
        let mut chains = Vec::new();
        let mut names = BTreeSet::new();
        let entry = format!("the terminating-gateway {:?}", self.snapshot.registration.service);

        for service in services {
            let name = &service.link.service.name;
            let datacenter = service.inbound.leaf.datacenter();
            self.origin = format!("{entry}, or the entries of {name:?}");
            for (subset, instances) in &service.instances {
                let dot = if subset.is_empty() { "" } else { "." };
                let sni =
                    format!("{subset}{dot}{name}.default.{datacenter}.internal.{}", self.snapshot.roots.trust_domain);
                if !names.insert(sni.to_ascii_lowercase()) {
                    self.warn(format!("{sni} names both a service and a subset, and only one is served; rename one"));
                    continue;
                }

                let only_passing = service.resolver.subsets.get(subset).is_some_and(|subset| subset.only_passing);
                self.linked_cluster(sni.clone(), service, instances, only_passing);

                let action = RouteAction {
                    auto_host_rewrite: non_default(service.link.auto_host_rewrite),
                    timeout: Some(request_timeout(service.resolver.request_timeout)),
                    hash_policy: hash_policies(service.resolver.load_balancer.as_ref()),
                    ..RouteAction::to(sni.clone())
                };
                let chain =
                    self.inbound_chain(&upstream_stats(name, datacenter), &service.protocol, &service.inbound, action);
                let filter_chain_match = Some(FilterChainMatch { server_names: vec![sni], ..Default::default() });
                chains.push((&**name, FilterChain { filter_chain_match, ..chain }));
            }
        }

        self.origin = entry;
        for (name, host, port) in self.gateway_addresses() {
            let mut listener = self.listener(name, host, port, INBOUND);
            listener.inspect_tls();
            // An empty chain closes all other connections, and keeps the listener valid while there is no service.
            listener.filter_chains.push(FilterChain::default());
            self.add_shared_listener(&listener, &chains, Vec::new()).mark_intentions();
        }
    }

    fn linked_cluster(&mut self, name: String, service: &LinkedService, instances: &[Instance], only_passing: bool) {
        let mut cluster =
            Cluster::new(name.clone(), service.resolver.connect_timeout.get().or_else(|| self.connect_timeout()));
        cluster.transport_socket = tls::external(&service.link);
        cluster.balance(service.resolver.load_balancer.as_ref());
        cluster.set_protection(&Protection::default());
        cluster.set_protocol(&service.protocol);
        self.add_gateway_cluster(cluster, instances, only_passing);
        if let Some(encoded) = self.resources.get_mut(Kind::Cluster, &name) {
            encoded.restricts = !service.link.ca_file.is_empty();
        }
    }
}
