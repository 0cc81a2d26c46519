//! The resolved configuration as JSON, under the names of Consul's `DebugConfig`. Secrets are never included.

use super::raw::{Raw, parse_definition};
use super::resolved::Resolved;
use super::tls::ListenerTls;
use lictor_base::redact;
use lictor_base::time::{format_duration, parse_duration};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Shown in place of secrets, set or not.
const HIDDEN: &str = "hidden";

/// The whole `DebugConfig`; definitions are JSON already.
#[derive(Serialize)]
struct Debug {
    #[serde(flatten)]
    all: Map<String, Value>,
    #[serde(rename = "Services")]
    services: Definitions,
    #[serde(rename = "Checks")]
    checks: Definitions,
}

pub(crate) type Definitions = Vec<Box<RawValue>>;

/// Definitions as written, without their secrets. Each is serialized at once to save memory, as there may be thousands.
pub(crate) fn definitions<'a>(texts: impl Iterator<Item = &'a str>) -> Definitions {
    let shown = |text| {
        let (mut definition, _) = parse_definition(text);
        hide(&mut definition);
        to_raw_value(&definition).expect("a value in memory")
    };
    texts.map(shown).collect()
}

pub(crate) fn render(resolved: &Resolved, raw: &Raw, services: Definitions, checks: Definitions) -> String {
    let mut all = Map::from_iter([("DNSRecursors".to_owned(), json!(resolved.dns_config.recursor_entries))]);
    for part in [
        identity(resolved),
        addresses(resolved),
        behaviour(resolved),
        dns(resolved),
        tls(resolved),
        json!(resolved.grpc),
    ] {
        if let Value::Object(part) = part {
            all.extend(part);
        }
    }

    for (name, path) in AS_WRITTEN {
        let value = match redacted(path, raw.value(path)) {
            Value::String(text) => parse_duration(&text).map_or(text, format_duration).into(),
            value => value,
        };
        insert(&mut all, name, value);
    }

    if let Some(locality) = &resolved.locality {
        insert(&mut all, "Locality", json!({"Region": locality.region, "Zone": locality.zone}));
    }
    let limits_mode = match raw.value("limits.request_limits.mode").as_str() {
        Some("permissive") => 1,
        Some("enforcing") => 2,
        _ => 0,
    };
    insert(&mut all, "RequestLimitsMode", limits_mode.into());
    insert(&mut all, "HTTPVerifyBrowserHost", resolved.http_config.verify_browser_host.unwrap_or(true).into());
    let segment = raw.value("raft_logstore.wal.segment_size_mb").as_u64().unwrap_or_default();
    insert(&mut all, "RaftLogStoreConfig.WAL.SegmentSize", segment.saturating_mul(1 << 20).into());
    let retention =
        raw.get("telemetry.prometheus_retention_time").and_then(|leaf| parse_duration(leaf.value.as_str()?).ok());
    insert(&mut all, "Telemetry.PrometheusOpts.Expiration", format_duration(retention.unwrap_or_default()).into());

    serde_json::to_string(&Debug { all, services, checks }).expect("values with text for keys, in memory")
}

/// The value of a setting, without the credentials in its URLs and join entries.
pub(super) fn redacted(path: &str, value: Value) -> Value {
    match value {
        Value::String(text) if path.contains("_join") || path.ends_with("server_addresses") => {
            redact::join_entry(&text).into()
        }
        Value::String(text) => redact::urls(&text).into(),
        Value::Array(list) => list.into_iter().map(|value| redacted(path, value)).collect(),
        Value::Object(map) => map.into_iter().map(|(key, value)| (key, redacted(path, value))).collect(),
        other => other,
    }
}

/// Inserts a value; dots in its name lead into nested objects.
fn insert(map: &mut Map<String, Value>, name: &str, value: Value) {
    match name.split_once('.') {
        Some((outer, rest)) => {
            if let Value::Object(inner) = map.entry(outer).or_insert_with(|| Value::Object(Map::new())) {
                insert(inner, rest, value);
            }
        }
        None => {
            map.insert(name.to_owned(), value);
        }
    }
}

/// Names in `DebugConfig`, and the keys whose value they show as written, or else with its default.
pub(crate) const AS_WRITTEN: &[(&str, &str)] = &[
    ("ACLEnableKeyListPolicy", "acl.enable_key_list_policy"),
    ("ACLResolverSettings.ACLDefaultPolicy", "acl.default_policy"),
    ("ACLResolverSettings.ACLDownPolicy", "acl.down_policy"),
    ("ACLResolverSettings.ACLPolicyTTL", "acl.policy_ttl"),
    ("ACLResolverSettings.ACLRoleTTL", "acl.role_ttl"),
    ("ACLResolverSettings.ACLTokenTTL", "acl.token_ttl"),
    ("ACLResolverSettings.ACLsEnabled", "acl.enabled"),
    ("ACLsEnabled", "acl.enabled"),
    ("AEInterval", "ae_interval"),
    ("AutoReloadConfig", "auto_reload_config"),
    ("Cache.EntryFetchMaxBurst", "cache.entry_fetch_max_burst"),
    ("CheckDeregisterIntervalMin", "check_deregister_interval_min"),
    ("CheckReapInterval", "check_reap_interval"),
    ("ConnectSidecarMaxPort", "ports.sidecar_max_port"),
    ("ConnectSidecarMinPort", "ports.sidecar_min_port"),
    ("DNSAltDomain", "alt_domain"),
    ("DNSCacheMaxAge", "dns_config.cache_max_age"),
    ("DNSDomain", "domain"),
    ("DNSRecursorStrategy", "dns_config.recursor_strategy"),
    ("DNSRecursorTimeout", "dns_config.recursor_timeout"),
    ("DNSSRVDefaultPort", "dns_config.srv_default_port"),
    ("DNSUseCache", "dns_config.use_cache"),
    ("DefaultIntentionPolicy", "default_intention_policy"),
    ("DisableAnonymousSignature", "disable_anonymous_signature"),
    ("DisableRemoteExec", "disable_remote_exec"),
    ("DisableUpdateCheck", "disable_update_check"),
    ("DiscoveryMaxStale", "discovery_max_stale"),
    ("EnableAgentTLSForChecks", "enable_agent_tls_for_checks"),
    ("EnableCentralServiceConfig", "enable_central_service_config"),
    ("Experiments", "experiments"),
    ("ExposeMaxPort", "ports.expose_max_port"),
    ("ExposeMinPort", "ports.expose_min_port"),
    ("GossipLANGossipInterval", "gossip_lan.gossip_interval"),
    ("GossipLANGossipNodes", "gossip_lan.gossip_nodes"),
    ("GossipLANProbeInterval", "gossip_lan.probe_interval"),
    ("GossipLANProbeTimeout", "gossip_lan.probe_timeout"),
    ("GossipLANRetransmitMult", "gossip_lan.retransmit_mult"),
    ("GossipLANSuspicionMult", "gossip_lan.suspicion_mult"),
    ("GossipWANGossipInterval", "gossip_wan.gossip_interval"),
    ("GossipWANGossipNodes", "gossip_wan.gossip_nodes"),
    ("GossipWANProbeInterval", "gossip_wan.probe_interval"),
    ("GossipWANProbeTimeout", "gossip_wan.probe_timeout"),
    ("GossipWANRetransmitMult", "gossip_wan.retransmit_mult"),
    ("GossipWANSuspicionMult", "gossip_wan.suspicion_mult"),
    ("HTTPMaxHeaderBytes", "http_config.max_header_bytes"),
    ("HTTPSHandshakeTimeout", "limits.https_handshake_timeout"),
    ("HTTPUseCache", "http_config.use_cache"),
    ("Logging.EnableSyslog", "enable_syslog"),
    ("Logging.SyslogFacility", "syslog_facility"),
    ("MassFailureBrake", "mass_failure_brake"),
    ("PeeringEnabled", "peering.enabled"),
    ("PrimaryGatewaysInterval", "primary_gateways_interval"),
    ("RPCClientTimeout", "limits.rpc_client_timeout"),
    ("RPCHandshakeTimeout", "limits.rpc_handshake_timeout"),
    ("RPCMaxBurst", "limits.rpc_max_burst"),
    ("RPCMaxConnsPerClient", "limits.rpc_max_conns_per_client"),
    ("RaftLogStoreConfig.Backend", "raft_logstore.backend"),
    ("RaftLogStoreConfig.BoltDB.NoFreelistSync", "raft_logstore.boltdb.no_freelist_sync"),
    ("RaftLogStoreConfig.DisableLogCache", "raft_logstore.disable_log_cache"),
    ("RaftLogStoreConfig.Verification.Enabled", "raft_logstore.verification.enabled"),
    ("RaftLogStoreConfig.Verification.Interval", "raft_logstore.verification.interval"),
    ("RaftProtocol", "raft_protocol"),
    ("ReconnectTimeoutWAN", "reconnect_timeout_wan"),
    ("RetryJoinIntervalWAN", "retry_interval_wan"),
    ("RetryJoinWAN", "retry_join_wan"),
    ("SerfAllowedCIDRsLAN", "serf_lan_allowed_cidrs"),
    ("ServerRejoinAgeMax", "server_rejoin_age_max"),
    ("StaticRuntimeConfig.EncryptVerifyIncoming", "encrypt_verify_incoming"),
    ("StaticRuntimeConfig.EncryptVerifyOutgoing", "encrypt_verify_outgoing"),
    ("TranslateWANAddrs", "translate_wan_addrs"),
    ("UIConfig.ContentPath", "ui_config.content_path"),
    ("UseStreamingBackend", "use_streaming_backend"),
];

fn identity(r: &Resolved) -> Value {
    json!({
        "Datacenter": r.datacenter, "PrimaryDatacenter": r.primary_datacenter, "NodeName": r.node_name,
        "NodeID": r.node_id.map(|id| id.to_string()).unwrap_or_default(),
        "DataDir": r.data_dir.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        "DevMode": r.dev, "ServerMode": r.server, "Bootstrap": r.bootstraps(),
        "BootstrapExpect": if r.bootstrap { 0 } else { r.bootstrap_expect },
        "NodeMeta": r.marked_node_meta(), "EncryptKey": if r.encrypt.is_some() { HIDDEN } else { "" },
        "DisableKeyringFile": r.disable_keyring_file, "EnableDebug": r.enable_debug, "EnableUI": r.ui.enabled,
        // The node id is always random.
        "DisableHostNodeID": true,
        "ACLInitialManagementToken": HIDDEN,
        "ACLTokens": {
            "ACLAgentRecoveryToken": HIDDEN, "ACLAgentToken": HIDDEN, "ACLConfigFileRegistrationToken": HIDDEN,
            "ACLDNSToken": HIDDEN, "ACLDefaultToken": HIDDEN, "ACLReplicationToken": HIDDEN,
            "EnablePersistence": r.acl.persist,
        },
        "ACLResolverSettings": {"Datacenter": r.datacenter, "NodeName": r.node_name, "EnterpriseMeta": {}},
        "LogLevel": r.log.level.name(), "LogJSON": r.log.json,
        "Logging": {"LogLevel": r.log.level.name().to_lowercase(), "LogJSON": r.log.json},
        "LogFile": r.log.file.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        "PidFile": r.pid_file.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        "Version": lictor_base::version::CONSUL_LEVEL, "RaftProtocol": 3,
        "UIConfig": {
            "Enabled": r.ui.enabled, "Dir": r.ui.dir.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
        },
    })
}

fn addresses(r: &Resolved) -> Value {
    let port = |port: Option<u16>| port.map_or(-1, i32::from);
    let advertised = |port: u16| SocketAddr::new(r.addresses.advertise, port);
    let http = r.addresses.http.iter().map(|address| match address {
        super::HttpAddr::Tcp(address) => tcp(*address),
        unix @ super::HttpAddr::Unix(_) => unix.to_string(),
    });

    let family = if r.addresses.advertise.is_ipv4() { "ipv4" } else { "ipv6" };
    let tags = ["lan", "wan"].into_iter().flat_map(|network| [network.to_owned(), format!("{network}_{family}")]);
    let mut tagged: Map<String, Value> = tags.map(|tag| (tag, r.addresses.advertise.to_string().into())).collect();
    tagged.extend(r.tagged_addresses.iter().map(|(tag, address)| (tag.clone(), address.clone().into())));

    json!({
        "ClientAddrs": r.addresses.client.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "TaggedAddresses": tagged,
        "BindAddr": r.addresses.bind.to_string(), "AdvertiseAddrLAN": r.addresses.advertise.to_string(),
        "AdvertiseAddrWAN": r.wan.advertise.to_string(),
        "SerfAdvertiseAddrLAN": tcp(advertised(r.addresses.serf_lan.port())),
        "SerfBindAddrLAN": tcp(r.addresses.serf_lan),
        "SerfAdvertiseAddrWAN": r.addresses.serf_wan.map(|address| tcp(SocketAddr::new(r.wan.advertise, address.port()))),
        "SerfBindAddrWAN": r.addresses.serf_wan.map(tcp),
        "RPCBindAddr": tcp(r.addresses.server_rpc), "RPCAdvertiseAddr": tcp(advertised(r.addresses.server_rpc.port())),
        "HTTPAddrs": http.collect::<Vec<_>>(),
        "DNSAddrs": r.addresses.dns.iter().flat_map(|a| [format!("tcp://{a}"), format!("udp://{a}")]).collect::<Vec<_>>(),
        "DNSPort": port(r.ports.dns), "HTTPPort": port(r.ports.http), "HTTPSPort": port(r.ports.https),
        "GRPCPort": port(r.ports.grpc), "GRPCTLSPort": port(r.ports.grpc_tls), "ServerPort": r.ports.server,
        "SerfPortLAN": r.ports.serf_lan, "SerfPortWAN": port(r.ports.serf_wan),
    })
}

fn tcp(address: SocketAddr) -> String {
    format!("tcp://{address}")
}

fn behaviour(r: &Resolved) -> Value {
    let prefixes = |shown: bool| {
        let listed = r.telemetry.filters.iter().filter(move |(_, on)| *on == shown);
        listed.map(|(prefix, _)| prefix.clone()).collect::<Vec<_>>()
    };
    let entries = |entries: &[String]| entries.iter().map(|entry| redact::join_entry(entry)).collect::<Vec<_>>();

    let calls = format!("{}.rpc.server.call", r.telemetry.prefix);
    let mut blocked = prefixes(false);
    if r.telemetry.filters.iter().all(|(prefix, _)| *prefix != calls) {
        blocked.push(calls);
    }

    json!({
        "RetryJoinLAN": entries(&r.join.retry_join), "StartJoinAddrsLAN": entries(&r.join.start_join),
        "RetryJoinIntervalLAN": format_duration(r.join.retry_interval), "RetryJoinMaxAttemptsLAN": r.join.retry_max,
        "RejoinAfterLeave": r.leave.rejoin_after_leave.unwrap_or_default(), "LeaveOnTerm": r.leave.leave_on_terminate,
        "SkipLeaveOnInt": r.leave.skip_leave_on_interrupt, "LeaveDrainTime": format_duration(r.leave.leave_drain_time),
        "ReconnectTimeoutLAN": format_duration(r.reconnect_timeout), "RPCHoldTimeout": format_duration(r.rpc_hold_timeout),
        "EnableLocalScriptChecks": r.check_config.enable_local_script_checks,
        "EnableRemoteScriptChecks": r.check_config.enable_script_checks,
        "CheckUpdateInterval": format_duration(r.check_config.check_update_interval),
        "CheckOutputMaxSize": r.check_config.check_output_max_size,
        "DiscardCheckOutput": r.check_config.discard_check_output, "SessionTTLMin": format_duration(r.http_config.session_ttl_min),
        "SessionTTLExact": r.http_config.session_ttl_exact,
        "DefaultQueryTime": format_duration(r.http_config.default_query_time), "MaxQueryTime": format_duration(r.http_config.max_query_time),
        "RaftSnapshotThreshold": r.raft.snapshot_threshold, "RaftSnapshotInterval": format_duration(r.raft.snapshot_interval),
        "RaftTrailingLogs": r.raft.trailing_logs, "KVMaxValueSize": r.limits.kv_max_value_size,
        "TxnMaxReqLen": r.limits.txn_max_req_len, "HTTPMaxConnsPerClient": r.limits.http_max_conns_per_client,
        "HTTPResponseHeaders": r.http_config.response_headers.iter().cloned().collect::<std::collections::BTreeMap<_, _>>(),
        "HTTPBlockEndpoints": r.http_config.block_endpoints, "DisableCoordinates": r.disable_coordinates,
        "DisableGossip": !r.gossips,
        "AllowWriteHTTPFrom": r.http_config.write_from.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "Telemetry": {"MetricsPrefix": r.telemetry.prefix, "DisableHostname": r.telemetry.hostname.is_empty(),
                      "AllowedPrefixes": prefixes(true), "BlockedPrefixes": blocked,
                      "FilterDefault": r.telemetry.filter_default, "PrometheusEnabled": r.telemetry.prometheus},
        "ConnectEnabled": r.connect,
        "AutopilotCleanupDeadServers": r.autopilot.cleanup_dead_servers,
        "AutopilotLastContactThreshold": format_duration(r.autopilot.last_contact_threshold),
        "AutopilotMaxTrailingLogs": r.autopilot.max_trailing_logs, "AutopilotMinQuorum": r.autopilot.min_quorum,
        "AutopilotServerStabilizationTime": format_duration(r.autopilot.server_stabilization_time),
        "AutopilotRedundancyZoneTag": r.autopilot.redundancy_zone_tag,
        "AutopilotDisableUpgradeMigration": r.autopilot.disable_upgrade_migration,
        "AutopilotUpgradeVersionTag": r.autopilot.upgrade_version_tag,
    })
}

fn dns(r: &Resolved) -> Value {
    let dns = &r.dns_config;
    let ttls: Map<String, Value> =
        dns.service_ttl.iter().map(|(name, ttl)| (name.clone(), format_duration(*ttl).into())).collect();
    json!({
        "DNSAllowStale": dns.allow_stale,
        "DNSMaxStale": format_duration(dns.max_stale), "DNSARecordLimit": dns.a_record_limit,
        "DNSUDPAnswerLimit": dns.udp_answer_limit, "DNSEnableTruncate": dns.enable_truncate,
        "DNSOnlyPassing": dns.only_passing, "DNSDisableCompression": dns.disable_compression,
        "DNSNodeMetaTXT": dns.enable_additional_node_meta_txt, "DNSNodeTTL": format_duration(dns.node_ttl), "DNSServiceTTL": ttls,
        "DNSSOA": {"Refresh": dns.soa.refresh, "Retry": dns.soa.retry, "Expire": dns.soa.expire,
                   "Minttl": dns.soa.min_ttl},
    })
}

fn tls(r: &Resolved) -> Value {
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
    let port_settings = |port_settings: &ListenerTls, verify_outgoing: bool, verify_name: bool| {
        json!({
            "CAFile": path(&port_settings.ca_file), "CAPath": path(&port_settings.ca_path), "CipherSuites": port_settings.ciphers,
            "CertFile": path(&port_settings.own.as_ref().map(|(certificate, _)| certificate.clone())), "KeyFile": HIDDEN,
            "TLSMinVersion": if port_settings.newest_only { "TLSv1_3" } else { "TLSv1_2" },
            "VerifyIncoming": port_settings.verify_incoming, "VerifyOutgoing": verify_outgoing, "VerifyServerHostname": verify_name,
        })
    };
    json!({"TLS": {
        "HTTPS": port_settings(&r.tls.https, false, false),
        "InternalRPC": port_settings(&r.tls.rpc, r.tls.verify_outgoing, r.tls.server_name.is_some()),
    }})
}

/// Hides every value whose name contains token, key, secret or password, and every header, which may hold one.
fn hide(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact::urls(text),
        Value::Array(list) => list.iter_mut().for_each(hide),
        Value::Object(map) => {
            for (key, value) in map {
                let key = key.to_lowercase();
                if ["token", "key", "secret", "password", "header"].iter().any(|word| key.contains(word)) {
                    *value = HIDDEN.into();
                } else if let ("http", Some(url)) = (key.as_str(), value.as_str()) {
                    *value = redact::url(url).into();
                } else {
                    hide(value);
                }
            }
        }
        _ => {}
    }
}
