//! The definition and the update of a check of an agent.

use super::common::{Span, Status, Texts};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

/// A check of an agent: either something to probe and an interval, or a TTL.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "beat", "TTL": "30s", "Status": "passing"}))]
pub struct CheckDefinition {
    #[schemars(flatten)]
    target: Target,
    /// Required unless the check is part of a service's definition.
    name: Option<String>,
    /// Defaults to the name.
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
pub(super) struct Target {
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
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Status": "passing", "Output": "all is well"}))]
pub struct CheckUpdate {
    #[schemars(with = "Status")]
    pub(crate) status: String,
    pub(crate) output: Option<String>,
}
