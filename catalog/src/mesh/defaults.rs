//! Merges `proxy-defaults` and `service-defaults` into the settings of a proxy.

use super::document::is_default;
use super::{
    ConfigEntries, Invalid, Opaque, Proxy, ProxyDefaults, ServiceDefaults, Upstream, UpstreamConfig, additions,
};
use crate::cost::{Budget, Overrun, READ_MAX, weight};
use serde_json::{Value, json};
use std::collections::BTreeMap;

document! {
    /// The config entries that one proxy's settings depend on.
    CentralDefaults {
        proxy: ProxyDefaults = "ProxyDefaults",
        /// The `service-defaults` of the proxy's destination, or of the gateway itself.
        service: ServiceDefaults = "ServiceDefaults",
        /// The protocol of each upstream whose `service-defaults` sets one.
        protocols: BTreeMap<String, String> = "UpstreamProtocols",
    }
}

impl ConfigEntries {
    /// The defaults for a proxy of this service with these upstreams.
    pub fn central_defaults<'a>(&self, service: &str, upstreams: impl Iterator<Item = &'a str>) -> CentralDefaults {
        let protocol = |name: &str| {
            let protocol = &self.service_defaults(name)?.protocol;
            (!protocol.is_empty()).then(|| (name.to_owned(), protocol.clone()))
        };
        CentralDefaults {
            proxy: self.proxy_defaults().cloned().unwrap_or_default(),
            service: self.service_defaults(service).cloned().unwrap_or_default(),
            protocols: upstreams.filter_map(protocol).collect(),
        }
    }
}

/// If `value` is unset (has its default), replaces it by the first of the `fallbacks` that is set.
fn inherit<T: Clone + Default + PartialEq>(value: &mut T, fallbacks: [&T; 2]) {
    if is_default(value) {
        *value = fallbacks.into_iter().find(|fallback| !is_default(*fallback)).cloned().unwrap_or_default();
    }
}

/// Adds each setting whose key `config` lacks, unless its value is null, empty or 0.
fn inherit_keys<'a>(config: &mut Opaque, settings: impl IntoIterator<Item = (&'a str, Value)>) {
    for (key, value) in settings {
        if !value.is_null() && value != "" && value != 0 {
            config.entry(key.to_owned()).or_insert(value);
        }
    }
}

impl Proxy {
    /// The service whose `service-defaults` apply to a proxy or a gateway with this name.
    pub fn subject<'a>(&'a self, own_name: &'a str) -> &'a str {
        super::document::or(&self.destination_service_name, own_name)
    }

    /// The names of the upstreams that are services.
    pub fn upstream_services(&self) -> impl Iterator<Item = &str> {
        self.upstreams.iter().filter(|upstream| upstream.is_service()).map(|upstream| &*upstream.destination_name)
    }

    /// As [`Self::merge`], with a limit on what all upstreams together inherit.
    ///
    /// # Errors
    /// [`Invalid`]; then nothing is merged.
    pub fn try_merge(&mut self, defaults: &CentralDefaults) -> Result<(), Invalid> {
        let CentralDefaults { proxy: global, service, .. } = defaults;
        let common = weight(&(global.protocol(), [&self.mesh_gateway, &service.mesh_gateway, &global.mesh_gateway]));
        let search = service.upstream_config.as_ref().map_or(0, |configuration| configuration.overrides.len());
        // Half the read limit, because the merged proxy is copied several times before it is in a response.
        let mut budget = Budget::new(READ_MAX / 2);
        for upstream in &self.upstreams {
            let own = (upstream.configs(defaults), defaults.protocols.get(&upstream.destination_name));
            budget.charge(|| common + search + weight(&own)).map_err(|Overrun| {
                Invalid(
                    "the proxy is too large with its central defaults; use fewer upstreams or a smaller UpstreamConfig"
                        .to_owned(),
                )
            })?;
        }

        self.merge(defaults);
        Ok(())
    }

    /// Fills in what the registration leaves open: from `service-defaults` first, then from `proxy-defaults`.
    pub fn merge(&mut self, defaults: &CentralDefaults) {
        let CentralDefaults { proxy: global, service, .. } = defaults;
        let registered_gateway = self.mesh_gateway.mode.clone();
        inherit_keys(
            &mut self.config,
            [
                ("protocol", json!(service.protocol)),
                ("balance_inbound_connections", json!(service.balance_inbound_connections)),
                ("max_inbound_connections", json!(service.max_inbound_connections.max(0))),
                ("max_request_headers_kb", json!(additions::numbers(&service.meta, "").get("MaxRequestHeadersKB"))),
                ("local_connect_timeout_ms", json!(service.local_connect_timeout_ms.max(0))),
                ("local_request_timeout_ms", json!(service.local_request_timeout_ms.max(0))),
            ],
        );

        for (key, value) in &global.config {
            if self.config.get(key).is_none_or(|own| own == "") {
                self.config.insert(key.clone(), value.clone());
            }
        }

        inherit(&mut self.mode, [&service.mode, &global.mode]);
        inherit(&mut self.mesh_gateway, [&service.mesh_gateway, &global.mesh_gateway]);
        inherit(&mut self.transparent_proxy, [&service.transparent_proxy, &global.transparent_proxy]);
        inherit(&mut self.expose.checks, [&service.expose.checks, &global.expose.checks]);
        inherit(&mut self.expose.paths, [&service.expose.paths, &global.expose.paths]);
        inherit(&mut self.access_logs, [&global.access_logs; 2]);
        // The registration's own extensions are kept, so that a proxy which cannot apply one denies traffic.
        self.envoy_extensions.extend(global.envoy_extensions.iter().chain(&service.envoy_extensions).cloned());

        for upstream in self.upstreams.iter_mut().filter(|upstream| upstream.is_service()) {
            upstream.merge(defaults, &registered_gateway);
            inherit(&mut upstream.mesh_gateway, [&self.mesh_gateway; 2]);
        }
    }
}

/// The passive health check of one of the service's upstream settings, with its [`additions`].
fn passive_health_check(service: &ServiceDefaults, config: &UpstreamConfig) -> Value {
    let mut check = json!(config.passive_health_check);
    if let Some(fields) = check.as_object_mut() {
        let position = service
            .upstream_config
            .iter()
            .flat_map(|all| &all.overrides)
            .position(|upstream| std::ptr::eq(upstream, config));
        let parent = position.map_or_else(|| "Defaults".to_owned(), |at| format!("Overrides/{at}"));
        fields.extend(additions::numbers(&service.meta, &format!("/UpstreamConfig/{parent}/PassiveHealthCheck")));
    }
    check
}

impl Upstream {
    /// The central settings for this upstream: its own override, then the defaults of all upstreams.
    fn configs<'a>(&self, defaults: &'a CentralDefaults) -> [Option<&'a UpstreamConfig>; 2] {
        let configuration = defaults.service.upstream_config.as_ref();
        let is_own =
            |config: &&UpstreamConfig| config.name == self.destination_name && config.peer == self.destination_peer;
        let own = configuration.and_then(|configuration| configuration.overrides.iter().rfind(is_own));
        [own, configuration.and_then(|configuration| configuration.defaults.as_ref())]
    }

    fn merge(&mut self, defaults: &CentralDefaults, registered_gateway: &str) {
        let [own, common] = self.configs(defaults);
        for config in own.into_iter().chain(common) {
            inherit_keys(
                &mut self.config,
                [
                    ("envoy_listener_json", json!(config.envoy_listener_json)),
                    ("envoy_cluster_json", json!(config.envoy_cluster_json)),
                    ("protocol", json!(config.protocol)),
                    ("connect_timeout_ms", json!(config.connect_timeout_ms)),
                    ("limits", json!(config.limits)),
                    ("passive_health_check", passive_health_check(&defaults.service, config)),
                    ("balance_outbound_connections", json!(config.balance_outbound_connections)),
                ],
            );
        }

        let protocols =
            [defaults.protocols.get(&self.destination_name).map(String::as_str), Some(defaults.proxy.protocol())];
        inherit_keys(&mut self.config, protocols.map(|protocol| ("protocol", json!(protocol))));

        let mode =
            |config: Option<&UpstreamConfig>| config.map(|config| config.mesh_gateway.mode.clone()).unwrap_or_default();
        inherit(&mut self.mesh_gateway.mode, [&mode(own), &registered_gateway.to_owned()]);
        inherit(&mut self.mesh_gateway.mode, [&mode(common); 2]);
    }
}
