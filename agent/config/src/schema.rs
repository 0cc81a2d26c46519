//! Every configuration key, Consul's and lictor's own, with its type, its effect and its default. Any other key is refused, and
//! the nearest known one is suggested. `docs/reference/configuration.md` lists all of them.
//!
//! A key that a reload applies is in `LIVE`, and `agent/runtime/src/reload/` must apply it.

use serde_json::{Map, Value};

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean,
    Number,
    Text,
    /// One of these words, which are separated by blanks.
    OneOf(&'static str),
    /// A Go duration string.
    Duration,
    Texts,
    TextMap,
    /// Blocks of `service` or `check`, one or many, gathered under the plural.
    Definitions,
    /// One block or many. The code that uses them validates them.
    Blocks,
    /// Any value. The code that uses it validates it.
    Anything,
}

/// The effect of a key in lictor, with its default as written in a file; empty if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The key has an effect. The default is that of a client agent; a test compares it with what `resolve` returns.
    Works(&'static str),
    /// No effect yet, unlike in Consul: any value except the default is accepted with a warning.
    Unused(&'static str),
    /// The key has no effect, and lictor needs none: any value is accepted silently.
    Irrelevant(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    pub(crate) kind: Kind,
    pub(crate) effect: Effect,
    /// The description of the key, in Markdown.
    text: &'static str,
}

impl Key {
    /// The description of the key, as plain text.
    pub(crate) fn help(self) -> String {
        let mut plain = String::with_capacity(self.text.len());
        let mut rest = self.text;
        // Replace each Markdown link by its text.
        while let Some((before, link)) = rest.split_once('[')
            && let Some((text, target)) = link.split_once("](")
            && let Some((_, after)) = target.split_once(')')
        {
            plain.extend([before, text]);
            rest = after;
        }
        (plain + rest).replace('`', "")
    }

    /// The default; null or an empty value if there is none.
    pub(crate) fn default(self) -> Value {
        let (Works(text) | Unused(text) | Irrelevant(text)) = self.effect;
        match self.kind {
            Boolean => Value::Bool(text == "true"),
            Number => text.parse::<i64>().map_or(Value::Null, Value::from),
            Text | OneOf(_) | Duration => text.into(),
            Texts | Definitions | Blocks => Value::Array(Vec::new()),
            TextMap | Anything => Value::Object(Map::new()),
        }
    }
}

use Effect::{Irrelevant, Unused, Works};
use Kind::{Anything, Blocks, Boolean, Definitions, Duration, Number, OneOf, Text, TextMap, Texts};

/// Versions of TLS.
const VERSIONS: &str = "TLS_AUTO TLSv1_0 TLSv1_1 TLSv1_2 TLSv1_3";

type Row = (&'static str, Kind, Effect, &'static str);

/// Builds the table of keys. As a macro, it keeps rustfmt from splitting long rows.
macro_rules! rows {
    ($($path:literal $kind:ident $(($words:expr))? $effect:ident($default:literal) $text:literal;)*) => {
        &[$(($path, $kind $(($words))?, $effect($default), $text)),*]
    };
}

/// Every key by its path, in alphabetical order: type, effect with the default, and what it is for, as the manual and `-h`
/// say it. A block is named by the paths of its keys.
const TABLE: &[Row] = rows! {
    "acl.create_tokens" Boolean Works("false") "After an election or restore, the leader creates `acl.tokens.agent` and `acl.tokens.dns` if they are missing. Not in Consul.";
    "acl.default_policy" OneOf("allow deny") Works("allow") "Policy for requests that no rule covers. A server with `acl.enabled` must set it, except with `-dev`. A client agent without it follows its servers.";
    "acl.disabled_ttl" Duration Unused("0s") "Interval between checks of whether ACLs are enabled.";
    "acl.down_policy" OneOf("allow deny extend-cache async-cache") Works("extend-cache") "Policy on a client agent while no leader is reachable.";
    "acl.enable_key_list_policy" Boolean Works("false") "Requires the `list` permission for recursive reads of keys.";
    "acl.enable_token_persistence" Boolean Works("false") "Persists tokens set through the API.";
    "acl.enable_token_replication" Boolean Irrelevant("false") "Global tokens are always replicated.";
    "acl.enabled" Boolean Works("false") "[Access control](../access-control.md).";
    "acl.msp_disable_bootstrap" Boolean Unused("false") "Disables the bootstrap endpoint (Consul Enterprise).";
    "acl.policy_ttl" Duration Works("30s") "How long policies are cached.";
    "acl.role_ttl" Duration Works("0s") "How long roles are cached.";
    "acl.token_ttl" Duration Works("30s") "How long tokens are cached.";
    "acl.tokens.agent" Text Works("") "Token for the agent's own operations.";
    "acl.tokens.agent_master" Text Works("") "Old name of `acl.tokens.agent_recovery`.";
    "acl.tokens.agent_recovery" Text Works("") "Token for the agent's API while no server can be reached.";
    "acl.tokens.config_file_service_registration" Text Works("") "Token for services and checks in configuration files.";
    "acl.tokens.default" Text Works("") "Token for requests without one.";
    "acl.tokens.dns" Text Works("") "Token for DNS.";
    "acl.tokens.initial_management" Text Works("") "Secret of the management token, which the leader creates if missing.";
    "acl.tokens.managed_service_provider" Anything Unused("") "Tokens of a provider (Consul Enterprise).";
    "acl.tokens.master" Text Works("") "Old name of `acl.tokens.initial_management`.";
    "acl.tokens.monitor" Text Works("") "Token of a [monitor](../health.md#check-an-external-service), which votes on what it may write.";
    "acl.tokens.replication" Text Works("") "Token with which a secondary datacenter copies the primary. It needs `acl = \"write\"`.";
    "acl_agent_master_token" Text Works("") "Old name of `acl.tokens.agent_recovery`.";
    "acl_agent_token" Text Works("") "Old name of `acl.tokens.agent`.";
    "acl_datacenter" Text Works("") "Old way to enable access control.";
    "acl_default_policy" OneOf("allow deny") Works("allow") "Old name of `acl.default_policy`.";
    "acl_disabled_ttl" Duration Irrelevant("0s") "Old name of `acl.disabled_ttl`.";
    "acl_down_policy" OneOf("allow deny extend-cache async-cache") Works("extend-cache") "Old name of `acl.down_policy`.";
    "acl_enable_key_list_policy" Boolean Works("false") "Old name of `acl.enable_key_list_policy`.";
    "acl_enforce_version_8" Boolean Irrelevant("true") "Access control of old releases.";
    "acl_master_token" Text Works("") "Old name of `acl.tokens.initial_management`.";
    "acl_replication_token" Text Works("") "Old name of `acl.tokens.replication`.";
    "acl_token" Text Works("") "Old name of `acl.tokens.default`.";
    "acl_ttl" Duration Works("30s") "Old name of `acl.token_ttl`.";
    "addresses.dns" Text Works("") "Addresses for DNS, separated by spaces, instead of `client_addr`.";
    "addresses.grpc" Text Works("") "Addresses for gRPC, instead of `client_addr`; also `unix:///path`.";
    "addresses.grpc_tls" Text Works("") "Addresses for gRPC with TLS.";
    "addresses.http" Text Works("") "Addresses for HTTP, separated by spaces, instead of `client_addr`; also `unix:///path`.";
    "addresses.https" Text Works("") "Addresses for HTTPS.";
    "addresses.shared_http" Text Works("") "Addresses for `ports.shared_http`, instead of `client_addr`.";
    "addresses.shared_https" Text Works("") "Addresses for `ports.shared_https`.";
    "advertise_addr" Text Works("") "Address that other members use for this agent. Defaults to `bind_addr`, or [the machine's only address](../networks.md#choose-the-agents-address).";
    "advertise_addr_ipv4" Text Works("") "As `advertise_addr`, if `bind_addr` is IPv4; also the node's `lan_ipv4` address.";
    "advertise_addr_ipv6" Text Works("") "As `advertise_addr`, if `bind_addr` is IPv6; also the node's `lan_ipv6` address.";
    "advertise_addr_wan" Text Works("") "Address that other datacenters use for this agent; by default `advertise_addr`.";
    "advertise_addr_wan_ipv4" Text Works("") "The node's tagged address `wan_ipv4`.";
    "advertise_addr_wan_ipv6" Text Works("") "The node's tagged address `wan_ipv6`.";
    "advertise_reconnect_timeout" Duration Unused("0s") "How long other members retain this agent after it fails.";
    "ae_interval" Duration Irrelevant("1m") "Anti-entropy interval.";
    "alt_domain" Text Works("") "A second domain for DNS.";
    "audit.enabled" Boolean Works("false") "[Audit log](../security.md#audit-log) of changes and denials, in the data directory.";
    "audit.rpc_enabled" Boolean Unused("false") "Audit log of RPC (Consul Enterprise).";
    "audit.sink" Anything Works("") "Files that log every request instead, one named block each.";
    "audit.sinks" Anything Works("") "As `audit.sink`.";
    "auto_config.authorization.enabled" Boolean Works("false") "Servers configure client agents.";
    "auto_config.authorization.static.allow_reuse" Boolean Irrelevant("false") "Allows reuse of an intro token; lictor always does, except for invitations.";
    "auto_config.authorization.static.bound_audiences" Texts Works("") "Accepted JWT audiences.";
    "auto_config.authorization.static.bound_issuer" Text Works("") "Required JWT issuer.";
    "auto_config.authorization.static.claim_assertions" Texts Works("") "Conditions on JWT claims.";
    "auto_config.authorization.static.claim_mappings" TextMap Works("") "Names for JWT claims.";
    "auto_config.authorization.static.clock_skew_leeway" Duration Works("0s") "Tolerated clock skew; 0 means 60 s.";
    "auto_config.authorization.static.expiration_leeway" Duration Works("0s") "Leeway after a JWT expires.";
    "auto_config.authorization.static.jwks_ca_cert" Text Works("") "CA of `jwks_url`.";
    "auto_config.authorization.static.jwks_url" Text Works("") "URL of the JWT key set.";
    "auto_config.authorization.static.jwt_supported_algs" Texts Works("") "Accepted signature algorithms.";
    "auto_config.authorization.static.jwt_validation_pub_keys" Texts Works("") "Public keys that verify JWTs.";
    "auto_config.authorization.static.list_claim_mappings" TextMap Works("") "Names for list-valued JWT claims.";
    "auto_config.authorization.static.not_before_leeway" Duration Works("0s") "Leeway before a JWT becomes valid.";
    "auto_config.authorization.static.oidc_discovery_ca_cert" Text Works("") "CA of `oidc_discovery_url`.";
    "auto_config.authorization.static.oidc_discovery_url" Text Works("") "Address of an OIDC provider.";
    "auto_config.dns_sans" Texts Works("") "DNS names for the agent's certificate.";
    "auto_config.enabled" Boolean Works("false") "A client agent gets its configuration from servers.";
    "auto_config.intro_token" Text Works("") "JWT that identifies the agent.";
    "auto_config.intro_token_file" Text Works("") "File with that token.";
    "auto_config.ip_sans" Texts Works("") "IP addresses for the agent's certificate.";
    "auto_config.server_addresses" Texts Works("") "Servers to request the configuration from.";
    "auto_encrypt.allow_tls" Boolean Works("false") "Servers issue certificates to client agents.";
    "auto_encrypt.dns_san" Texts Works("") "DNS names for the agent's certificate.";
    "auto_encrypt.ip_san" Texts Works("") "IP addresses for the agent's certificate.";
    "auto_encrypt.tls" Boolean Works("false") "A client agent gets its certificate from servers.";
    "auto_reload_config" Boolean Works("false") "Reloads when a configuration file or a TLS file changes.";
    "autopilot.cleanup_dead_servers" Boolean Works("true") "[Removes failed servers](../servers.md#failed-servers), and lets new ones replace them.";
    "autopilot.disable_upgrade_migration" Boolean Irrelevant("false") "Upgrade migration (Consul Enterprise). Shown only.";
    "autopilot.last_contact_threshold" Duration Works("200ms") "A server without leader contact for this long is unhealthy.";
    "autopilot.max_trailing_logs" Number Works("250") "A server that is this many log entries behind is unhealthy.";
    "autopilot.min_quorum" Number Works("0") "Number of voters below which no [failed one](servers.md#intended-size) is removed; 0 stands for `bootstrap_expect`.";
    "autopilot.redundancy_zone_tag" Text Irrelevant("") "Redundancy zones (Consul Enterprise). Shown only.";
    "autopilot.server_stabilization_time" Duration Works("10s") "How long a new server must be healthy before it votes.";
    "autopilot.upgrade_version_tag" Text Irrelevant("") "Upgrade migration (Consul Enterprise). Shown only.";
    "backups.interval" Duration Works("0s") "How often a server [saves a backup](../backup.md#automatic-backups) in its data directory. 0 is never. With `backups.retain`, the default is an hour.";
    "backups.retain" Number Works("30") "How many of those it keeps. 0 keeps all.";
    "backups.retain_daily" Number Works("30") "For how many earlier days it also keeps the last one. 0 keeps none.";
    "bind_addr" Text Works("") "Address for gossip and server RPC; `0.0.0.0` for all. By default, [the advertised addresses and loopback](networks.md#addresses).";
    "bootstrap" Boolean Works("false") "The server forms a cluster alone.";
    "bootstrap_expect" Number Works("0") "Number of servers needed to [form a cluster](../networks.md#join-a-cluster).";
    "build_date" Text Irrelevant("") "Build information.";
    "ca_file" Text Works("") "Old name of `tls.defaults.ca_file`.";
    "ca_path" Text Works("") "Old name of `tls.defaults.ca_path`.";
    "cache.entry_fetch_max_burst" Number Unused("2") "Burst of requests for one cached entry.";
    "cache.entry_fetch_rate" Number Unused("") "Rate of requests for one cached entry.";
    "cert_file" Text Works("") "Old name of `tls.defaults.cert_file`.";
    "check" Definitions Works("") "A check of the node: [checks](definitions.md#checks).";
    "check_deregister_interval_min" Duration Irrelevant("1m") "Minimum `deregister_critical_service_after`.";
    "check_flap_half_life" Duration Works("0s") "Half-life for damping [flapping checks](../services.md#damp-a-flapping-check), which keep their worst status until stable; 0 disables it.";
    "check_output_max_size" Number Works("4096") "Maximum check output, in bytes.";
    "check_reap_interval" Duration Irrelevant("30s") "Interval between scans for services to deregister.";
    "check_update_interval" Duration Works("5m") "Maximum delay before an output-only change is synced to the catalog; at most 10 s for a failing check.";
    "checks" Definitions Works("") "Several checks.";
    "client_addr" Text Works("127.0.0.1") "Addresses for HTTP and DNS, separated by spaces. `0.0.0.0` is IPv4 only, and `::` both families.";
    "cloud" Anything Unused("") "Connection to HashiCorp's cloud.";
    "config_entries.bootstrap" Anything Works("") "Config entries that a server writes when it first leads, unless they exist.";
    "connect.ca_config" Anything Works("") "Certificates: `cluster_id` (trust domain), `leaf_cert_ttl`, `intermediate_cert_ttl`, `root_cert_ttl`, and the root's `private_key_type`, `private_key_bits`, `private_key` and `root_cert`. Used until they are set over the API.";
    "connect.ca_provider" Text Works("consul") "CA provider of a new cluster: `consul`, the built-in one, or `vault` with its settings in `ca_config`.";
    "connect.enable_mesh_gateway_wan_federation" Boolean Unused("false") "Connects datacenters through gateways.";
    "connect.enable_serverless_plugin" Boolean Unused("false") "Mesh for AWS Lambda.";
    "connect.enabled" Boolean Works("true") "Serves roots and signs certificates for services.";
    "connect.test_ca_leaf_root_change_spread" Duration Irrelevant("0s") "For tests of Consul.";
    "consensus" OneOf("raft paxos") Works("raft") "[Consensus engine](../servers.md#choose-raft-or-paxos), fixed at bootstrap.";
    "consul.coordinate.update_batch_size" Number Irrelevant("128") "Coordinates in one write.";
    "consul.coordinate.update_max_batches" Number Irrelevant("5") "Writes of coordinates in one period.";
    "consul.coordinate.update_period" Duration Irrelevant("5s") "Interval between coordinate writes.";
    "consul.raft.election_timeout" Duration Irrelevant("1s") "Timing of elections; see `performance.raft_multiplier`.";
    "consul.raft.heartbeat_timeout" Duration Irrelevant("1s") "Timing of elections; see `performance.raft_multiplier`.";
    "consul.raft.leader_lease_timeout" Duration Irrelevant("500ms") "Timing of elections; see `performance.raft_multiplier`.";
    "consul.server.health_interval" Duration Irrelevant("2s") "Interval between server health checks.";
    "data_dir" Text Works("") "[Directory](formats.md#data-directory) for persistent state. Required, except with `-dev` or `default_data_dir`.";
    "datacenter" Text Works("dc1") "Name of the datacenter: letters, digits, `-` and `_`.";
    "default_data_dir" Text Works("") "The `data_dir` if no file or flag sets that. The package and the image set it to `/var/lib/lictor`.";
    "default_deregister_critical_service_after" Duration Works("0s") "`deregister_critical_service_after` for services that were registered over HTTP without one; 0 disables it.";
    "default_intention_policy" Text Works("") "`allow` or `deny`, for connections that no intention matches. By default `acl.default_policy` decides.";
    "default_query_time" Duration Works("5m") "Default `wait` of a blocking query.";
    "disable_anonymous_signature" Boolean Irrelevant("false") "Anonymises the update check.";
    "disable_coordinates" Boolean Works("false") "Disables network coordinates.";
    "disable_gossip" Boolean Works("false") "Runs a client agent [without gossip](../networks.md#run-agents-without-gossip), so that it needs only outbound TCP to the servers.";
    "disable_host_node_id" Boolean Unused("true") "No effect: the node ID is never derived from the host.";
    "disable_http_unprintable_char_filter" Boolean Works("false") "Allows unprintable characters in paths of HTTP requests.";
    "disable_keyring_file" Boolean Works("false") "Does not [persist gossip keys](../security.md#encrypt-gossip) in the data directory.";
    "disable_kv_key_validation" Boolean Irrelevant("false") "Allows keys that are hard to type; lictor always allows them.";
    "disable_remote_exec" Boolean Unused("true") "Disables `consul exec`.";
    "disable_update_check" Boolean Irrelevant("false") "Disables the update check.";
    "discard_check_output" Boolean Works("false") "Omits check output from the catalog.";
    "discovery_max_stale" Duration Works("0s") "Makes default reads of `/v1/catalog` and `/v1/health` stale, up to this age.";
    "dns_config.a_record_limit" Number Works("0") "Maximum number of A and AAAA records per response; 0 is no limit.";
    "dns_config.adaptive_ttl" Boolean Works("false") "Caps a service's [TTL](dns.md#ttls) at the time since its last change. Not in Consul.";
    "dns_config.allow_stale" Boolean Works("true") "Allows DNS responses from [stale data](dns.md#stale-responses).";
    "dns_config.cache_max_age" Duration Irrelevant("0s") "Maximum cache age. Client agents always use [their cache](../dns.md#keep-resolving-without-servers).";
    "dns_config.client_rate" Number Works("0") "UDP responses per second per [client network](dns.md#size-and-rate); 0 is no limit. Not in Consul.";
    "dns_config.disable_compression" Boolean Works("false") "Sends names uncompressed.";
    "dns_config.enable_additional_node_meta_txt" Boolean Works("true") "Adds the node's metadata as TXT records.";
    "dns_config.enable_truncate" Boolean Works("false") "Sets the TC flag also when addresses are omitted.";
    "dns_config.max_stale" Duration Works("87600h") "Maximum age of the data in a DNS response.";
    "dns_config.near" OneOf("_agent _zone") Works("") "Which [instances come first](../dns.md#prefer-nearby-instances). Not in Consul.";
    "dns_config.node_ttl" Duration Works("0s") "[TTL](../dns.md#allow-caching) of node records.";
    "dns_config.only_passing" Boolean Works("false") "Also omits instances in warning.";
    "dns_config.prefer_namespace" Boolean Unused("false") "How names with one label before `service` are read (Consul Enterprise).";
    "dns_config.recursor_strategy" OneOf("sequential random") Works("sequential") "Order in which [recursors](dns.md#recursors) are tried.";
    "dns_config.recursor_timeout" Duration Works("2s") "Timeout for each recursor.";
    "dns_config.service_ttl" TextMap Works("") "[TTL](dns.md#ttls) of service records, by name or prefix.";
    "dns_config.soa.expire" Number Works("86400") "Field of the SOA record, in seconds.";
    "dns_config.soa.min_ttl" Number Works("0") "Field of the SOA record, in seconds; also how long NXDOMAIN may be cached.";
    "dns_config.soa.refresh" Number Works("3600") "Field of the SOA record, in seconds.";
    "dns_config.soa.retry" Number Works("600") "Field of the SOA record, in seconds.";
    "dns_config.srv_default_port" Boolean Works("true") "Answers [`_PORT._tcp` names](dns.md#srv-records) with the default port, except for `_http` and `_https`. Not in Consul.";
    "dns_config.udp_answer_limit" Number Works("3") "Maximum number of records for UDP clients without EDNS.";
    "dns_config.unhealthy" TextMap Works("") "Response for services [without a healthy instance](../dns.md#understand-a-failed-lookup), by name or prefix: `nxdomain`, `nodata` or `all`. Not in Consul.";
    "dns_config.use_cache" Boolean Irrelevant("false") "Serves DNS from the cache, as client agents [always do](../dns.md#keep-resolving-without-servers).";
    "domain" Text Works("consul.") "Domain for DNS.";
    "enable_acl_replication" Boolean Irrelevant("false") "Old name of `acl.enable_token_replication`.";
    "enable_agent_tls_for_checks" Boolean Works("false") "TLS checks present the agent's certificate, and trust its CAs instead of the system's.";
    "enable_central_service_config" Boolean Works("true") "Merges `proxy-defaults` and `service-defaults` into the proxies of this agent.";
    "enable_debug" Boolean Unused("false") "Profiling endpoints.";
    "enable_local_script_checks" Boolean Works("false") "Allows [script checks](../security.md#script-checks) from configuration files.";
    "enable_script_checks" Boolean Works("false") "Allows [script checks](../security.md#script-checks) from files and from the HTTP API.";
    "enable_syslog" Boolean Works("false") "Also logs to syslog.";
    "encrypt" Text Works("") "[Gossip key](../security.md#encrypt-gossip): 16, 24 or 32 bytes in base64.";
    "encrypt_verify_incoming" Boolean Works("true") "Refuses unencrypted gossip. Off while a cluster [moves to encryption](certificates.md#secure-a-running-cluster).";
    "encrypt_verify_outgoing" Boolean Works("true") "Encrypts outgoing gossip. Off in the first step of a move to encryption.";
    "experiments" Texts Irrelevant("") "Experimental features.";
    "gossip_lan.gossip_interval" Duration Unused("200ms") "Interval between gossip messages.";
    "gossip_lan.gossip_nodes" Number Unused("3") "Members that get each gossip message.";
    "gossip_lan.probe_interval" Duration Unused("1s") "Interval between probes.";
    "gossip_lan.probe_timeout" Duration Unused("500ms") "Probe timeout.";
    "gossip_lan.retransmit_mult" Number Unused("4") "Multiplier for retransmissions.";
    "gossip_lan.suspicion_mult" Number Unused("4") "Multiplier for the suspicion timeout.";
    "gossip_wan.gossip_interval" Duration Works("500ms") "Interval of gossip between datacenters.";
    "gossip_wan.gossip_nodes" Number Unused("3") "As in `gossip_lan`, between datacenters.";
    "gossip_wan.probe_interval" Duration Works("5s") "Interval at which a server probes another one in the WAN pool.";
    "gossip_wan.probe_timeout" Duration Works("3s") "Time for a direct response to such a probe.";
    "gossip_wan.retransmit_mult" Number Unused("4") "As in `gossip_lan`, between datacenters.";
    "gossip_wan.suspicion_mult" Number Works("6") "Number of probe intervals after which a silent server has failed.";
    "http_config.allow_write_http_from" Texts Works("") "Networks that [writes over HTTP](../security.md#restrict-http) may come from; all if empty.";
    "http_config.block_endpoints" Texts Works("") "Path prefixes that are [blocked with 403](../security.md#restrict-http).";
    "http_config.max_header_bytes" Number Unused("0") "Size of a request's headers.";
    "http_config.response_headers" TextMap Works("") "Headers added to every response.";
    "http_config.use_cache" Boolean Works("true") "If false, `?cached` is ignored.";
    "http_config.verify_browser_host" Boolean Works("") "Refuses [browsers](../security.md#browsers) that reach the agent by a foreign host name. By default, it is on for plain HTTP only.";
    "key_file" Text Works("") "Old name of `tls.defaults.key_file`.";
    "leader_priority" Number Works("0") "With Paxos, elections [prefer](servers.md#raft-and-paxos) servers with a higher number.";
    "leave_on_terminate" Boolean Works("true") "Leaves the cluster on SIGTERM. Servers: `false`.";
    "license_path" Text Unused("") "License file (Consul Enterprise).";
    "limits.http_max_conns_per_client" Number Works("200") "HTTP connections from one address; 0 is no limit. Unless it is set, those of blocking queries have [a limit of their own](limits.md#http).";
    "limits.https_handshake_timeout" Duration Works("5s") "TLS handshake timeout.";
    "limits.kv_max_value_size" Number Works("524288") "Maximum KV value in bytes, up to 62 MiB.";
    "limits.request_limits.mode" OneOf("disabled permissive enforcing") Works("disabled") "Handling of requests above the rates: `permissive` counts them (`rpc.rate_limit.exceeded`), `enforcing` rejects them with 429.";
    "limits.request_limits.read_rate" Number Works("-1") "Reads per second that a server accepts; -1 for no limit.";
    "limits.request_limits.write_rate" Number Works("-1") "Writes per second that a server accepts; -1 for no limit. Includes registrations that other agents sync to it.";
    "limits.rpc_client_timeout" Duration Unused("60s") "RPC read timeout.";
    "limits.rpc_handshake_timeout" Duration Unused("5s") "RPC handshake timeout.";
    "limits.rpc_max_burst" Number Works("1000") "Burst size for `limits.rpc_rate`.";
    "limits.rpc_max_conns_per_client" Number Unused("100") "RPC connections from one address.";
    "limits.rpc_rate" Number Works("-1") "Requests per second that an agent forwards to servers; -1 for no limit. The excess gets 429.";
    "limits.txn_max_req_len" Number Works("524288") "Maximum transaction in bytes, up to 62 MiB. Never less than `kv_max_value_size`.";
    "locality.region" Text Works("") "Region of the agent, and default for its services.";
    "locality.zone" Text Works("") "Zone of the agent, and default for its services.";
    "log_file" Text Works("") "Also logs to a file, a new `name-<time>.log` at each start. For a directory, the name is `consul-<time>.log`.";
    "log_json" Boolean Works("false") "Writes log lines as JSON.";
    "log_level" Text Works("INFO") "`trace`, `debug`, `info`, `warn` or `error`.";
    "log_rotate_bytes" Number Works("0") "Size at which the log is rotated; 0 is no limit.";
    "log_rotate_duration" Duration Works("24h") "Age at which the log is rotated.";
    "log_rotate_max_files" Number Works("0") "Rotated log files to keep; 0 keeps all, -1 none.";
    "mass_failure_brake" Boolean Works("false") "Whether a leader keeps agents that still reach a server when [many fail in gossip](../health.md#survive-mass-failures).";
    "max_query_time" Duration Works("10m") "Maximum `wait` of a blocking query.";
    "monitor.allow" Texts Works("") "Makes the agent a [monitor](../health.md#check-an-external-service) of these networks and ports.";
    "monitor.critical_threshold" Number Works("0") "Further failures in a row before a monitor votes critical on an external check.";
    "monitor.logins" Texts Works("") "URLs with the [Redis passwords](health.md#redis-passwords) and [MySQL users](health.md#mysql-logins) of the servers that a monitor checks.";
    "monitor.passing_threshold" Number Works("0") "Further successes in a row before a monitor votes passing on an external check.";
    "node_id" Text Works("") "UUID of the node. Defaults to the one in the data directory, or a random one.";
    "node_meta" TextMap Works("") "Metadata of the node: up to 64 pairs.";
    "node_name" Text Works("") "Name of the node. Defaults to the host name.";
    "non_voting_server" Boolean Unused("false") "No effect. Old name of `read_replica`.";
    "notify" Blocks Works("") "Where the servers post [notifications](notifications.md), one named block each. Not in Consul.";
    "partition" Text Unused("") "No effect. In Consul Enterprise, the agent's partition.";
    "partition_config" Anything Irrelevant("") "Partitions (Consul Enterprise).";
    "peering.enabled" Boolean Unused("true") "Peering with other clusters.";
    "performance.enable_xds_load_balancing" Boolean Unused("true") "Spreads proxies over the servers.";
    "performance.grpc_keepalive_interval" Duration Works("30s") "Interval between pings on a gRPC connection.";
    "performance.grpc_keepalive_timeout" Duration Works("20s") "Time after which an unanswered ping closes a gRPC connection.";
    "performance.leave_drain_time" Duration Works("5s") "Maximum time that a server keeps serving requests after it leaves.";
    "performance.raft_multiplier" Number Works("0") "Scales election timeouts, up to 10; 0 is the same as 1.";
    "performance.rpc_hold_timeout" Duration Works("7s") "How long a request waits for a leader.";
    "pid_file" Text Works("") "File for the process ID.";
    "ports.dns" Number Works("8600") "Port for DNS; -1 disables it.";
    "ports.expose_max_port" Number Works("21755") "The last port for the exposed checks of proxies.";
    "ports.expose_min_port" Number Works("21500") "The first such port; 0 assigns none.";
    "ports.grpc" Number Works("-1") "Port for gRPC, on which [Envoy](../envoy.md) is configured; 8502 under `-dev`.";
    "ports.grpc_tls" Number Works("-1") "Port for gRPC with TLS; 8503 on servers.";
    "ports.http" Number Works("8500") "Port for HTTP; -1 disables it.";
    "ports.https" Number Works("-1") "Port for HTTPS.";
    "ports.proxy_max_port" Number Unused("20255") "Ports for proxies.";
    "ports.proxy_min_port" Number Unused("20000") "Ports for proxies.";
    "ports.serf_lan" Number Works("8301") "Port for gossip.";
    "ports.serf_wan" Number Works("8302") "Port for gossip between datacenters, TCP and UDP, on servers; -1 closes it.";
    "ports.server" Number Works("8300") "Port for server RPC.";
    "ports.shared_http" Number Works("-1") "Port on servers at which [applications without an agent](../shared-port.md) register.";
    "ports.shared_https" Number Works("-1") "The same with TLS, by the settings of `tls.https`.";
    "ports.sidecar_max_port" Number Works("21255") "The last port for sidecar proxies that name none.";
    "ports.sidecar_min_port" Number Works("21000") "The first such port; 0 assigns none.";
    "primary_datacenter" Text Works("") "Datacenter that owns ACLs, config entries and the CA; by default the agent's own. See [Datacenters](../datacenters.md).";
    "primary_gateways" Texts Unused("") "No effect. In Consul, the mesh gateways of the primary datacenter.";
    "primary_gateways_interval" Duration Unused("30s") "Interval between attempts to reach them.";
    "protocol" Number Irrelevant("2") "No effect. In Consul, the gossip protocol version.";
    "protocol_version" Text Irrelevant("") "No effect. In Consul, the gossip protocol version.";
    "raft_boltdb.nofreelistsync" Boolean Unused("false") "Option of Consul's log store.";
    "raft_logstore.backend" Text Unused("default") "Consul's log store.";
    "raft_logstore.boltdb.no_freelist_sync" Boolean Unused("false") "Option of Consul's log store.";
    "raft_logstore.disable_log_cache" Boolean Unused("false") "Option of Consul's log store.";
    "raft_logstore.verification.enabled" Boolean Unused("false") "Option of Consul's log store.";
    "raft_logstore.verification.interval" Duration Unused("0s") "Option of Consul's log store.";
    "raft_logstore.wal.segment_size_mb" Number Unused("64") "Option of Consul's log store.";
    "raft_prevote_disabled" Boolean Unused("false") "Disables pre-vote.";
    "raft_protocol" Number Irrelevant("3") "No effect. In Consul, the Raft protocol version.";
    "raft_snapshot_interval" Duration Unused("30s") "Interval between snapshot checks.";
    "raft_snapshot_threshold" Number Unused("16384") "Log entries before a snapshot. lictor takes one after 32 MiB of log.";
    "raft_trailing_logs" Number Works("10240") "Log entries retained after a snapshot for lagging servers, at most 16 MiB. More are kept for one that receives a snapshot.";
    "read_replica" Boolean Unused("false") "No effect: the server still votes, unlike in Consul Enterprise.";
    "reconnect_timeout" Duration Works("72h") "How long a failed member is retained; 0 means the default.";
    "reconnect_timeout_wan" Duration Works("0s") "As `reconnect_timeout`, between datacenters. The servers of a wholly failed one stay listed.";
    "recursors" Texts Works("") "[DNS servers](../dns.md#resolve-other-names) for names outside the domain.";
    "rejoin_after_leave" Boolean Works("") "Rejoins known members after a leave, unless explicitly set to `false`.";
    "reporting.license.enabled" Boolean Unused("true") "Reports to HashiCorp (Consul Enterprise).";
    "retry_interval" Duration Works("30s") "Maximum backoff of `retry_join`.";
    "retry_interval_wan" Duration Works("30s") "Maximum backoff of `retry_join_wan`.";
    "retry_join" Texts Works("") "Members to [join](../networks.md#join-a-cluster) at startup, and whenever the servers are lost: names or addresses, with an optional port.";
    "retry_join_wan" Texts Works("") "Servers of other datacenters to join, written as in `retry_join`.";
    "retry_max" Number Works("0") "Number of retry intervals after which an agent that has never joined stops; 0 is no limit.";
    "retry_max_wan" Number Works("0") "Number of retry intervals after which a server that has never joined the WAN continues alone; 0 is no limit.";
    "revision" Text Irrelevant("") "Build information.";
    "rpc.enable_streaming" Boolean Unused("true") "Streaming from servers to agents.";
    "segment" Text Unused("") "Not supported: a network segment (Consul Enterprise) is refused.";
    "segment_limit" Number Irrelevant("64") "Network segments (Consul Enterprise).";
    "segment_name_limit" Number Irrelevant("64") "Network segments (Consul Enterprise).";
    "segments" Anything Unused("") "Network segments (Consul Enterprise). A value is refused.";
    "serf_lan" Text Works("") "Address for gossip, instead of `bind_addr`.";
    "serf_lan_allowed_cidrs" Texts Works("") "Networks that members may come from; all if empty.";
    "serf_wan" Text Works("") "Address to listen on for gossip between datacenters; by default `bind_addr`.";
    "serf_wan_allowed_cidrs" Texts Works("") "Networks that WAN members may come from; all if empty.";
    "server" Boolean Works("false") "Makes the agent a server: it holds the catalog and votes.";
    "server_name" Text Unused("") "Name for TLS.";
    "server_rejoin_age_max" Duration Unused("168h") "Longest absence after which a server may join again.";
    "service" Definitions Works("") "A service of the node: [services](definitions.md#services).";
    "services" Definitions Works("") "Several services.";
    "session_ttl_exact" Boolean Works("false") "Sessions expire after their TTL, not after up to twice as long.";
    "session_ttl_min" Duration Works("10s") "Minimum session TTL.";
    "skip_leave_on_interrupt" Boolean Works("false") "Stops on SIGINT without leaving the cluster. Servers: `true`.";
    "snapshot_agent" Anything Irrelevant("") "Read by [`lictor snapshot agent`](../backup.md#scheduled-backups) only.";
    "start_join" Texts Works("") "Same as `retry_join`.";
    "start_join_wan" Texts Works("") "Same as `retry_join_wan`.";
    "sync_coordinate_interval_min" Duration Irrelevant("15s") "Minimum interval between a node's coordinate updates.";
    "sync_coordinate_rate_target" Number Irrelevant("64") "Updates of coordinates per second in the whole cluster.";
    "syslog_facility" Text Works("LOCAL0") "Facility for syslog.";
    "tagged_addresses" TextMap Works("") "More addresses of the node, by name: `lan`, `lan_ipv4`, `wan` and others.";
    "telemetry.circonus_api_app" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_api_token" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_api_url" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_broker_id" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_broker_select_tag" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_display_name" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_force_metric_activation" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_id" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_instance_id" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_search_tag" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_check_tags" Text Unused("") "Metrics for Circonus.";
    "telemetry.circonus_submission_interval" Duration Unused("10s") "Metrics for Circonus.";
    "telemetry.circonus_submission_url" Text Unused("") "Metrics for Circonus.";
    "telemetry.disable_compat_1.9" Boolean Irrelevant("false") "Metrics under names of old releases.";
    "telemetry.disable_hostname" Boolean Works("false") "Omits the host name from gauge names.";
    "telemetry.disable_per_tenancy_usage_metrics" Boolean Unused("false") "Usage metrics by namespace.";
    "telemetry.disable_service_metrics" Boolean Irrelevant("false") "Metrics of single services.";
    "telemetry.dogstatsd_addr" Text Works("") "Sends metrics to DogStatsD, with labels as tags.";
    "telemetry.dogstatsd_tags" Texts Works("") "Tags for every DogStatsD metric, such as `env:prod`.";
    "telemetry.enable_host_metrics" Boolean Unused("false") "Metrics of the machine.";
    "telemetry.filter_default" Boolean Works("true") "Shows metrics that no `prefix_filter` matches.";
    "telemetry.metrics_prefix" Text Works("consul") "Prefix of metric names.";
    "telemetry.prefix_filter" Texts Works("") "`+prefix` shows and `-prefix` hides metrics; the longest match applies.";
    "telemetry.prometheus_retention_time" Duration Works("0s") "Any value above 0 enables the [Prometheus format](../monitoring.md#scrape-with-prometheus).";
    "telemetry.retry_failed_connection" Boolean Irrelevant("false") "lictor always retries.";
    "telemetry.statsd_address" Text Works("") "Sends metrics to [statsd](../monitoring.md#send-metrics-to-statsd) at this `host:port`.";
    "telemetry.statsite_address" Text Works("") "Sends metrics to statsite, over TCP.";
    "tls.defaults.ca_file" Text Works("") "CA certificate.";
    "tls.defaults.ca_path" Text Works("") "Directory of CA certificates.";
    "tls.defaults.cert_file" Text Works("") "Certificate of the agent.";
    "tls.defaults.key_file" Text Works("") "Key of that certificate.";
    "tls.defaults.tls_cipher_suites" Text Works("") "Allowed ciphers.";
    "tls.defaults.tls_min_version" OneOf(VERSIONS) Works("TLSv1_2") "Minimum TLS version.";
    "tls.defaults.use_auto_cert" Boolean Unused("false") "Uses a certificate from `auto_encrypt` or `auto_config`.";
    "tls.defaults.verify_incoming" Boolean Works("false") "Requires client certificates.";
    "tls.defaults.verify_outgoing" Boolean Works("false") "Requires server certificates.";
    "tls.defaults.verify_server_hostname" Boolean Works("false") "Requires the server's name in its certificate.";
    "tls.grpc.ca_file" Text Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.ca_path" Text Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.cert_file" Text Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.key_file" Text Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.tls_cipher_suites" Text Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.tls_min_version" OneOf(VERSIONS) Works("") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.use_auto_cert" Boolean Irrelevant("false") "gRPC always uses the certificate from `auto_encrypt` if it has no other.";
    "tls.grpc.verify_incoming" Boolean Works("false") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.verify_outgoing" Boolean Unused("false") "As in `tls.defaults`, for gRPC.";
    "tls.grpc.verify_server_hostname" Boolean Unused("false") "As in `tls.defaults`, for gRPC.";
    "tls.https.ca_file" Text Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.ca_path" Text Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.cert_file" Text Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.key_file" Text Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.tls_cipher_suites" Text Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.tls_min_version" OneOf(VERSIONS) Works("") "As in `tls.defaults`, for HTTPS.";
    "tls.https.use_auto_cert" Boolean Unused("false") "As in `tls.defaults`, for HTTPS.";
    "tls.https.verify_incoming" Boolean Works("false") "As in `tls.defaults`, for HTTPS.";
    "tls.https.verify_outgoing" Boolean Unused("false") "As in `tls.defaults`, for HTTPS.";
    "tls.https.verify_server_hostname" Boolean Unused("false") "As in `tls.defaults`, for HTTPS.";
    "tls.internal_rpc.ca_file" Text Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.ca_path" Text Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.cert_file" Text Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.key_file" Text Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.tls_cipher_suites" Text Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.tls_min_version" OneOf(VERSIONS) Works("") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.use_auto_cert" Boolean Unused("false") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.verify_incoming" Boolean Works("false") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.verify_outgoing" Boolean Works("false") "As in `tls.defaults`, for server RPC.";
    "tls.internal_rpc.verify_server_hostname" Boolean Works("false") "As in `tls.defaults`, for server RPC.";
    "tls_cipher_suites" Text Works("") "Old name of `tls.defaults.tls_cipher_suites`.";
    "tls_min_version" OneOf("TLS_AUTO TLSv1_0 TLSv1_1 TLSv1_2 TLSv1_3 tls10 tls11 tls12 tls13") Works("") "Old name of `tls.defaults.tls_min_version`.";
    "tls_prefer_server_cipher_suites" Boolean Irrelevant("false") "Order of ciphers in old releases.";
    "translate_wan_addrs" Boolean Works("false") "Shows nodes and services of other datacenters with their WAN addresses.";
    "ui" Boolean Works("false") "Old name of `ui_config.enabled`.";
    "ui_config.content_path" Text Works("/ui/") "Path of the [web UI](../monitoring.md#use-the-web-ui).";
    "ui_config.dashboard_url_templates" TextMap Unused("") "Links to dashboards.";
    "ui_config.dependencies" Boolean Works("true") "Records this node's [service dependencies](../monitoring.md#see-who-depends-on-a-service).";
    "ui_config.dir" Text Works("") "Directory with a custom web UI.";
    "ui_config.enabled" Boolean Works("false") "Serves the [web UI](../monitoring.md#use-the-web-ui). On with `-dev`.";
    "ui_config.hosts" Texts Works("") "Names by which [browsers](../security.md#browsers) may use this agent.";
    "ui_config.metrics_provider" Text Unused("") "Metrics in the web UI.";
    "ui_config.metrics_provider_files" Texts Unused("") "Metrics in the web UI.";
    "ui_config.metrics_provider_options_json" Text Unused("") "Metrics in the web UI.";
    "ui_config.metrics_proxy.add_headers" Anything Unused("") "Metrics in the web UI.";
    "ui_config.metrics_proxy.base_url" Text Unused("") "Metrics in the web UI.";
    "ui_config.metrics_proxy.path_allowlist" Texts Unused("") "Metrics in the web UI.";
    "ui_content_path" Text Works("/ui/") "Old name of `ui_config.content_path`.";
    "ui_dir" Text Works("") "Old name of `ui_config.dir`.";
    "unix_sockets.group" Text Works("") "Group of the unix socket: name or number.";
    "unix_sockets.mode" Text Works("") "Permissions of the unix socket, in octal.";
    "unix_sockets.user" Text Works("") "Owner of the unix socket: name or number.";
    "use_streaming_backend" Boolean Unused("true") "Streaming from servers to agents.";
    "verify_incoming" Boolean Works("false") "Old name of `tls.defaults.verify_incoming`.";
    "verify_incoming_https" Boolean Works("false") "Old name of `tls.https.verify_incoming`.";
    "verify_incoming_rpc" Boolean Works("false") "Old name of `tls.internal_rpc.verify_incoming`.";
    "verify_outgoing" Boolean Works("false") "Old name of `tls.defaults.verify_outgoing`.";
    "verify_server_hostname" Boolean Works("false") "Old name of `tls.internal_rpc.verify_server_hostname`.";
    "version" Text Irrelevant("") "Build information.";
    "version_metadata" Text Irrelevant("") "Build information.";
    "version_prerelease" Text Irrelevant("") "Build information.";
    "watches" Blocks Works("") "Handlers invoked on changes: [watches](definitions.md#watches).";
    "xds.update_max_per_second" Number Unused("250") "Updates of proxies per second.";
};

/// What the schema has at a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Found {
    Key(&'static str, Key),
    /// A block whose keys the table names.
    Block,
    Unknown,
}

/// Looks a lower-case path up. Below a key that holds anything, everything is known.
pub(crate) fn find(path: &str) -> Found {
    match TABLE.get(TABLE.partition_point(|(known, ..)| *known < path)) {
        Some(&(known, kind, effect, text)) if known == path => Found::Key(known, Key { kind, effect, text }),
        Some((known, ..)) if known.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')) => Found::Block,
        _ => Found::Unknown,
    }
}

/// The settings that a reload applies to a running agent, besides all under `autopilot`, `dns_config` and `tls`.
const LIVE: &[&str] = &[
    "acl.tokens.agent",
    "acl.tokens.agent_master",
    "acl.tokens.agent_recovery",
    "acl.tokens.config_file_service_registration",
    "acl.tokens.default",
    "acl.tokens.dns",
    "acl.tokens.monitor",
    "acl.tokens.replication",
    "acl_agent_master_token",
    "acl_agent_token",
    "acl_replication_token",
    "acl_token",
    "bootstrap_expect",
    "ca_file",
    "ca_path",
    "cert_file",
    "check_flap_half_life",
    "check_output_max_size",
    "check_update_interval",
    "checks",
    "discard_check_output",
    "key_file",
    "limits.http_max_conns_per_client",
    "limits.request_limits.mode",
    "limits.request_limits.read_rate",
    "limits.request_limits.write_rate",
    "limits.rpc_max_burst",
    "limits.rpc_rate",
    "log_level",
    "monitor.allow",
    "monitor.critical_threshold",
    "monitor.logins",
    "monitor.passing_threshold",
    "node_meta",
    "notify",
    "recursors",
    "services",
    "telemetry.filter_default",
    "telemetry.prefix_filter",
    "tls_cipher_suites",
    "tls_min_version",
    "verify_incoming",
    "verify_incoming_https",
    "verify_incoming_rpc",
    "verify_outgoing",
    "verify_server_hostname",
    "watches",
];

/// Whether a running agent applies a change of this setting.
pub(crate) fn is_live(path: &str) -> bool {
    ["autopilot.", "dns_config.", "tls."].iter().any(|block| path.starts_with(block)) || LIVE.contains(&path)
}

/// The known path nearest to an unknown one, if any is near enough to be what was meant.
pub(crate) fn nearest(path: &str) -> Option<&'static str> {
    let keys = TABLE.iter().map(|(key, ..)| *key);
    let blocks = keys.clone().filter_map(|key| key.rsplit_once('.').map(|(block, _)| block));
    lictor_base::nearest::nearest(path, keys.chain(blocks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{self as config, AgentArgs, Host};
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_table_is_in_order_and_no_path_is_both_key_and_block() {
        for pair in TABLE.windows(2) {
            let path = pair[0].0;
            let next = pair[1].0;
            assert!(path < next, "{path} stands before {next}");
            assert!(!next.starts_with(&format!("{path}.")), "{path} is both a key and a block");
        }
    }

    #[test]
    fn a_default_is_of_its_keys_kind() {
        for &(path, kind, effect, _) in TABLE {
            let (Works(text) | Unused(text) | Irrelevant(text)) = effect;
            if text.is_empty() {
                continue;
            }
            let fits = match kind {
                Boolean => matches!(text, "true" | "false"),
                Number => text.parse::<i64>().is_ok(),
                Duration => lictor_base::time::parse_duration(text).is_ok(),
                OneOf(words) => words.split(' ').any(|word| word == text),
                Text => true,
                Texts | TextMap | Definitions | Blocks | Anything => false,
            };
            assert!(fits, "{path} = {text}");
        }
    }

    /// A setting as HCL, with the blocks that it stands in.
    fn written(path: &str, kind: Kind, value: &str) -> String {
        let value = if matches!(kind, Boolean | Number) { value.to_owned() } else { format!("{value:?}") };
        let mut names = path.rsplit('.');
        let key = format!("{} = {value}", names.next().expect("a name"));
        names.fold(key, |inner, block| format!("{block} {{ {inner} }}"))
    }

    #[test]
    fn to_set_a_default_changes_nothing() {
        let host = Host::new("box", &[("eth0", [10, 0, 0, 7].into())]);
        let loaded = |setting: String| {
            let fragments = vec!["data_dir = \"/d\"".to_owned(), setting];
            format!("{:?}", config::load(&AgentArgs { fragments, ..AgentArgs::default() }, &host).expect("valid"))
        };
        let bare = loaded(String::new());
        // The reference says what it means to set these at all.
        let exceptions =
            ["acl.default_policy", "acl_default_policy", "backups.retain", "limits.http_max_conns_per_client"];

        for &(path, kind, effect, _) in TABLE {
            if let Works(default) = effect
                && !default.is_empty()
                && !exceptions.contains(&path)
            {
                assert_eq!(loaded(written(path, kind, default)), bare, "{path} = {default}");
            }
        }
    }

    /// Where the reference in `docs/reference/configuration.md` begins; it goes on to the end.
    const REFERENCE: &str = "### Keys that work\n";

    /// The reference, made of the table.
    fn reference() -> String {
        let row = |&(path, kind, effect, text): &Row| {
            let kind = match kind {
                Boolean => "boolean".to_owned(),
                Number => "number".to_owned(),
                Text => "text".to_owned(),
                OneOf(words) => format!("`{}`", words.replace(' ', "`, `")),
                Duration => "duration".to_owned(),
                Texts => "list".to_owned(),
                TextMap => "map".to_owned(),
                Definitions | Blocks => "blocks".to_owned(),
                Anything => "block".to_owned(),
            };
            let (Works(default) | Unused(default) | Irrelevant(default)) = effect;
            let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
            format!("| `{path}` | {kind} | {default} | {text} |\n")
        };
        let headings = [
            REFERENCE,
            "\n### Keys without effect, with a warning\n",
            "\n### Keys without effect, accepted silently\n",
        ];
        let section = |effect| match effect {
            Works(_) => 0,
            Unused(_) => 1,
            Irrelevant(_) => 2,
        };
        let mut out = String::new();
        for (place, heading) in headings.iter().enumerate() {
            out += &format!("{heading}\n| Key | Type | Default | |\n|---|---|---|---|\n");
            out.extend(TABLE.iter().filter(|(_, _, effect, _)| section(*effect) == place).map(row));
        }
        out
    }

    #[test]
    fn the_manual_has_every_key() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
        let page = fs::read_to_string(&file).expect("docs/reference/configuration.md");
        let (text, old) = page.split_once(REFERENCE).expect("a reference");
        let new = reference();
        if std::env::var_os("WRITE_DOCS").is_some() {
            fs::write(&file, format!("{text}{new}")).expect("writable");
        } else {
            assert!(
                new.strip_prefix(REFERENCE) == Some(old),
                "docs/reference/configuration.md differs from this table; write it anew by: \
                 WRITE_DOCS=1 cargo test --workspace the_manual_has_every_key"
            );
        }
    }

    #[test]
    fn near_words_are_suggested_and_far_ones_are_not() {
        assert_eq!(nearest("datacentre"), Some("datacenter"));
        assert_eq!(nearest("node_nmae"), Some("node_name"));
        assert_eq!(nearest("ports.htpp"), Some("ports.http"));
        assert_eq!(nearest("performence"), Some("performance"));
        assert_eq!(nearest("quite_another_thing"), None);
    }
}
