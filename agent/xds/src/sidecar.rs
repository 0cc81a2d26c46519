//! The resources of a `connect-proxy`.

use crate::clusters::{Protection, STATIC, STRICT_DNS, is_ip};
use crate::ext_authz::Stage;
use crate::generator::{Generator, OWN_SETTINGS, is_http2, non_default};
use crate::listeners::{INBOUND, OUTBOUND, UpstreamFilters, upstream_stats};
use crate::overrides::OverrideError;
use crate::proto::Named as _;
use crate::proto::cluster::{
    CircuitBreakers, Cluster, Endpoint, HttpVersions, LbEndpoint, Thresholds, UpstreamHttpOptions,
};
use crate::proto::core::Address;
use crate::proto::listener::{CidrRange, ConnectionLimit, Filter, FilterChain, FilterChainMatch};
use crate::proto::route::{Route, RouteAction, RouteMatch, VirtualHost};
use crate::routes::{chain_routes, only_cluster};
use lictor_catalog::mesh::{ExposePath, Upstream, UpstreamConfig, is_http, or};
use lictor_mesh::{EXT_AUTHZ, ExposedPath, Inbound, Leaf, Network, Outbound, Sidecar, is_bound};
use std::collections::BTreeMap;
use std::time::Duration;

const LOCAL_APP: &str = "local_app";
const PUBLIC_LISTENER: &str = "public_listener";

impl<'a> Generator<'a> {
    pub(crate) fn sidecar(&mut self, Sidecar { inbound, upstreams, exposed, redirection }: &Sidecar) {
        if let Err(error) = self.inbound(inbound) {
            self.resources.deny(format!("all clients are denied, as envoy_public_listener_json or envoy_local_cluster_json cannot be applied: {error}"));
        }
        self.fill_authorization_slots();
        exposed.iter().for_each(|path| self.expose(path));

        let mut ordered = Vec::from_iter(upstreams.iter());
        // The first upstream to use a cluster sets its limits, so implicit ones that lead to other services go last.
        ordered.sort_by_key(|(upstream, _, Outbound { chain, .. })| {
            !is_bound(upstream) && chain.targets.values().any(|target| target.service != upstream.destination_name)
        });

        let mut chains = BTreeMap::new();
        for (upstream, config, outbound) in ordered {
            let address = redirection.as_ref().and_then(|redirection| redirection.address_of(upstream));
            match self.upstream(upstream, config, outbound, &inbound.leaf, address.is_some()) {
                Ok(chain) => chains.extend(address.zip(chain)),
                Err(error) => {
                    let name = upstream_name(upstream);
                    self.resources.deny(format!("the upstream {name:?} has no listener, as envoy_listener_json or envoy_cluster_json cannot be applied: {error}"));
                }
            }
        }

        if let Some(redirection) = redirection {
            self.outbound_listener(&chains, redirection.passes_through);
        }
    }

    fn public_host(&self) -> &'a str {
        or(&self.settings.bind_address, or(&self.snapshot.registration.address, self.snapshot.registration.wildcard()))
    }

    /// A cluster of the service beside the proxy.
    fn local_cluster(&self, name: String, port: u16) -> Cluster {
        let proxy = &self.snapshot.registration.proxy;
        let host = or(&proxy.local_service_address, "127.0.0.1");
        let (discovery_type, address) = match &*proxy.local_service_socket_path {
            "" => (if is_ip(host) { STATIC } else { STRICT_DNS }, Address::socket(host, port)),
            path => (STATIC, Address::pipe(path, 0)),
        };
        let mut cluster =
            Cluster::new(name, non_default(self.settings.local_connect_timeout_ms).map(Duration::from_millis));
        let endpoint = Some(Endpoint { address: Some(address) });
        cluster.assign(discovery_type, vec![LbEndpoint { endpoint, ..LbEndpoint::default() }]);
        cluster
    }

    fn inbound(&mut self, inbound: &Inbound) -> Result<(), OverrideError> {
        let listener = non_default(&*self.settings.envoy_public_listener_json);
        match non_default(&*self.settings.envoy_local_cluster_json) {
            Some(text) => self.custom_cluster(text, listener.is_none().then(|| LOCAL_APP.to_owned()), None)?,
            None => self.local_app(),
        }
        match listener {
            Some(text) => self.custom_listener(text, Some(inbound))?.mark_intentions(),
            None => self.public_listener(inbound),
        }
        Ok(())
    }

    fn local_app(&mut self) {
        let mut cluster = self.local_cluster(LOCAL_APP.to_owned(), self.snapshot.registration.proxy.local_service_port);
        if is_http2(&self.settings.protocol) {
            let both = HttpVersions { http_protocol_options: Some(()), http2_protocol_options: Some(()) };
            cluster.set_http(&UpstreamHttpOptions { use_downstream_protocol_config: Some(both), ..Default::default() });
        }
        let thresholds = |max| vec![Thresholds { max_connections: Some(max), ..Thresholds::default() }];
        cluster.circuit_breakers = non_default(self.settings.max_inbound_connections)
            .map(|max| CircuitBreakers { thresholds: thresholds(max) });
        self.add_cluster(&cluster);
    }

    fn public_listener(&mut self, inbound: &Inbound) {
        let settings = self.settings;
        let own = &self.snapshot.registration;
        let timeout = |ms: Option<u64>| ms.map(|ms| Duration::from_millis(ms).into());
        let action = RouteAction {
            timeout: timeout(settings.local_request_timeout_ms.or(Some(0))),
            idle_timeout: timeout(settings.local_idle_timeout_ms),
            ..RouteAction::to(LOCAL_APP.to_owned())
        };
        let mut chain = self.inbound_chain(PUBLIC_LISTENER, &settings.protocol, inbound, action);
        if let Some(max) = non_default(settings.max_inbound_connections) {
            let stat_prefix = "inbound_connection_limit".to_owned();
            let limit = ConnectionLimit { stat_prefix, max_connections: Some(max.into()) };
            chain.filters.insert(0, Filter::new("network.connection_limit", limit.pack()));
        }

        let port = non_default(settings.bind_port).unwrap_or(own.port);
        let mut listener = self.listener(PUBLIC_LISTENER, self.public_host(), port, INBOUND);
        listener.filter_chains.push(chain);
        listener.balance(&settings.balance_inbound_connections);
        self.add_listener(&listener, Vec::new()).mark_intentions();
    }

    /// Adds the resources of an upstream. Returns its filters, unless it gets no traffic or has a custom listener.
    fn upstream(
        &mut self,
        upstream: &Upstream,
        config: &UpstreamConfig,
        outbound: &Outbound,
        leaf: &Leaf,
        has_virtual_address: bool,
    ) -> Result<Option<UpstreamFilters>, OverrideError> {
        let name = upstream_name(upstream);
        let chain = &outbound.chain;
        let listener = non_default(&*config.envoy_listener_json);
        let mut cluster = non_default(&*config.envoy_cluster_json);

        if listener.is_some() && chain.nodes.len().max(chain.targets.len()) > 1 {
            return Err(OverrideError::Chain);
        }
        if cluster.take_if(|_| listener.is_none() && upstream.is_service() && !chain.default).is_some() {
            self.warn(format!("envoy_cluster_json of the upstream {name:?} is ignored: {}", OverrideError::Chain));
        }
        if listener.is_none() && !is_bound(upstream) && !has_virtual_address {
            self.warn(format!("the upstream {name:?} has no listener: set its LocalBindPort"));
            return Ok(None);
        }

        if let Some(text) = cluster {
            let cluster_name = if listener.is_none() { only_cluster(chain) } else { None };
            self.custom_cluster(text, cluster_name, Some((outbound, leaf)))?;
        } else {
            let limits = config.limits.clone().unwrap_or_default();
            let passive_check = config.passive_health_check.clone().unwrap_or_default();
            let failures =
                upstream.config.get("passive_health_check").map(|check| self.failure_counts(check)).unwrap_or_default();
            self.chain_clusters(outbound, leaf, &Protection { limits, passive_check, failures });
        }

        if is_http(&chain.protocol) {
            self.origin = format!("the service-router or service-splitter {:?}", chain.service_name);
            self.add_routes(&name, vec![VirtualHost::for_any_domain(&name, chain_routes(chain))], &[]);
        }

        if let Some(text) = listener {
            self.custom_listener(text, None)?;
            return Ok(None);
        }
        let Some(filters) = self.upstream_filters(upstream, outbound) else { return Ok(None) };
        if is_bound(upstream) {
            self.upstream_listener(upstream, config, &filters);
        }
        Ok(Some(filters))
    }

    fn upstream_filters(&mut self, upstream: &Upstream, outbound: &Outbound) -> Option<UpstreamFilters> {
        let name = upstream_name(upstream);
        let chain = &outbound.chain;
        let stats = upstream_stats(&upstream.destination_name, &chain.datacenter);
        let (authorized, filters, routes) = if is_http(&chain.protocol) {
            let mut manager = self.routed_manager(&stats, &chain.protocol, &name);
            let authorized = self.add_authorization(&mut manager.http_filters, Stage::Outbound, true);
            (authorized, vec![manager.into_filter()], vec![name.clone()])
        } else {
            let cluster = only_cluster(chain)?;
            let mut filters = vec![self.tcp_proxy(&stats, RouteAction::to(cluster))];
            (self.add_authorization(&mut filters, Stage::Outbound, false), filters, Vec::new())
        };

        if let Err(error) = authorized {
            self.resources.deny(format!("the upstream {name:?} has no listener, as {EXT_AUTHZ} is invalid: {error}"));
            return None;
        }
        Some(UpstreamFilters { name, filters, routes })
    }

    fn upstream_listener(&mut self, upstream: &Upstream, config: &UpstreamConfig, filters: &UpstreamFilters) {
        let UpstreamFilters { name, filters, routes } = filters;
        OWN_SETTINGS.clone_into(&mut self.origin);
        let host = or(&upstream.local_bind_address, "127.0.0.1");
        let mut listener = self.listener(name, host, upstream.local_bind_port, OUTBOUND);
        if upstream.local_bind_port == 0 {
            let path = &upstream.local_bind_socket_path;
            let mode = or(&upstream.local_bind_socket_mode, "0");
            let Ok(mode @ 0..=0o777) = u32::from_str_radix(mode.trim_start_matches("0o"), 8) else {
                return self
                    .warn(format!("the upstream {name:?} has no listener: write its socket's mode like \"0600\""));
            };
            listener.name = format!("{name}:{path}");
            listener.address = Some(Address::pipe(path, mode));
        }

        listener.filter_chains.push(FilterChain { filters: filters.clone(), ..FilterChain::default() });
        listener.balance(&config.balance_outbound_connections);
        self.add_listener(&listener, routes.clone());
    }

    /// Serves exactly one path, without TLS and intentions.
    fn expose(&mut self, ExposedPath { definition, clients }: &ExposedPath) {
        let ExposePath { listener_port, path, local_path_port, protocol, .. } = definition;
        let suffix = if is_http2(protocol) { "_http2" } else { "" };
        let mut cluster = self.local_cluster(format!("exposed_cluster_{local_path_port}{suffix}"), *local_path_port);
        cluster.set_protocol(protocol);
        self.add_cluster(&cluster);

        let matcher = Some(RouteMatch { path: Some(path.clone()), ..RouteMatch::default() });
        let route = Route { matcher, route: Some(RouteAction::to(cluster.name)), ..Route::default() };
        let word: String = path.chars().filter(char::is_ascii_alphanumeric).collect();
        let manager = self.http_manager(&format!("exposed_path_filter_{word}_{listener_port}"), protocol);

        let mut listener = self.listener(&format!("exposed_path_{word}"), self.public_host(), *listener_port, INBOUND);
        let range = |&Network(address, bits): &Network| CidrRange {
            address_prefix: address.to_string(),
            prefix_len: Some(bits),
        };
        let sources =
            FilterChainMatch { source_prefix_ranges: clients.iter().map(range).collect(), ..Default::default() };
        let chain = FilterChain::of(manager.with_route(route).into_filter());
        listener.filter_chains.push(FilterChain { filter_chain_match: non_default(sources), ..chain });
        self.add_listener(&listener, Vec::new());
    }
}

/// The name of an upstream's listener and route configuration.
fn upstream_name(upstream: &Upstream) -> String {
    let Upstream { destination_type, destination_name: name, destination_peer, datacenter, .. } = upstream;
    let name = if upstream.is_service() { name.clone() } else { format!("{destination_type}:{name}") };
    match (&**destination_peer, &**datacenter) {
        ("", "") => name,
        ("", datacenter) => format!("{name}?dc={datacenter}"),
        (peer, _) => format!("{name}?peer={peer}"),
    }
}
