//! `service-defaults` and `proxy-defaults`.

use crate::mesh::document::{first_repeat, is_default, is_domain_name};
use crate::mesh::{
    AccessLogs, EnvoyExtension, Expose, FailoverPolicy, Invalid, LocalityPriority, MeshGateway, Meta, NanoDuration,
    Opaque, TransparentProxy, WILDCARD, is_http,
};
use std::net::IpAddr;

document! {
    /// Settings of one service and its proxies.
    ServiceDefaults {
        name: String = "Name",
        protocol: String = "Protocol",
        mode: String = "Mode" omitempty,
        transparent_proxy: TransparentProxy = "TransparentProxy",
        mutual_tls_mode: String = "MutualTLSMode" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
        expose: Expose = "Expose",
        external_sni: String = "ExternalSNI" omitempty,
        upstream_config: Option<UpstreamConfiguration> = "UpstreamConfig" omitempty,
        destination: Option<ExternalDestination> = "Destination" omitempty,
        max_inbound_connections: i64 = "MaxInboundConnections" omitempty,
        local_connect_timeout_ms: i64 = "LocalConnectTimeoutMs" omitempty,
        local_request_timeout_ms: i64 = "LocalRequestTimeoutMs" omitempty,
        balance_inbound_connections: String = "BalanceInboundConnections" omitempty,
        /// Refused if set.
        rate_limits: Option<Opaque> = "RateLimits" omitempty,
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// Settings of a service's upstreams.
    UpstreamConfiguration {
        overrides: Vec<UpstreamConfig> = "Overrides" omitempty,
        defaults: Option<UpstreamConfig> = "Defaults" omitempty,
    }

    /// Settings of one upstream, or of all. It also decodes the `Config` of an [`Upstream`](crate::mesh::Upstream).
    UpstreamConfig {
        name: String = "Name" omitempty,
        peer: String = "Peer",
        envoy_listener_json: String = "EnvoyListenerJSON" omitempty,
        envoy_cluster_json: String = "EnvoyClusterJSON" omitempty,
        protocol: String = "Protocol" omitempty,
        connect_timeout_ms: i64 = "ConnectTimeoutMs" omitempty,
        limits: Option<UpstreamLimits> = "Limits" omitempty,
        passive_health_check: Option<PassiveHealthCheck> = "PassiveHealthCheck" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
        balance_outbound_connections: String = "BalanceOutboundConnections" omitempty,
    }

    /// Limits of one proxy towards an upstream.
    UpstreamLimits {
        max_connections: Option<i64> = "MaxConnections" omitempty,
        max_pending_requests: Option<i64> = "MaxPendingRequests" omitempty,
        max_concurrent_requests: Option<i64> = "MaxConcurrentRequests" omitempty,
    }

    /// When a proxy ejects an instance that fails requests.
    PassiveHealthCheck {
        interval: NanoDuration = "Interval" omitempty,
        max_failures: u32 = "MaxFailures" omitempty,
        enforcing_consecutive_5xx: Option<u32> = "EnforcingConsecutive5xx" omitempty,
        max_ejection_percent: Option<u32> = "MaxEjectionPercent" omitempty,
        base_ejection_time: Option<NanoDuration> = "BaseEjectionTime" omitempty,
    }

    /// The addresses of a service outside the catalog.
    ExternalDestination {
        addresses: Vec<String> = "Addresses" omitempty,
        port: i64 = "Port" omitempty,
    }

    /// Settings of all proxies.
    ProxyDefaults {
        name: String = "Name",
        config: Opaque = "Config",
        mode: String = "Mode" omitempty,
        transparent_proxy: TransparentProxy = "TransparentProxy",
        mutual_tls_mode: String = "MutualTLSMode" omitempty,
        mesh_gateway: MeshGateway = "MeshGateway",
        expose: Expose = "Expose",
        access_logs: AccessLogs = "AccessLogs",
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" omitempty,
        failover_policy: Option<FailoverPolicy> = "FailoverPolicy" omitempty,
        prioritize_by_locality: Option<LocalityPriority> = "PrioritizeByLocality" omitempty,
        meta: Meta = "Meta" omitempty,
    }
}

impl ServiceDefaults {
    pub(super) fn normalize(&mut self) {
        self.protocol.make_ascii_lowercase();
        let Some(UpstreamConfiguration { overrides, defaults }) = &mut self.upstream_config else { return };
        for upstream in overrides.iter_mut().chain(defaults) {
            upstream.protocol.make_ascii_lowercase();
            upstream.connect_timeout_ms = upstream.connect_timeout_ms.max(0);
        }
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure!(self.name != WILDCARD, "service-defaults name must be the name of a service, and not a wildcard");
        validate_mutual_tls_mode(&self.mutual_tls_mode)?;

        let mut problems = Vec::new();
        problems.extend(balance_problem("inbound", &self.balance_inbound_connections));
        if !matches!(&*self.protocol, "" | "tcp") && !is_http(&self.protocol) {
            problems.push(format!("invalid value for protocol: {}", self.protocol));
        }
        match (&self.upstream_config, &self.destination) {
            (Some(_), Some(_)) => {
                problems.push("UpstreamConfig and Destination are mutually exclusive for service defaults".to_owned());
            }
            (Some(upstreams), None) => problems.extend(upstreams.problems()),
            (None, Some(destination)) => problems.extend(destination.problems()),
            (None, None) => {}
        }
        if self.rate_limits.is_some() {
            problems.push("invalid rate_limits config. Rate limiting is a consul enterprise feature".to_owned());
        }
        problems.extend(extension_problems(&self.envoy_extensions));

        Invalid::unless_empty(&problems)
    }
}

impl UpstreamConfiguration {
    fn problems(&self) -> Vec<String> {
        let named = |upstream: &UpstreamConfig| {
            ensure!(!upstream.name.is_empty(), "Name is required");
            ensure!(upstream.name != WILDCARD, "Wildcard name is not supported");
            upstream.validate()
        };
        let unnamed = |upstream: &UpstreamConfig| {
            ensure!(upstream.name.is_empty(), "Name must be empty");
            upstream.validate()
        };

        let overrides = self.overrides.iter().filter_map(|upstream| {
            let invalid = named(upstream).err()?;
            Some(format!("error in upstream override for {}:{}: {invalid}", upstream.name, upstream.peer))
        });
        let defaults = self.defaults.iter().filter_map(|upstream| unnamed(upstream).err());
        overrides.chain(defaults.map(|invalid| format!("error in upstream defaults: {invalid}"))).collect()
    }
}

impl UpstreamConfig {
    /// The connect timeout that overrides the discovery chain's; zero if it is not set.
    pub fn connect_timeout(&self) -> crate::mesh::TextDuration {
        crate::mesh::SignedDuration(self.connect_timeout_ms.max(0).saturating_mul(1_000_000))
    }

    fn validate(&self) -> Result<(), Invalid> {
        let check = self.passive_health_check.iter().filter_map(|check| check.validate().err());
        let limits = self.limits.iter().filter_map(|limits| limits.validate().err());
        let problems = check.chain(limits).map(|invalid| invalid.0);
        let problems: Vec<_> =
            problems.chain(balance_problem("outbound", &self.balance_outbound_connections)).collect();
        Invalid::unless_empty(&problems)
    }
}

impl PassiveHealthCheck {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure!(self.interval.0 >= 0, "passive health check interval cannot be negative");
        for (key, percent) in [
            ("enforcing_consecutive_5xx", self.enforcing_consecutive_5xx),
            ("max_ejection_percent", self.max_ejection_percent),
        ] {
            ensure!(percent <= Some(100), "passive health check {key} must be a percentage between 0 and 100");
        }
        let ejection = self.base_ejection_time.unwrap_or_default();
        ensure!(ejection.0 >= 0, "passive health check base_ejection_time cannot be negative");
        Ok(())
    }
}

impl UpstreamLimits {
    fn validate(&self) -> Result<(), Invalid> {
        for (what, limit) in [
            ("connections", self.max_connections),
            ("pending requests", self.max_pending_requests),
            ("concurrent requests", self.max_concurrent_requests),
        ] {
            ensure!(limit.is_none_or(|limit| limit >= 0), "max {what} cannot be negative");
        }
        Ok(())
    }
}

impl ExternalDestination {
    fn problems(&self) -> Vec<String> {
        let is_valid = |name: &str| name.parse::<IpAddr>().is_ok() || is_domain_name(name) && !name.contains('*');
        let invalid = |name| {
            format!("Destination address '{name}' is invalid Could not validate address {name} as an IP or Hostname")
        };
        let mut problems: Vec<_> = self.addresses.iter().filter(|name| !is_valid(name)).map(invalid).collect();
        if self.addresses.is_empty() {
            problems.push("Destination must contain at least one valid address".to_owned());
        }
        problems.extend(first_repeat(&self.addresses).map(|name| format!("Duplicate address '{name}' is not allowed")));
        if !(1..=65535).contains(&self.port) {
            problems.push(format!("Invalid Port number {}", self.port));
        }
        problems
    }
}

impl ProxyDefaults {
    /// The name of the only entry of this kind.
    pub(crate) const NAME: &str = "global";

    /// The protocol of services that name none; empty if it is not set.
    pub(crate) fn protocol(&self) -> &str {
        let setting = self.config.iter().find(|(key, _)| key.eq_ignore_ascii_case("protocol"));
        setting.and_then(|(_, protocol)| protocol.as_str()).unwrap_or_default()
    }

    /// Checks the name of an entry of this kind.
    ///
    /// # Errors
    /// If it is not `NAME`.
    pub fn validate_name(name: &str) -> Result<(), Invalid> {
        ensure!(name == Self::NAME, "invalid name ({name:?}), only {:?} is supported", Self::NAME);
        Ok(())
    }

    pub(super) fn normalize(&mut self) {
        if self.name.is_empty() {
            Self::NAME.clone_into(&mut self.name);
        }
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        Self::validate_name(&self.name)?;
        self.access_logs.validate()?;
        Invalid::unless_empty(&extension_problems(&self.envoy_extensions))?;
        ensure!(
            self.failover_policy.as_ref().is_none_or(is_default),
            "Setting failover policies requires Consul Enterprise"
        );
        self.prioritize_by_locality.as_ref().map_or(Ok(()), LocalityPriority::validate)?;
        validate_mutual_tls_mode(&self.mutual_tls_mode)
    }
}

fn validate_mutual_tls_mode(mode: &str) -> Result<(), Invalid> {
    ensure!(
        matches!(mode, "" | "strict" | "permissive"),
        "Invalid MutualTLSMode {mode:?}. Must be one of \"\", \"strict\", or \"permissive\"."
    );
    Ok(())
}

fn balance_problem(direction: &str, mode: &str) -> Option<String> {
    (!matches!(mode, "" | "exact_balance"))
        .then(|| format!("invalid value for balance_{direction}_connections: {mode}"))
}

fn extension_problems(extensions: &[EnvoyExtension]) -> Vec<String> {
    const BUILT_IN: [&str; 6] = ["aws/lambda", "ext-authz", "lua", "otel-access-logging", "property-override", "wasm"];
    let problem = |(at, EnvoyExtension { name, .. }): (usize, &EnvoyExtension)| {
        let is_known = name.strip_prefix("builtin/").is_some_and(|name| BUILT_IN.contains(&name));
        (!is_known).then(|| format!("invalid EnvoyExtensions[{at}][{name}]: name {name:?} is not a built-in extension"))
    };
    extensions.iter().enumerate().filter_map(problem).collect()
}
