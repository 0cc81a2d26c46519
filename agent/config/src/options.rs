//! Settings that have no field in [`Resolved`].

use super::entries::MeshBootstrap;
use super::settings::Settings;
use super::wan::WanConfig;
use super::{GrpcConfig, Host, MonitorConfig, Resolved, SharedListener, dns};
use lictor_local::PortRanges;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::time::Duration;

const BACKUP_INTERVAL: Duration = Duration::from_secs(3600);
const BACKUPS_RETAINED: usize = 30;

/// See the module documentation. [`Sources::options`](super::Sources::options) returns them.
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) grpc: GrpcConfig,
    /// With their templates expanded.
    pub(crate) recursors: Vec<String>,
    proxy_ports: PortRanges,
    central_defaults: bool,
    intentions_allow: Option<bool>,
    verify_browser_host: Option<bool>,
    discovery_max_stale: Duration,
    use_cache: bool,
    srv_default_port: bool,
    mass_failure_brake: bool,
    has_connection_limit: bool,
    default_deregister_after: Option<Duration>,
    backup_interval: Option<Duration>,
    backups_retained: usize,
    daily_backups_retained: usize,
    monitor: MonitorConfig,
    shared_listeners: Vec<SharedListener>,
    wan: WanConfig,
    mesh: MeshBootstrap,
}

impl Options {
    /// Reads the options from settings that are known to be valid. Warnings are discarded, since `config` already has
    /// them.
    pub(crate) fn read(settings: &Settings<'_>, host: &Host, config: &Resolved) -> Self {
        // Invalid settings have been refused by now.
        let shared_listeners = SharedListener::read(settings, host).unwrap_or_default();
        let mut monitor = MonitorConfig::read(settings).unwrap_or_default();
        if config.dev && !shared_listeners.is_empty() {
            monitor.allow_all_by_default();
        }
        Self {
            grpc: GrpcConfig::read(settings, host, &config.ports, &mut Vec::new()),
            recursors: dns::recursor_entries(settings, host, &mut Vec::new()),
            monitor,
            shared_listeners,
            wan: WanConfig::read(settings, host, config, &mut Vec::new()),
            mesh: MeshBootstrap::read(settings.0),
            ..Self::from_keys(config, |key| settings.0.get(key).map(|leaf| &leaf.value))
        }
    }

    /// The settings that do not depend on the machine.
    pub(crate) fn from_keys<'a>(config: &Resolved, value: impl Fn(&str) -> Option<&'a Value>) -> Self {
        let flag = |key, default| value(key).and_then(Value::as_bool).unwrap_or(default);
        let text = |key| value(key).and_then(Value::as_str).filter(|text| !text.is_empty());
        let port =
            |key, default| value(key).and_then(Value::as_i64).map_or(default, |port| port.try_into().unwrap_or(0));
        let range = |min, max, default: RangeInclusive<u16>| port(min, *default.start())..=port(max, *default.end());
        let defaults = PortRanges::default();
        let duration = |key| text(key).and_then(|text| lictor_base::time::parse_duration(text).ok());
        Self {
            grpc: GrpcConfig::default(),
            recursors: Vec::new(),
            monitor: MonitorConfig::default(),
            shared_listeners: Vec::new(),
            wan: WanConfig::defaults(config),
            mesh: MeshBootstrap::default(),
            proxy_ports: PortRanges {
                sidecars: range("ports.sidecar_min_port", "ports.sidecar_max_port", defaults.sidecars),
                checks: range("ports.expose_min_port", "ports.expose_max_port", defaults.checks),
            },
            central_defaults: flag("enable_central_service_config", true),
            intentions_allow: text("default_intention_policy").map(|word| word == "allow"),
            verify_browser_host: value("http_config.verify_browser_host").and_then(Value::as_bool),
            discovery_max_stale: duration("discovery_max_stale").unwrap_or_default(),
            use_cache: flag("http_config.use_cache", true),
            srv_default_port: flag("dns_config.srv_default_port", true),
            mass_failure_brake: flag("mass_failure_brake", false),
            has_connection_limit: value("limits.http_max_conns_per_client").is_some(),
            default_deregister_after: duration("default_deregister_critical_service_after")
                .filter(|span| !span.is_zero()),
            backup_interval: duration("backups.interval")
                .or_else(|| value("backups.retain").map(|_| BACKUP_INTERVAL))
                .filter(|span| !span.is_zero()),
            backups_retained: match value("backups.retain").and_then(Value::as_i64).map(usize::try_from) {
                None => BACKUPS_RETAINED,
                Some(Ok(count @ 1..)) => count,
                Some(_) => usize::MAX,
            },
            daily_backups_retained: value("backups.retain_daily")
                .and_then(Value::as_i64)
                .map_or(BACKUPS_RETAINED, |count| usize::try_from(count).unwrap_or_default()),
        }
    }

    pub const fn monitor(&self) -> &MonitorConfig {
        &self.monitor
    }

    pub fn shared_listeners(&self) -> &[SharedListener] {
        &self.shared_listeners
    }

    /// The settings for other datacenters. A reload does not apply them.
    pub const fn wan(&self) -> &WanConfig {
        &self.wan
    }

    /// What the first leader of a cluster writes for the mesh.
    pub const fn mesh_bootstrap(&self) -> &MeshBootstrap {
        &self.mesh
    }

    pub const fn grpc(&self) -> &GrpcConfig {
        &self.grpc
    }

    /// `ports.sidecar_min_port`, `ports.expose_min_port`, and their maximums.
    pub const fn proxy_ports(&self) -> &PortRanges {
        &self.proxy_ports
    }

    /// `enable_central_service_config`
    pub const fn central_defaults(&self) -> bool {
        self.central_defaults
    }

    /// `default_intention_policy`, if it is set. Any word but `allow` denies.
    pub const fn intentions_allow(&self) -> Option<bool> {
        self.intentions_allow
    }

    /// `http_config.verify_browser_host`. Over HTTPS, the browser itself verifies the host.
    pub fn verify_browser_host(&self, is_encrypted: bool) -> bool {
        self.verify_browser_host.unwrap_or(!is_encrypted)
    }

    /// Whether `?cached` has an effect.
    pub const fn use_cache(&self) -> bool {
        self.use_cache
    }

    /// `dns_config.srv_default_port`
    pub const fn srv_default_port(&self) -> bool {
        self.srv_default_port
    }

    /// Whether a leader looks for other evidence when many agents fail in gossip at once.
    pub const fn mass_failure_brake(&self) -> bool {
        self.mass_failure_brake
    }

    /// For the simulator and the light agents, whose configurations set no option.
    pub fn defaults(config: &Resolved) -> Self {
        Self::from_keys(config, |_| None)
    }

    /// For the simulator, which reads no configuration files.
    pub const fn set_mass_failure_brake(&mut self, is_enabled: bool) {
        self.mass_failure_brake = is_enabled;
    }

    /// Whether `limits.http_max_conns_per_client` is set.
    pub const fn has_connection_limit(&self) -> bool {
        self.has_connection_limit
    }

    /// `default_deregister_critical_service_after`
    pub const fn default_deregister_after(&self) -> Option<Duration> {
        self.default_deregister_after
    }

    /// `backups.interval`
    pub const fn backup_interval(&self) -> Option<Duration> {
        self.backup_interval
    }

    /// `backups.retain`
    pub const fn backups_retained(&self) -> usize {
        self.backups_retained
    }

    /// `backups.retain_daily`
    #[must_use]
    pub const fn daily_backups_retained(&self) -> usize {
        self.daily_backups_retained
    }

    /// Zero if default reads go to the leader.
    pub const fn discovery_max_stale(&self) -> Duration {
        self.discovery_max_stale
    }
}
