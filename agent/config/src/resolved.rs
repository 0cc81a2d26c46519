//! The resolved configuration: complete, typed and checked.

use super::address::HttpAddr;
use super::audit::AuditConfig;
use super::auto_config::AutoConfig;
use super::dns::DnsConfig;
use super::entries::MeshBootstrap;
use super::grpc::GrpcConfig;
use super::monitor::MonitorConfig;
use super::notify::NotifyConfig;
use super::shared::SharedListener;
use super::tls::TlsConfig;
use super::ui::UiConfig;
use super::unix_sockets::UnixSockets;
use super::wan::WanConfig;
use crate::cluster_listeners::ClusterListeners;
use ipnet::IpNet;
use lictor_base::metrics::Telemetry;
use lictor_base::origin::Origins;
use lictor_catalog::Autopilot;
use lictor_catalog::model::{Locality, Secret, Signing};
use lictor_consensus::Algorithm;
use lictor_gossip::{Key, Plaintext};
use lictor_local::checks::CheckSpec;
use lictor_local::{PortRanges, ServiceSpec};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The configuration of an agent.
#[derive(Clone, Debug)]
pub struct Resolved {
    pub datacenter: String,
    pub primary_datacenter: String,
    pub node_name: String,
    /// The configured node ID. Without one, the node uses the ID in the data directory, or a new one.
    pub node_id: Option<Uuid>,
    /// The data directory; `None` with `-dev`, where everything stays in memory.
    pub data_dir: Option<PathBuf>,
    /// Files and directories that were read, in order.
    pub config_paths: Vec<PathBuf>,
    /// Whether changed files are reloaded automatically.
    pub auto_reload_config: bool,
    pub dev: bool,
    pub server: bool,
    pub bootstrap: bool,
    /// The number of servers to wait for: 1 with `bootstrap`; 0 on clients and on servers that only join.
    pub bootstrap_expect: u32,
    pub ui: UiConfig,
    pub enable_debug: bool,

    pub addresses: Addresses,
    pub join: JoinConfig,
    pub leave: LeaveConfig,
    pub check_config: CheckConfig,
    pub http_config: HttpConfig,
    pub raft: RaftConfig,
    pub ports: Ports,
    /// `ports.sidecar_min_port`, `ports.expose_min_port`, and their maximums.
    pub proxy_ports: PortRanges,
    pub grpc: GrpcConfig,
    pub shared_listeners: Vec<SharedListener>,
    pub wan: WanConfig,
    pub monitor: MonitorConfig,
    pub backups: BackupConfig,

    pub reconnect_timeout: Duration,
    pub rpc_hold_timeout: Duration,

    pub node_meta: BTreeMap<String, String>,
    /// The configured tagged addresses. They add to or override those derived from the advertised address.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The gossip key, unless the keyring was changed at run time.
    pub encrypt: Option<Key>,
    /// What `encrypt_verify_incoming` and `encrypt_verify_outgoing` allow.
    pub gossip_plaintext: Plaintext,
    pub disable_keyring_file: bool,
    pub disable_coordinates: bool,
    /// Whether the agent takes part in gossip; false for a client agent with `disable_gossip`.
    pub gossips: bool,
    /// Whether the leader seeks confirmation outside gossip when many agents appear to fail at once.
    pub mass_failure_brake: bool,

    pub acl: AclConfig,
    pub tls: TlsConfig,
    pub audit: AuditConfig,
    /// The `notify` blocks of a server, by name.
    pub notify: Vec<NotifyConfig>,
    pub auto_config: AutoConfig,
    pub log: LogConfig,
    pub pid_file: Option<PathBuf>,

    pub limits: Limits,
    pub dns_config: DnsConfig,
    /// The agent's region and zone.
    pub locality: Option<Locality>,
    pub telemetry: Telemetry,
    pub unix_sockets: UnixSockets,
    /// Whether root certificates are served and certificates are signed.
    pub connect: bool,
    /// The trust domain of the root certificate that the first leader creates; `None` for a random one. `signing` holds
    /// the parameters of signing until they are changed for all servers through the API.
    pub trust_domain: Option<Uuid>,
    pub signing: Signing,
    pub mesh_bootstrap: MeshBootstrap,
    /// Whether central service defaults apply (`enable_central_service_config`).
    pub central_defaults: bool,
    /// `default_intention_policy`, if it is set. Any word but `allow` denies.
    pub intentions_allow: Option<bool>,
    /// The settings of Autopilot until they are changed for all servers through the API.
    pub autopilot: Autopilot,

    /// The definitions in files.
    pub services: Vec<ServiceSpec>,
    pub checks: Vec<CheckSpec>,
    /// The `watches` blocks as written; `cli::watches` parses them.
    pub watches: Vec<Value>,

    /// The whole configuration as JSON under Consul's names, with secrets shown as `hidden` (`DebugConfig` in
    /// `agent/self`). It is kept as a text, which takes a fraction of the memory.
    pub debug: Arc<str>,
    /// Warnings about the configuration, to be logged once logging has started.
    pub warnings: Vec<String>,
}

impl Resolved {
    /// Whether `bootstrap` is set, which `-dev` implies silently.
    pub const fn bootstraps(&self) -> bool {
        self.bootstrap && !self.dev
    }

    /// Whether this server issues certificates to client agents, by `auto_encrypt` or `auto_config`.
    pub const fn certifies_agents(&self) -> bool {
        self.tls.auto_encrypt.give || self.auto_config.authorization.is_some()
    }

    /// Drops the definitions, which can take most of the memory, once the agent has registered them.
    #[must_use]
    pub fn without_definitions(self) -> Self {
        Self { services: Vec::new(), checks: Vec::new(), ..self }
    }
}

/// Addresses that the agent listens at, and the one that other members reach it at.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// Addresses for clients on this machine, unless `addresses` overrides them.
    pub client: Vec<IpAddr>,
    pub bind: IpAddr,
    pub advertise: IpAddr,
    /// The HTTP addresses; empty when `ports.http` is negative. The same applies to `dns`.
    pub http: Vec<HttpAddr>,
    /// The HTTPS addresses; empty unless `ports.https` is set.
    pub https: Vec<SocketAddr>,
    pub dns: Vec<SocketAddr>,
    pub serf_lan: SocketAddr,
    /// Networks that members may come from; all if empty.
    pub serf_lan_allowed: Vec<IpNet>,
    pub serf_wan: Option<SocketAddr>,
    pub server_rpc: SocketAddr,
    /// The addresses at which the server and gossip ports actually listen.
    pub cluster: ClusterListeners,
}

/// Access control.
#[derive(Clone, Debug, Default)]
pub struct AclConfig {
    pub enabled: bool,
    /// Whether the default policy is `allow`.
    pub open: bool,
    /// Whether the default policy is configured. Otherwise a client agent uses that of its servers.
    pub has_policy: bool,
    /// How a client agent resolves tokens while no server is reachable.
    pub down: DownPolicy,
    /// How long a client agent caches a resolved token.
    pub ttl: Duration,
    /// As `ttl`, for tokens with roles.
    pub role_ttl: Duration,
    /// Whether listing the keys under a prefix needs the `list` permission.
    pub list_keys: bool,
    /// Whether tokens that are set over the API outlive the process.
    pub persist: bool,
    /// The secret of the management token that the first leader creates.
    pub initial_management: Secret,
    /// Whether the first leader also makes the tokens that agents use for their nodes and for DNS.
    pub create_tokens: bool,
    pub tokens: AgentTokens,
}

impl AclConfig {
    /// Whether requests that no rule covers are allowed. Always true without ACLs.
    pub const fn allows_by_default(&self) -> bool {
        !self.enabled || self.open
    }
}

/// How a client agent resolves tokens while no server is reachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// The agent keeps using its cached tokens.
    #[default]
    ExtendCache,
    Deny,
    Allow,
}

/// The tokens that an agent uses itself; empty ones are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentTokens {
    /// The token for the agent's own node.
    pub agent: Secret,
    /// The token for requests without one.
    pub default: Secret,
    /// The token that grants access to the agent's own API while no server is reachable.
    pub recovery: Secret,
    pub replication: Secret,
    /// The token for services and checks in configuration files.
    pub files: Secret,
    pub dns: Secret,
}

impl AgentTokens {
    /// The token that applies to the agent's own node.
    pub fn for_agent(&self) -> &Secret {
        if self.agent.reveal().is_empty() { &self.default } else { &self.agent }
    }
}

/// One of the agent's own tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentToken {
    Agent,
    Default,
    Dns,
    Files,
    Recovery,
    Replication,
}

impl AgentToken {
    /// All tokens, each with its name in the API.
    pub const ALL: [(Self, &str); 6] = [
        (Self::Agent, "agent"),
        (Self::Recovery, "agent_recovery"),
        (Self::Files, "config_file_service_registration"),
        (Self::Default, "default"),
        (Self::Dns, "dns"),
        (Self::Replication, "replication"),
    ];

    /// This token's field in `tokens`.
    pub const fn of(self, tokens: &mut AgentTokens) -> &mut Secret {
        match self {
            Self::Agent => &mut tokens.agent,
            Self::Default => &mut tokens.default,
            Self::Dns => &mut tokens.dns,
            Self::Files => &mut tokens.files,
            Self::Recovery => &mut tokens.recovery,
            Self::Replication => &mut tokens.replication,
        }
    }
}

/// How the agent finds the cluster.
#[derive(Clone, Debug)]
pub struct JoinConfig {
    pub retry_join: Vec<String>,
    pub start_join: Vec<String>,
    pub retry_interval: Duration,
    /// Maximum number of attempts; 0 for no limit.
    pub retry_max: u32,
}

impl JoinConfig {
    pub fn names(&self) -> Vec<String> {
        [&self.retry_join[..], &self.start_join].concat()
    }
}

/// When and how the agent leaves the cluster.
#[derive(Clone, Debug)]
pub struct LeaveConfig {
    /// `rejoin_after_leave`. With `Some(false)`, the agent forgets the known members when it leaves.
    pub rejoin_after_leave: Option<bool>,
    pub leave_on_terminate: bool,
    pub skip_leave_on_interrupt: bool,
    pub leave_drain_time: Duration,
}

/// How checks run, and what of their output is kept.
#[derive(Clone, Debug)]
pub struct CheckConfig {
    /// Whether TLS checks present the agent's certificate and trust its CAs.
    pub agent_tls: bool,
    pub enable_script_checks: bool,
    pub enable_local_script_checks: bool,
    pub check_update_interval: Duration,
    pub check_output_max_size: usize,
    pub check_flap_half_life: Duration,
    pub discard_check_output: bool,
    /// `default_deregister_critical_service_after`
    pub default_deregister_after: Option<Duration>,
}

/// What the HTTP API allows.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    pub default_query_time: Duration,
    pub max_query_time: Duration,
    pub session_ttl_min: Duration,
    /// Whether a session ends when its TTL has passed. In Consul it may take twice as long.
    pub session_ttl_exact: bool,
    /// Extra headers for every response, sorted, with their names as written.
    pub response_headers: Vec<(String, String)>,
    pub block_endpoints: Vec<String>,
    /// Networks from which writes are allowed; all if empty.
    pub write_from: Vec<IpNet>,
    /// Which web pages may send writes from a browser.
    pub origins: Origins,
    /// Whether paths of HTTP requests may contain unprintable characters.
    pub unprintable_paths: bool,
    /// Whether the `Host` of browser requests is verified. By default only without TLS: over HTTPS the browser does it.
    pub verify_browser_host: Option<bool>,
    /// Whether `?cached` has an effect.
    pub use_cache: bool,
    /// How stale a discovery read may be by default; zero if such reads go to the leader.
    pub discovery_max_stale: Duration,
}

/// The `backups` block: the backups that a server writes by itself.
#[derive(Clone, Copy, Debug)]
pub struct BackupConfig {
    /// The time between scheduled backups; `None` if there is no schedule.
    pub interval: Option<Duration>,
    pub retain: usize,
    pub retain_daily: usize,
}

/// The timing and log settings of Raft.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub algorithm: Algorithm,
    pub priority: u32,
    /// `raft_multiplier`; `None` selects lictor's own timing.
    pub multiplier: Option<u32>,
    pub snapshot_threshold: u64,
    pub snapshot_interval: Duration,
    pub trailing_logs: u64,
}

/// Ports; `None` if switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub dns: Option<u16>,
    pub http: Option<u16>,
    pub https: Option<u16>,
    pub grpc: Option<u16>,
    pub grpc_tls: Option<u16>,
    pub serf_lan: u16,
    pub serf_wan: Option<u16>,
    pub server: u16,
}

/// Level, format and files of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub level: LogLevel,
    pub json: bool,
    pub file: Option<PathBuf>,
    pub rotation: Rotation,
    pub syslog: Option<Syslog>,
}

/// When a new log file begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// Maximum size of a file in bytes; 0 for no limit.
    pub bytes: u64,
    /// Maximum age of a file; zero for no limit.
    pub span: Duration,
    /// Maximum number of old files to keep; `None` for all.
    pub old_files: Option<usize>,
}

/// The settings for also logging to the machine's syslog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Syslog {
    /// The number of the facility (RFC 5424 §6.2.1).
    pub facility: u8,
}

impl Syslog {
    /// The settings for the facility with this name; `None` if it is unknown.
    pub fn named(name: &str) -> Option<Self> {
        const NAMES: &str = "KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP";
        let name = name.to_ascii_uppercase();
        let local =
            name.strip_prefix("LOCAL").and_then(|number| number.parse::<u8>().ok()).filter(|number| *number < 8);
        let facility = match local {
            Some(number) => 16_u8 + number,
            None => NAMES.split(' ').position(|known| known == name)?.try_into().ok()?,
        };
        Some(Self { facility })
    }
}

/// Levels in ascending order of importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    /// The level with this name, regardless of case.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "trace" => Some(Self::Trace),
            "debug" => Some(Self::Debug),
            "info" => Some(Self::Info),
            "warn" | "warning" => Some(Self::Warn),
            "err" | "error" => Some(Self::Error),
            _ => None,
        }
    }

    /// The name in capitals, as in Consul's output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
        }
    }
}

/// The `limits` block: bounds on the size and rate of requests, and on HTTP connections.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limits {
    pub kv_max_value_size: usize,
    /// Maximum size of a transaction request in bytes; never less than `kv_max_value_size`.
    pub txn_max_req_len: usize,
    /// Maximum number of HTTP connections from one client address; 0 for no limit.
    pub http_max_conns_per_client: usize,
    /// Whether `http_max_conns_per_client` is set.
    pub has_connection_limit: bool,
    /// Maximum time for a TLS handshake.
    pub https_handshake: Duration,
    pub rates: RateLimits,
}

/// A rate limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// Requests per second; infinite for no limit.
    pub per_second: f64,
    /// Maximum number of requests in a burst.
    pub burst: u32,
}

/// What happens to requests beyond the rates of `limits.request_limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    Disabled,
    /// Excess requests are served, counted and logged.
    Permissive,
    /// Excess requests are refused.
    Enforcing,
}

/// `limits.rpc_rate`, and `limits.request_limits`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RateLimits {
    pub enforcement: Enforcement,
    /// The limit for reads that a server serves.
    pub read: Rate,
    pub write: Rate,
    /// Requests that a client agent forwards to servers.
    pub rpc: Rate,
}
