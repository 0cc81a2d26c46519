//! Turns raw settings into the resolved configuration: defaults, derived values, and validation.

use super::address::{Host, HttpAddr};
use super::definition::{self, DefinitionKind, Spec};
use super::entries::MeshBootstrap;
use super::error::{ConfigError, Errors};
use super::grpc::GrpcConfig;
use super::monitor::MonitorConfig;
use super::raw::{Raw, parse_definition};
use super::resolved::{
    AclConfig, Addresses, AgentTokens, BackupConfig, CheckConfig, DownPolicy, Enforcement, HttpConfig, JoinConfig,
    LeaveConfig, Limits, LogConfig, LogLevel, Ports, RaftConfig, Rate, RateLimits, Resolved, Rotation, Syslog,
};
use super::settings::Settings;
use super::shared::SharedListener;
use super::tls::{self, TlsConfig};
use super::unix_sockets::UnixSockets;
use super::wan::WanConfig;
use super::{audit, auto_config, debug, dns, notify, rules, ui, unsupported};
use crate::cluster_listeners::ClusterListeners;
use crate::dial;
use crate::signing::{CaConfigError, CaSettings, VAULT, provided_by};
use lictor_base::json::Object;
use lictor_base::origin::Origins;
use lictor_catalog::Autopilot;
use lictor_catalog::model::{Locality, Secret, Signing, folded};
use lictor_consensus::{Algorithm, COMMAND_BYTES_MAX};
use lictor_local::PortRanges;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Maximum size of a KV value or a transaction in bytes. With its metadata it must fit into one Raft command.
const REPLICATED_MAX: usize = COMMAND_BYTES_MAX - (1 << 20);

/// Default number of scheduled backups that are kept, and of daily ones.
const BACKUPS_RETAINED: usize = 30;

/// The default datacenter.
const DATACENTER: &str = "dc1";

/// A parsed definition with its origin.
pub(crate) struct Definition<'a> {
    pub(crate) file: String,
    /// The definition with its origin, as [`parse_definition`] reads it.
    pub(crate) text: &'a str,
    spec: Spec,
}

impl Settings<'_> {
    /// The trust domain, if it is given, and the parameters of signing.
    fn authority(&self) -> Result<(Option<Uuid>, Signing), ConfigError> {
        let provider = self.text("connect.ca_provider").unwrap_or("consul");
        provided_by(provider)
            .or_else(|problem| self.refuse("connect.ca_provider", format!("{problem}: use consul or vault")))?;

        let path = "connect.ca_config";
        let leaf = match self.0.get(path) {
            Some(leaf) => leaf,
            None if provider == VAULT => return self.refuse("connect.ca_provider", "it needs connect.ca_config"),
            None => return Ok((None, Signing::default())),
        };

        let read = || {
            let config = Object::of(&leaf.value)?;
            Ok((config.string("ClusterID")?, CaSettings::read_file(provider, &config)?.signing))
        };
        let (domain, signing) = read().or_else(|problem: CaConfigError| self.refuse(path, problem.to_string()))?;
        match Uuid::try_parse(&domain) {
            _ if domain.is_empty() => Ok((None, signing)),
            Ok(domain) => Ok((Some(domain), signing)),
            Err(_) => self.refuse(path, "cluster_id must be a UUID"),
        }
    }

    fn autopilot(&self) -> Result<Autopilot, ConfigError> {
        let default = Autopilot::default();
        let text = |path| self.text(path).unwrap_or_default().to_owned();
        let threshold = self.duration("autopilot.last_contact_threshold", default.last_contact_threshold);
        let stabilization = self.duration("autopilot.server_stabilization_time", default.server_stabilization_time);
        Ok(Autopilot {
            cleanup_dead_servers: self.flag("autopilot.cleanup_dead_servers").unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold: threshold,
            max_trailing_logs: self.number("autopilot.max_trailing_logs", default.max_trailing_logs, 0, u64::MAX)?,
            min_quorum: self.number32("autopilot.min_quorum", default.min_quorum, 0)?,
            server_stabilization_time: stabilization,
            redundancy_zone_tag: text("autopilot.redundancy_zone_tag"),
            disable_upgrade_migration: self.on("autopilot.disable_upgrade_migration"),
            upgrade_version_tag: text("autopilot.upgrade_version_tag"),
            ..default
        })
    }

    /// The agent's region and zone, if either is set.
    pub(super) fn locality(&self) -> Option<Locality> {
        let text = |path| self.text(path).unwrap_or_default().to_owned();
        let locality = Locality { region: text("locality.region"), zone: text("locality.zone") };
        (locality != Locality::default()).then_some(locality)
    }

    fn ports(&self, server: bool) -> Result<Ports, ConfigError> {
        Ok(Ports {
            dns: self.port("ports.dns", Some(8600))?,
            http: self.port("ports.http", Some(8500))?,
            https: self.port("ports.https", None)?,
            grpc: self.port("ports.grpc", None)?,
            grpc_tls: self.port("ports.grpc_tls", server.then_some(8503))?,
            serf_lan: self.required_port("ports.serf_lan", 8301)?,
            serf_wan: self.port("ports.serf_wan", Some(8302))?,
            server: self.required_port("ports.server", 8300)?,
        })
    }

    fn proxy_ports(&self) -> PortRanges {
        let PortRanges { sidecars, checks } = PortRanges::default();
        let port = |path, default: &u16| self.integer(path).map_or(*default, |port| port.try_into().unwrap_or(0));
        PortRanges {
            sidecars: port("ports.sidecar_min_port", sidecars.start())..=port("ports.sidecar_max_port", sidecars.end()),
            checks: port("ports.expose_min_port", checks.start())..=port("ports.expose_max_port", checks.end()),
        }
    }

    fn backups(&self) -> BackupConfig {
        let default_interval = if self.0.get("backups.retain").is_some() { HOUR } else { Duration::ZERO };
        BackupConfig {
            interval: Some(self.duration("backups.interval", default_interval)).filter(|span| !span.is_zero()),
            retain: match self.integer("backups.retain").map(usize::try_from) {
                None => BACKUPS_RETAINED,
                Some(Ok(count @ 1..)) => count,
                Some(_) => usize::MAX,
            },
            retain_daily: self
                .integer("backups.retain_daily")
                .map_or(BACKUPS_RETAINED, |count| usize::try_from(count).unwrap_or_default()),
        }
    }

    fn log(&self) -> Result<LogConfig, ConfigError> {
        let name = self.text("log_level").unwrap_or("INFO");
        let Some(level) = LogLevel::named(name) else {
            return self.refuse("log_level", "must be trace, debug, info, warn or error");
        };
        Ok(LogConfig {
            level,
            json: self.on("log_json"),
            file: self.path("log_file"),
            rotation: Rotation {
                bytes: self.number("log_rotate_bytes", 0, 0, 1 << 50)?,
                span: self.duration("log_rotate_duration", HOUR * 24),
                old_files: match self.integer("log_rotate_max_files") {
                    Some(-1) => Some(0),
                    _ => Some(self.size("log_rotate_max_files", 0, 0)?).filter(|files| *files > 0),
                },
            },
            syslog: self.syslog()?,
        })
    }

    fn syslog(&self) -> Result<Option<Syslog>, ConfigError> {
        if !self.on("enable_syslog") {
            return Ok(None);
        }
        let facility = Syslog::named(self.text("syslog_facility").unwrap_or("LOCAL0"));
        let problem = "is no facility of syslog, such as DAEMON, USER or LOCAL0 to LOCAL7";
        facility.map_or_else(|| self.refuse("syslog_facility", problem), |facility| Ok(Some(facility)))
    }

    /// Reads a rate in requests per second; a negative number means no limit.
    fn rate(&self, path: &str, burst: Option<u32>) -> Rate {
        let per_second = self.0.get(path).and_then(|leaf| leaf.value.as_f64()).filter(|rate| *rate >= 0.0);
        let per_second = per_second.unwrap_or(f64::INFINITY);
        Rate { per_second, burst: burst.unwrap_or_else(|| per_second.ceil() as u32) }
    }

    fn rate_limits(&self) -> Result<RateLimits, ConfigError> {
        Ok(RateLimits {
            enforcement: match self.text("limits.request_limits.mode") {
                Some("enforcing") => Enforcement::Enforcing,
                Some("permissive") => Enforcement::Permissive,
                _ => Enforcement::Disabled,
            },
            read: self.rate("limits.request_limits.read_rate", None),
            write: self.rate("limits.request_limits.write_rate", None),
            rpc: self.rate("limits.rpc_rate", Some(self.number32("limits.rpc_max_burst", 1000, 0)?)),
        })
    }

    fn limits(&self) -> Result<Limits, ConfigError> {
        let replicated = |path| match self.size(path, 512 << 10, 1)? {
            size if size <= REPLICATED_MAX => Ok(size),
            _ => self.refuse(path, format!("must be at most {REPLICATED_MAX}: servers could not replicate more")),
        };
        let kv_max_value_size = replicated("limits.kv_max_value_size")?;
        Ok(Limits {
            kv_max_value_size,
            txn_max_req_len: replicated("limits.txn_max_req_len")?.max(kv_max_value_size),
            http_max_conns_per_client: self.limit("limits.http_max_conns_per_client", 200)? as usize,
            has_connection_limit: self.0.get("limits.http_max_conns_per_client").is_some(),
            https_handshake: self.duration("limits.https_handshake_timeout", SECOND * 5),
            rates: self.rate_limits()?,
        })
    }

    /// Collects every error that depends only on the files.
    fn check_all(&self, server: bool, dev: bool, errors: &mut Errors) {
        let unused = &mut Vec::new();
        let found = [
            rules::data_dir(self, dev, unused).err(),
            rules::bootstrap(self, server, dev, unused).err(),
            rules::datacenter(self, "datacenter").err(),
            rules::datacenter(self, "primary_datacenter").err(),
            rules::datacenter(self, "acl_datacenter").err(),
            rules::node_id(self).err(),
            rules::encrypt(self).err(),
            rules::default_policy(self, server && !dev).err(),
            self.log().err(),
            self.limits().err(),
            dns::read(self).err(),
            self.authority().err(),
            self.autopilot().err(),
            rules::write_from(self).err(),
            self.check_config().err(),
            self.raft(unused).err(),
            self.tls(server, unused).err(),
            audit::read(self).err(),
            notify::read(self, server).err(),
            ui::read(self).err(),
            auto_config::read(self, server).err(),
        ];
        for error in found.into_iter().flatten() {
            errors.add(error);
        }
    }

    /// The agent's datacenter and the primary one.
    fn datacenters(&self) -> Result<(String, String), ConfigError> {
        let own = rules::datacenter(self, "datacenter")?.unwrap_or_else(|| DATACENTER.to_owned());
        let primary = match rules::datacenter(self, "primary_datacenter")? {
            Some(primary) => Some(primary),
            None => rules::datacenter(self, "acl_datacenter")?,
        };
        let primary = primary.unwrap_or_else(|| own.clone());
        Ok((own, primary))
    }

    fn tls(&self, server: bool, warnings: &mut Vec<String>) -> Result<TlsConfig, ConfigError> {
        // Use the default on an error: invalid datacenter names are reported where they are resolved.
        let datacenter = self.datacenters().map_or_else(|_| DATACENTER.to_owned(), |(own, _)| own);
        let domain = rules::domain(self, "domain").ok().flatten().unwrap_or_else(|| dns::DOMAIN.to_owned());
        tls::read(self, server, format!("server.{datacenter}.{domain}").trim_end_matches('.').to_owned(), warnings)
    }

    fn join(&self, host: &Host, warnings: &mut Vec<String>) -> Result<JoinConfig, ConfigError> {
        Ok(JoinConfig {
            retry_join: rules::join(self, "retry_join", host, warnings)?,
            start_join: rules::join(self, "start_join", host, warnings)?,
            retry_interval: self.duration("retry_interval", SECOND * 30),
            retry_max: self.limit("retry_max", 0)?,
        })
    }

    fn leave(&self, server: bool) -> LeaveConfig {
        LeaveConfig {
            rejoin_after_leave: self.flag("rejoin_after_leave"),
            leave_on_terminate: self.flag("leave_on_terminate").unwrap_or(!server),
            skip_leave_on_interrupt: self.flag("skip_leave_on_interrupt").unwrap_or(server),
            leave_drain_time: self.duration("performance.leave_drain_time", SECOND * 5),
        }
    }

    fn check_config(&self) -> Result<CheckConfig, ConfigError> {
        let deregister_after = self.duration("default_deregister_critical_service_after", Duration::ZERO);
        Ok(CheckConfig {
            enable_script_checks: self.on("enable_script_checks"),
            enable_local_script_checks: self.on("enable_local_script_checks"),
            agent_tls: self.on("enable_agent_tls_for_checks"),
            check_update_interval: self.duration("check_update_interval", SECOND * 300),
            check_output_max_size: self.size("check_output_max_size", 4096, 1)?,
            check_flap_half_life: self.duration("check_flap_half_life", Duration::ZERO),
            discard_check_output: self.on("discard_check_output"),
            default_deregister_after: Some(deregister_after).filter(|span| !span.is_zero()),
        })
    }

    fn reconnect_timeout(&self) -> Duration {
        // As in Consul, 0 stands for the default.
        let given = self.duration("reconnect_timeout", Duration::ZERO);
        if given.is_zero() { HOUR * 72 } else { given }
    }

    /// The first of these keys that is set. The later ones are older names of the first.
    pub(crate) fn secret(&self, paths: &[&str]) -> Secret {
        let text = paths.iter().find_map(|path| self.text(path)).unwrap_or_default();
        Secret::from(text.to_owned())
    }

    fn acl(&self) -> AclConfig {
        let either = |path, older| self.text(path).or_else(|| self.text(older));
        let ttl = self.duration("acl.token_ttl", self.duration("acl_ttl", SECOND * 30));
        let policy = either("acl.default_policy", "acl_default_policy");

        AclConfig {
            enabled: self.on("acl.enabled"),
            open: policy != Some("deny"),
            has_policy: policy.is_some(),
            down: match either("acl.down_policy", "acl_down_policy") {
                Some("allow") => DownPolicy::Allow,
                Some("deny") => DownPolicy::Deny,
                _ => DownPolicy::ExtendCache,
            },
            ttl: ttl.min(self.duration("acl.policy_ttl", SECOND * 30)),
            role_ttl: self.duration("acl.role_ttl", Duration::ZERO),
            list_keys: self.on("acl.enable_key_list_policy") || self.on("acl_enable_key_list_policy"),
            persist: self.on("acl.enable_token_persistence"),
            initial_management: self.secret(&[
                "acl.tokens.initial_management",
                "acl.tokens.master",
                "acl_master_token",
            ]),
            create_tokens: self.on("acl.create_tokens"),
            tokens: AgentTokens {
                agent: self.secret(&["acl.tokens.agent", "acl_agent_token"]),
                default: self.secret(&["acl.tokens.default", "acl_token"]),
                recovery: self.secret(&[
                    "acl.tokens.agent_recovery",
                    "acl.tokens.agent_master",
                    "acl_agent_master_token",
                ]),
                replication: self.secret(&["acl.tokens.replication", "acl_replication_token"]),
                files: self.secret(&["acl.tokens.config_file_service_registration"]),
                dns: self.secret(&["acl.tokens.dns"]),
            },
        }
    }

    fn raft(&self, warnings: &mut Vec<String>) -> Result<RaftConfig, ConfigError> {
        let algorithm = self.text("consensus").and_then(Algorithm::named).unwrap_or_default();
        let priority = self.number32("leader_priority", 0, 0)?;
        if priority > 0 && algorithm == Algorithm::Raft {
            warnings.push("leader_priority has no effect without consensus = \"paxos\"".to_owned());
        }
        Ok(RaftConfig {
            algorithm,
            priority,
            multiplier: match self.number("performance.raft_multiplier", 0, 0, 10)? {
                0 => None,
                multiplier => u32::try_from(multiplier).ok(),
            },
            snapshot_threshold: self.number("raft_snapshot_threshold", 16_384, 1, 1 << 40)?,
            snapshot_interval: self.duration("raft_snapshot_interval", SECOND * 30),
            trailing_logs: self.number("raft_trailing_logs", 10_240, 1, 1 << 40)?,
        })
    }

    fn http_config(&self, origins: Origins) -> Result<HttpConfig, ConfigError> {
        Ok(HttpConfig {
            default_query_time: self.duration("default_query_time", SECOND * 300),
            max_query_time: self.duration("max_query_time", SECOND * 600),
            session_ttl_min: self.duration("session_ttl_min", SECOND * 10),
            session_ttl_exact: self.on("session_ttl_exact"),
            response_headers: self.map("http_config.response_headers").into_iter().collect(),
            block_endpoints: self.texts("http_config.block_endpoints"),
            write_from: rules::write_from(self)?,
            origins,
            unprintable_paths: self.on("disable_http_unprintable_char_filter"),
            verify_browser_host: self.flag("http_config.verify_browser_host"),
            use_cache: self.flag("http_config.use_cache").unwrap_or(true),
            discovery_max_stale: self.duration("discovery_max_stale", Duration::ZERO),
        })
    }

    /// The valid definitions of one kind.
    pub(crate) fn definitions(&self, what: DefinitionKind, errors: &mut Errors) -> Vec<Definition<'_>> {
        let path = match what {
            DefinitionKind::Service => "services",
            DefinitionKind::Check => "checks",
        };
        let list = self.0.get(path).and_then(|leaf| leaf.value.as_array());

        let mut found = Vec::new();
        let mut numbers = BTreeMap::<String, usize>::new();
        for text in list.into_iter().flatten().filter_map(Value::as_str) {
            let (definition, file) = parse_definition(text);
            let number = numbers.entry(file.clone()).or_default();
            *number += 1;
            if let Some(spec) = errors.collect(Spec::read(what, &file, *number, &definition)) {
                found.push(Definition { file, text, spec });
            }
        }
        found
    }

    /// The definitions of one kind, checked for whether this agent can run them.
    fn runnable(&self, what: DefinitionKind, errors: &mut Errors, warnings: &mut Vec<String>) -> Vec<Definition<'_>> {
        let scripts = self.on("enable_script_checks") || self.on("enable_local_script_checks");
        let found = self.definitions(what, errors);
        for Definition { file, spec, .. } in &found {
            errors.collect(definition::runnable(what, file, spec, scripts));
            warnings.extend(spec.warnings().iter().map(|warning| format!("{file}: {warning}")));
        }

        let mut files = HashMap::new();
        for Definition { file, spec, .. } in &found {
            if let Some(earlier) = files.insert(folded(spec.id()), file) {
                let what = what.word();
                let id = spec.id();
                warnings
                    .push(format!("{file}: {what} {id:?} takes the place of the one in {earlier}: both have this id"));
            }
        }
        found
    }
}

/// The address to bind to. The default `0.0.0.0` becomes `::` if members can reach the agent only by IPv6.
fn bind_address(settings: &Settings<'_>, host: &Host) -> Result<IpAddr, ConfigError> {
    if let Some(bind) = settings.address(host, "bind_addr")?.filter(|bind| *bind != Ipv4Addr::UNSPECIFIED) {
        return Ok(bind);
    }
    let is_local =
        |name: &str| matches!(name, "" | "localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let mut names =
        ["retry_join", "start_join", "auto_config.server_addresses"].into_iter().flat_map(|path| settings.texts(path));
    let needs_ipv6 = match settings.address(host, "advertise_addr")? {
        Some(ip) => ip.is_ipv6() && host.interfaces.iter().any(|interface| interface.ip() == ip),
        None => {
            host.is_ipv6_only()
                && settings.text("advertise_addr_ipv4").is_none()
                && names.any(|name| !dial::split(&name).is_some_and(|(name, _)| is_local(name)))
        }
    };
    Ok(if needs_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() })
}

fn addresses(
    settings: &Settings<'_>,
    host: &Host,
    ports: &Ports,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<Addresses, ConfigError> {
    let bind = bind_address(settings, host)?;
    let tcp = |addresses: Vec<HttpAddr>| {
        let tcp = addresses.into_iter().filter_map(|address| match address {
            HttpAddr::Tcp(address) => Some(address),
            HttpAddr::Unix(_) => None,
        });
        tcp.collect::<Vec<_>>()
    };
    let wan_ip = settings.address(host, "serf_wan")?.unwrap_or(bind);
    let client = tcp(settings.listeners(host, "client_addr", Some(0), false)?);
    let advertise = advertise(settings, host, bind, warnings)?;

    Ok(Addresses {
        client: client.iter().map(SocketAddr::ip).collect(),
        bind,
        advertise,
        http: settings.listeners(host, "addresses.http", ports.http, true)?,
        https: tcp(settings.listeners(host, "addresses.https", ports.https, false)?),
        dns: tcp(settings.listeners(host, "addresses.dns", ports.dns, false)?),
        serf_lan: SocketAddr::new(settings.address(host, "serf_lan")?.unwrap_or(bind), ports.serf_lan),
        serf_lan_allowed: rules::networks(settings, "serf_lan_allowed_cidrs")?,
        serf_wan: if server { ports.serf_wan.map(|port| SocketAddr::new(wan_ip, port)) } else { None },
        server_rpc: SocketAddr::new(bind, ports.server),
        cluster: ClusterListeners::read(settings, host, bind, advertise)?,
    })
}

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// Resolves and checks all settings. Errors that depend only on the files are found before those that depend on the
/// machine.
pub(crate) fn resolve(raw: &Raw, dev: bool, host: &Host, mut warnings: Vec<String>) -> Result<Resolved, ConfigError> {
    let settings = Settings(raw);
    let server = settings.on("server");

    let mut errors = Errors::default();
    let services = settings.runnable(DefinitionKind::Service, &mut errors, &mut warnings);
    let checks = settings.runnable(DefinitionKind::Check, &mut errors, &mut warnings);
    let debug_services = debug::definitions(services.iter().map(|service| service.text));
    let debug_checks = debug::definitions(checks.iter().map(|check| check.text));
    settings.check_all(server, dev, &mut errors);
    errors.into_result(())?;

    let (datacenter, primary_datacenter) = settings.datacenters()?;
    let (bootstrap, bootstrap_expect) = rules::bootstrap(&settings, server, dev, &mut warnings)?;
    let (trust_domain, signing) = settings.authority()?;
    let ports = settings.ports(server)?;
    let addresses = addresses(&settings, host, &ports, server, &mut warnings)?;
    let dns_config = dns::resolve(&settings, host, &addresses.dns, &mut warnings)?;
    let locality = settings.locality();
    let node_name = rules::node_name(&settings, host, &mut warnings)?;

    // The warnings about gRPC and other datacenters are logged last.
    let mut port_warnings = Vec::new();
    let resolved = Resolved {
        primary_datacenter,
        datacenter,
        node_id: rules::node_id(&settings)?,
        data_dir: rules::data_dir(&settings, dev, &mut warnings)?,
        config_paths: Vec::new(),
        auto_reload_config: settings.on("auto_reload_config"),
        dev,
        server,
        bootstrap,
        bootstrap_expect,
        ui: ui::read(&settings)?,
        enable_debug: settings.on("enable_debug"),
        http_config: settings.http_config(rules::origins(&settings, &node_name, &dns_config))?,
        node_name,
        ports,
        proxy_ports: settings.proxy_ports(),
        grpc: GrpcConfig::read(&settings, host, &ports, &mut port_warnings),
        wan: WanConfig::read(&settings, host, &addresses, dev, &mut port_warnings),
        backups: settings.backups(),
        join: settings.join(host, &mut warnings)?,
        leave: settings.leave(server),
        reconnect_timeout: settings.reconnect_timeout(),
        rpc_hold_timeout: settings.duration("performance.rpc_hold_timeout", SECOND * 7),
        node_meta: settings.map("node_meta"),
        tagged_addresses: tagged_addresses(&settings, host)?,
        encrypt: rules::encrypt(&settings)?,
        gossip_plaintext: lictor_gossip::Plaintext {
            incoming: settings.flag("encrypt_verify_incoming") == Some(false),
            outgoing: settings.flag("encrypt_verify_outgoing") == Some(false),
        },
        disable_keyring_file: settings.on("disable_keyring_file"),
        disable_coordinates: settings.on("disable_coordinates"),
        gossips: server || !settings.on("disable_gossip"),
        mass_failure_brake: settings.on("mass_failure_brake"),
        acl: settings.acl(),
        tls: settings.tls(server, &mut warnings)?,
        audit: audit::read(&settings)?,
        notify: notify::read(&settings, server)?,
        auto_config: auto_config::read(&settings, server)?,
        log: settings.log()?,
        pid_file: settings.path("pid_file"),
        check_config: settings.check_config()?,
        raft: settings.raft(&mut warnings)?,
        limits: settings.limits()?,
        dns_config,
        locality: locality.clone(),
        telemetry: rules::telemetry(&settings, host, &mut warnings),
        unix_sockets: UnixSockets::read(&settings, &addresses.http, &mut warnings)?,
        addresses,
        connect: settings.flag("connect.enabled").unwrap_or(true),
        trust_domain,
        signing,
        mesh_bootstrap: MeshBootstrap::read(raw),
        central_defaults: settings.flag("enable_central_service_config").unwrap_or(true),
        intentions_allow: settings.text("default_intention_policy").map(|word| word == "allow"),
        autopilot: settings.autopilot()?,
        monitor: MonitorConfig::read(&settings)?,
        shared_listeners: SharedListener::read(&settings, host)?,
        services: services
            .into_iter()
            .flat_map(|definition| definition.spec.services())
            .map(|spec| spec.located(locality.as_ref()))
            .collect(),
        checks: checks.into_iter().filter_map(|definition| definition.spec.check()).collect(),
        watches: raw.value("watches").as_array().cloned().unwrap_or_default(),
        debug: Arc::from(""),
        warnings: Vec::new(),
    };
    finish(resolved, &settings, debug_services, debug_checks, warnings, port_warnings)
}

/// Validates the resolved settings as a whole, and adds the warnings and `DebugConfig`.
fn finish(
    mut resolved: Resolved,
    settings: &Settings<'_>,
    debug_services: debug::Definitions,
    debug_checks: debug::Definitions,
    mut warnings: Vec<String>,
    port_warnings: Vec<String>,
) -> Result<Resolved, ConfigError> {
    let raw = settings.0;
    rules::check(settings, &resolved)?;
    unsupported::check(settings)?;

    warnings.extend(crate::no_gossip::apply(settings, &mut resolved));
    let problems = &resolved.mesh_bootstrap.problems;
    warnings.extend(problems.iter().map(|problem| format!("{}; the entry is ignored", problem.trim_end())));
    warnings.extend(unsupported::warnings(raw));
    warnings.extend(rules::ineffective(settings, &resolved));
    warnings.extend(port_warnings);

    if resolved.dev && !resolved.shared_listeners.is_empty() {
        resolved.monitor.allow_all_by_default();
    }
    for (tag, address) in &resolved.wan.tagged_addresses {
        resolved.tagged_addresses.entry((*tag).to_owned()).or_insert_with(|| address.to_string());
    }

    let debug = debug::render(&resolved, raw, debug_services, debug_checks);
    Ok(Resolved { debug: debug.into(), warnings, ..resolved })
}

/// The configured tagged addresses, and those of `advertise_addr_ipv4` and `advertise_addr_ipv6`.
fn tagged_addresses(settings: &Settings<'_>, host: &Host) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut tagged = settings.map("tagged_addresses");
    for (network, path) in [("lan_ipv4", "advertise_addr_ipv4"), ("lan_ipv6", "advertise_addr_ipv6")] {
        if let Some(address) = settings.address(host, path)? {
            tagged.entry(network.to_owned()).or_insert_with(|| address.to_string());
        }
    }
    Ok(tagged)
}

/// The address advertised to other members: the configured one, the bind address, or the only private address.
fn advertise(
    settings: &Settings<'_>,
    host: &Host,
    bind: IpAddr,
    warnings: &mut Vec<String>,
) -> Result<IpAddr, ConfigError> {
    let by_family = if bind.is_ipv6() { "advertise_addr_ipv6" } else { "advertise_addr_ipv4" };
    for path in ["advertise_addr", by_family] {
        if let Some(address) = settings.address(host, path)? {
            if address.is_unspecified() {
                return settings.refuse(path, "is no address that can be reached; give the one that other members use");
            }
            return Ok(address);
        }
    }
    match settings.0.preferred_address {
        _ if !bind.is_unspecified() => Ok(bind),
        Some(preferred) if host.advertisable(bind).contains(&preferred) => Ok(preferred),
        _ => host.advertise(bind, "bind_addr", warnings),
    }
}
