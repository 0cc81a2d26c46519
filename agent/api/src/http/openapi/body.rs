//! The bodies of requests as types, and those of answers that are not serialised from a type. The types list the
//! fields for the API document and for [`fields`](super::fields), which refuses unknown ones where a type has
//! `deny_unknown_fields`, as Consul does. An optional field may also be `null`.
//!
//! A new body also derives `Deserialize` and is parsed by `Object::decode`, as [`SessionRequest`] is. The other types
//! are never instantiated: their handlers read field by field.
#![expect(dead_code, reason = "types that only describe")]

use crate::http::wire::WireKv;
use lictor_base::json::GoDuration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A `null` in the list is an empty text.
type Texts = Vec<Option<String>>;
type Pairs = BTreeMap<String, Option<String>>;

// Fields of answers, which clients send back together with what they have read. They have no effect, except that
// transactions compare `ModifyIndex`.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub(super) struct Returned {
    create_index: Option<u64>,
    modify_index: Option<u64>,
    peer_name: Option<String>,
}

/// A duration: `"10s"`, `"1h30m"`, or a number of nanoseconds.
pub(super) struct Span;

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A duration: as Go writes one, or a number of nanoseconds.",
            "type": ["string", "integer"],
            "format": "go-duration",
            "minimum": 0,
            "maximum": i64::MAX,
            "examples": ["10s", "1h30m", 15_000_000_000_u64],
        })
    }
}

/// A duration as Go writes one.
struct SpanText;

impl JsonSchema for SpanText {
    fn schema_name() -> Cow<'static, str> {
        "SpanText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A duration as Go writes one.",
            "type": "string",
            "format": "go-duration",
            "examples": ["", "10s", "1h30m"],
        })
    }
}

/// Bytes in standard base64.
struct Octets;

impl JsonSchema for Octets {
    fn schema_name() -> Cow<'static, str> {
        "Octets".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Bytes in base64 (RFC 4648, section 4).",
            "type": "string",
            "contentEncoding": "base64",
            "examples": ["", "bGljdG9y"],
        })
    }
}

/// The status of a check.
#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Status {
    Passing,
    Warning,
    Critical,
}

/// The role of a service in a mesh; empty for a typical service.
#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
enum Kind {
    #[schemars(rename = "")]
    Typical,
    ConnectProxy,
    MeshGateway,
    TerminatingGateway,
    IngressGateway,
    ApiGateway,
}

/// The weight of an instance in DNS answers, by its status.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct WeightsGiven {
    #[schemars(range(min = 1))]
    passing: u16,
    warning: Option<u16>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct AddressGiven {
    address: Option<String>,
    port: Option<u16>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct ConnectGiven {
    native: Option<bool>,
    /// A proxy that is registered with the service. It has the fields of a service, and none is required.
    sidecar_service: Option<BTreeMap<String, Value>>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct LocalityGiven {
    region: Option<String>,
    zone: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct PortGiven {
    name: Option<String>,
    port: Option<u16>,
    default: Option<bool>,
}

/// A service of an agent.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "web", "ID": "web-1", "Port": 8080, "Tags": ["v1"], "Check": {"TTL": "30s"}}))]
pub struct ServiceDefinition {
    #[schemars(length(min = 1))]
    name: String,
    /// The name by default.
    #[schemars(rename = "ID")]
    id: Option<String>,
    kind: Option<Kind>,
    tags: Option<Texts>,
    /// By default that of the node; not `0.0.0.0` or `::`.
    address: Option<String>,
    tagged_addresses: Option<BTreeMap<String, Option<AddressGiven>>>,
    port: Option<u16>,
    /// Instead of address and port.
    socket_path: Option<String>,
    /// At most 64 pairs; keys of at most 128 characters, values of at most 512.
    meta: Option<Pairs>,
    weights: Option<WeightsGiven>,
    enable_tag_override: Option<bool>,
    check: Option<CheckDefinition>,
    checks: Option<Vec<Option<CheckDefinition>>>,
    token: Option<String>,
    /// Required for a proxy, with the service that it represents.
    proxy: Option<BTreeMap<String, Value>>,
    connect: Option<ConnectGiven>,
    locality: Option<LocalityGiven>,
    /// Several ports with names. One of them is the default, which `Port` shows.
    ports: Option<Vec<PortGiven>>,
}

/// A check of an agent: either something to probe and an interval, or a TTL.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "beat", "TTL": "30s", "Status": "passing"}))]
pub struct CheckDefinition {
    #[schemars(flatten)]
    target: Target,
    /// Required unless the check is part of a service's definition.
    name: Option<String>,
    /// The name by default.
    #[schemars(rename = "CheckID")]
    check_id: Option<String>,
    #[schemars(rename = "ID")]
    id: Option<String>,
    /// The service that it checks; without one, the node.
    #[schemars(rename = "ServiceID")]
    service_id: Option<String>,
    /// The status until the first result; critical by default.
    status: Option<Status>,
    notes: Option<String>,
    token: Option<String>,
    #[schemars(rename = "TTL")]
    ttl: Option<Span>,
    /// A program and its arguments.
    args: Option<Texts>,
    /// Another name of `Args`.
    script_args: Option<Texts>,
    #[schemars(rename = "DockerContainerID")]
    docker_container_id: Option<String>,
    shell: Option<String>,
    header: Option<BTreeMap<String, HeaderValues>>,
    disable_redirects: Option<bool>,
    /// A regular expression for the HTTP body or the TCP greeting.
    expect: Option<String>,
    #[schemars(rename = "H2PING")]
    h2ping: Option<String>,
    #[schemars(rename = "H2PingUseTLS")]
    h2ping_use_tls: Option<bool>,
    alias_node: Option<String>,
    alias_service: Option<String>,
    success_before_passing: Option<u32>,
    failures_before_warning: Option<u32>,
    failures_before_critical: Option<u32>,
    output_max_size: Option<u64>,
    /// How long its service may be critical before it is deregistered; at least a minute.
    deregister_critical_service_after: Option<Span>,
    /// For checks through a proxy: no effect.
    #[schemars(rename = "ProxyHTTP")]
    proxy_http: Option<String>,
    /// For checks through a proxy: no effect.
    #[schemars(rename = "ProxyGRPC")]
    proxy_grpc: Option<String>,
}

// What is probed, and how often. Without a description of its own, which would appear in the types that contain it.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct Target {
    interval: Option<Span>,
    timeout: Option<Span>,
    #[schemars(rename = "HTTP")]
    http: Option<String>,
    method: Option<String>,
    body: Option<String>,
    #[schemars(rename = "TLSServerName")]
    tls_server_name: Option<String>,
    #[schemars(rename = "TLSSkipVerify")]
    tls_skip_verify: Option<bool>,
    #[schemars(rename = "TCP")]
    tcp: Option<String>,
    #[schemars(rename = "TCPUseTLS")]
    tcp_use_tls: Option<bool>,
    #[schemars(rename = "UDP")]
    udp: Option<String>,
    #[schemars(rename = "GRPC")]
    grpc: Option<String>,
    #[schemars(rename = "GRPCUseTLS")]
    grpc_use_tls: Option<bool>,
    #[schemars(rename = "OSService")]
    os_service: Option<String>,
}

/// One value, or several.
#[derive(JsonSchema)]
#[schemars(untagged)]
enum HeaderValues {
    One(String),
    Several(Vec<String>),
}

/// The new status of a TTL check.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Status": "passing", "Output": "all is well"}))]
pub struct CheckUpdate {
    status: Status,
    output: Option<String>,
}

/// A node, with a service and checks.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Node": "n1", "Address": "192.0.2.1", "Service": {"Service": "db", "Port": 5432},
                            "Check": {"Name": "up", "Status": "passing"}}))]
pub struct Registration {
    #[schemars(length(min = 1))]
    node: String,
    #[schemars(rename = "ID")]
    id: Option<Uuid>,
    /// Required, unless `SkipNodeUpdate` is set.
    address: Option<String>,
    tagged_addresses: Option<Pairs>,
    node_meta: Option<Pairs>,
    datacenter: Option<Datacenter>,
    service: Option<ServiceGiven>,
    check: Option<CheckGiven>,
    checks: Option<Vec<Option<CheckGiven>>>,
    skip_node_update: Option<bool>,
    /// No effect.
    locality: Option<LocalityGiven>,
    /// No effect.
    token: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// The name of a datacenter; by default the agent's own.
struct Datacenter;

impl JsonSchema for Datacenter {
    fn schema_name() -> Cow<'static, str> {
        "Datacenter".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": "A datacenter; by default the agent's own.", "type": "string", "examples": [""]})
    }
}

/// A service in the catalog.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct ServiceGiven {
    /// The name by default.
    #[schemars(rename = "ID")]
    id: Option<String>,
    #[schemars(length(min = 1))]
    service: String,
    kind: Option<Kind>,
    tags: Option<Texts>,
    address: Option<String>,
    tagged_addresses: Option<BTreeMap<String, Option<AddressGiven>>>,
    port: Option<u16>,
    socket_path: Option<String>,
    meta: Option<Pairs>,
    weights: Option<WeightsGiven>,
    enable_tag_override: Option<bool>,
    proxy: Option<BTreeMap<String, Value>>,
    connect: Option<ConnectGiven>,
    locality: Option<LocalityGiven>,
    /// Several ports with names. One of them is the default, which `Port` shows.
    ports: Option<Vec<PortGiven>>,
    /// No effect.
    content_hash: Option<String>,
    /// No effect.
    datacenter: Option<Datacenter>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A check in the catalog. It needs a name or an id.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct CheckGiven {
    node: Option<String>,
    /// The name by default.
    #[schemars(rename = "CheckID")]
    check_id: Option<String>,
    name: Option<String>,
    /// Critical by default.
    status: Option<Status>,
    notes: Option<String>,
    output: Option<String>,
    #[schemars(rename = "ServiceID")]
    service_id: Option<String>,
    service_name: Option<String>,
    service_tags: Option<Texts>,
    r#type: Option<String>,
    interval: Option<Span>,
    timeout: Option<Span>,
    exposed_port: Option<u16>,
    definition: Option<Probe>,
    #[schemars(flatten)]
    returned: Returned,
}

/// The definition of a check for an external monitor.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct Probe {
    #[schemars(flatten)]
    target: Target,
    #[schemars(flatten)]
    extra: crate::http::definition::Extra,
    header: Option<BTreeMap<String, Vec<String>>>,
    deregister_critical_service_after: Option<Span>,
}

/// Removes the service if one is given, else the check, else the node with its services and checks.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Node": "n1"}))]
pub struct Deregistration {
    #[schemars(length(min = 1))]
    node: String,
    datacenter: Option<Datacenter>,
    #[schemars(rename = "ServiceID")]
    service_id: Option<String>,
    #[schemars(rename = "CheckID")]
    check_id: Option<String>,
    /// No effect.
    address: Option<String>,
    /// No effect.
    token: Option<String>,
    /// No effect.
    peer_name: Option<String>,
}

/// A new session.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(example = json!({"Name": "lock", "NodeChecks": [], "Behavior": "delete", "LockDelay": "1s", "TTL": "30s"}))]
pub struct SessionRequest {
    /// The node of the agent by default.
    pub(crate) node: Option<String>,
    /// `serfHealth` by default.
    #[schemars(with = "Option<Texts>")]
    pub(crate) node_checks: Option<Vec<String>>,
    /// The older field: further checks of the node or of services. An empty list stands for empty `NodeChecks`.
    #[schemars(with = "Option<Texts>")]
    pub(crate) checks: Option<Vec<String>>,
    #[schemars(with = "Option<Vec<Option<ServiceCheckGiven>>>")]
    pub(crate) service_checks: Vec<ServiceCheckGiven>,
    pub(crate) name: Option<String>,
    /// A number below 1000 means seconds.
    #[schemars(with = "Option<Span>")]
    pub(crate) lock_delay: GoDuration,
    #[schemars(with = "Option<Behavior>")]
    pub(crate) behavior: String,
    /// From 10 s to 24 h, or empty.
    #[serde(rename = "TTL")]
    #[schemars(with = "Option<SpanText>")]
    pub(crate) ttl: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceCheckGiven {
    #[serde(rename = "ID")]
    pub(crate) id: Option<String>,
    #[schemars(with = "Option<Scope>")]
    pub(crate) namespace: String,
}

/// What happens to the keys that the session has locked when it ends.
#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Behavior {
    Release,
    Delete,
}

/// A new prepared query.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "my-web", "Service": {"Service": "web", "OnlyPassing": true}, "DNS": {"TTL": "10s"}}))]
pub struct QueryDefinition {
    /// Drawn by the leader: must be empty when a query is created, and is ignored when one is replaced.
    #[schemars(rename = "ID")]
    id: Option<NoId>,
    /// Required, unless the query belongs to a session.
    name: Option<String>,
    session: Option<Uuid>,
    token: Option<String>,
    template: Option<Template>,
    service: QueryTarget,
    #[schemars(rename = "DNS")]
    dns: Option<QueryDns>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A namespace; only the default one exists.
struct Scope;

impl JsonSchema for Scope {
    fn schema_name() -> Cow<'static, str> {
        "Scope".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A namespace; only the default one exists.",
            "type": "string",
            "examples": ["", "default"],
        })
    }
}

/// An empty id.
struct NoId;

impl JsonSchema for NoId {
    fn schema_name() -> Cow<'static, str> {
        "NoId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": "An empty id.", "type": "string", "examples": [""]})
    }
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct Template {
    r#type: Option<TemplateType>,
    regexp: Option<String>,
    remove_empty_tags: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "snake_case")]
enum TemplateType {
    #[schemars(rename = "")]
    None,
    NamePrefixMatch,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct QueryTarget {
    #[schemars(length(min = 1))]
    service: String,
    failover: Option<FailoverGiven>,
    only_passing: Option<bool>,
    #[schemars(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<Texts>,
    near: Option<String>,
    /// Instances must have all of these tags, and none of those that begin with `!`.
    tags: Option<Texts>,
    node_meta: Option<Pairs>,
    service_meta: Option<Pairs>,
    connect: Option<bool>,
    /// There are no peers: no effect.
    peer: Option<String>,
    /// There are no sameness groups: no effect.
    sameness_group: Option<String>,
}

/// Where to look if no instance is found here.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct FailoverGiven {
    #[schemars(range(min = 0))]
    nearest_n: Option<i64>,
    datacenters: Option<Texts>,
    targets: Option<Vec<Option<FailoverTargetGiven>>>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct FailoverTargetGiven {
    peer: Option<String>,
    datacenter: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct QueryDns {
    #[schemars(rename = "TTL")]
    ttl: Option<SpanText>,
}

/// One operation of a transaction. If several fields are present, the first one counts.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"KV": {"Verb": "set", "Key": "a", "Value": "bGljdG9y"}}))]
pub struct Operation {
    #[schemars(rename = "KV")]
    kv: Option<KeyOperation>,
    node: Option<NodeOperation>,
    service: Option<ServiceOperation>,
    check: Option<CheckOperation>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct KeyOperation {
    #[schemars(with = "KeyVerb")]
    pub(crate) verb: String,
    pub(crate) key: Option<String>,
    pub(crate) session: Option<String>,
    pub(crate) flags: Option<u64>,
    pub(crate) index: Option<u64>,
    #[schemars(with = "Option<Octets>")]
    pub(crate) value: String,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
enum KeyVerb {
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex,
    CheckSession,
    CheckNotExists,
    Set,
    Cas,
    Lock,
    Unlock,
    Delete,
    DeleteCas,
    DeleteTree,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
enum Verb {
    Get,
    Set,
    Cas,
    Delete,
    DeleteCas,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct NodeOperation {
    verb: Verb,
    node: NodeGiven,
}

/// A node in a transaction.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct NodeGiven {
    #[schemars(rename = "ID")]
    id: Option<Uuid>,
    node: Option<String>,
    address: Option<String>,
    tagged_addresses: Option<Pairs>,
    meta: Option<Pairs>,
    datacenter: Option<Datacenter>,
    /// No effect.
    locality: Option<LocalityGiven>,
    #[schemars(flatten)]
    returned: Returned,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct ServiceOperation {
    verb: Verb,
    node: String,
    service: ServiceGiven,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct CheckOperation {
    verb: Verb,
    check: CheckGiven,
}

/// The network coordinate of a node.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Node": "n1", "Coord": {"Vec": [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
                            "Error": 1.5, "Adjustment": 0.0, "Height": 0.00001}}))]
pub struct CoordinateUpdate {
    #[schemars(length(min = 1))]
    node: String,
    coord: CoordinateGiven,
    datacenter: Option<Datacenter>,
    /// There are no segments: no effect.
    segment: Option<String>,
    /// No effect.
    token: Option<String>,
}

/// The coordinate in seconds: eight dimensions and a height.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
struct CoordinateGiven {
    vec: [f64; lictor_catalog::model::DIMENSIONS],
    error: Option<f64>,
    adjustment: Option<f64>,
    height: Option<f64>,
}

/// A key of gossip.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Key": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="}))]
pub struct GossipKey {
    key: Octets,
}

/// The settings of autopilot. Absent ones get their defaults.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250}))]
pub struct AutopilotSettings {
    cleanup_dead_servers: Option<bool>,
    last_contact_threshold: Option<Span>,
    max_trailing_logs: Option<u64>,
    min_quorum: Option<u32>,
    server_stabilization_time: Option<Span>,
    redundancy_zone_tag: Option<String>,
    disable_upgrade_migration: Option<bool>,
    upgrade_version_tag: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// The settings of certificates. Absent ones get their defaults.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}))]
pub struct CertificateSettings {
    provider: Provider,
    config: Option<CertificateSpans>,
    /// No effect.
    state: Option<Pairs>,
    /// A new root is not signed by the old one, so proxies refuse each other until all have it.
    force_without_cross_signing: Option<bool>,
    #[schemars(flatten)]
    returned: Returned,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Provider {
    Consul,
}

#[derive(JsonSchema)]
struct CertificateSpans {
    #[schemars(rename = "LeafCertTTL")]
    leaf: Option<Span>,
    #[schemars(rename = "IntermediateCertTTL")]
    intermediate: Option<Span>,
    #[schemars(rename = "RootCertTTL")]
    root: Option<Span>,
    /// `ec` or `rsa`. Another type or size than the root's replaces it.
    #[schemars(rename = "PrivateKeyType")]
    key_type: Option<String>,
    #[schemars(rename = "PrivateKeyBits")]
    key_bits: Option<u32>,
}

/// A connection between two services.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Target": "web", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/api"}))]
pub struct Connection {
    #[schemars(length(min = 1))]
    target: String,
    #[schemars(rename = "ClientCertURI")]
    client_cert_uri: String,
    /// No effect.
    client_cert_serial: Option<String>,
}

/// A public key, and the service whose certificate is to be signed.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub struct SigningRequest {
    #[schemars(length(min = 1, max = 255))]
    service: String,
    /// An uncompressed point on P-256.
    public_key: Octets,
}

/// Keys with their values, or with `?keys` only their names.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub(in crate::http) enum Keys<'a> {
    Whole(Vec<WireKv<'a>>),
    Names(Vec<String>),
}

/// Whether the condition was met; with `?sequence`, the key that was written.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum Written {
    Met(bool),
    Key(String),
}

/// Whether the operation succeeded.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub struct Success {
    success: bool,
}
