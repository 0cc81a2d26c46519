//! The documents of the mesh. `lictor_catalog::mesh` defines them; here only their main fields are described.

#![expect(dead_code, reason = "only the schemas of these types are used")]

use schemars::JsonSchema;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An object with the fields that Consul documents.
pub(in crate::http) type Document = BTreeMap<String, Value>;

/// A config entry. Its other fields, among them `Name`, depend on its kind.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
#[schemars(example = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}))]
pub(in crate::http) struct ConfigEntry {
    #[schemars(example = &"service-defaults")]
    kind: String,
}

/// Whether one service may connect to another.
#[derive(JsonSchema)]
#[schemars(rename = "IntentionDefinition", rename_all = "PascalCase")]
#[schemars(example = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow"}))]
pub(in crate::http) struct Intention {
    /// Ignored if the request has the parameter `source`.
    source_name: Option<String>,
    /// Ignored if the request has the parameter `destination`.
    destination_name: Option<String>,
    /// `allow` or `deny`.
    action: Option<String>,
    /// Rules for single requests, instead of an action.
    permissions: Option<Vec<Document>>,
    description: Option<String>,
}

/// Settings of one upstream that take precedence over config entries. Values are converted as those of entries are.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
#[schemars(example = json!({"OverrideProtocol": "http", "OverrideConnectTimeout": "2s"}))]
pub(in crate::http) struct ChainOverrides {
    #[schemars(example = &"http")]
    override_protocol: Option<Value>,
    #[schemars(example = &"2s")]
    override_connect_timeout: Option<Value>,
    #[schemars(example = json!({"Mode": "none"}))]
    override_mesh_gateway: Option<Value>,
}

/// The routers, splitters and resolvers between the name of a service and its instances.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub(in crate::http) struct DiscoveryChain {
    chain: Chain,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct Chain {
    service_name: String,
    namespace: String,
    partition: String,
    datacenter: String,
    /// Whether this is the default chain, with no router, splitter or resolver entry applied.
    #[schemars(skip_serializing_if = "std::ops::Not::not")]
    default: bool,
    protocol: String,
    start_node: String,
    nodes: BTreeMap<String, ChainNode>,
    targets: BTreeMap<String, ChainTarget>,
    #[schemars(rename = "AutoVirtualIPs")]
    auto_virtual_ips: Vec<String>,
    #[schemars(rename = "ManualVirtualIPs")]
    manual_virtual_ips: Vec<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct ChainNode {
    /// `router`, `splitter` or `resolver`.
    r#type: String,
    name: String,
    #[schemars(skip_serializing_if = "Option::is_none")]
    routes: Option<Vec<Document>>,
    #[schemars(skip_serializing_if = "Option::is_none")]
    splits: Option<Vec<Document>>,
    #[schemars(skip_serializing_if = "Option::is_none")]
    resolver: Option<Resolver>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct Resolver {
    connect_timeout: String,
    #[schemars(skip_serializing_if = "std::ops::Not::not")]
    default: bool,
    target: String,
    #[schemars(skip_serializing_if = "Option::is_none")]
    failover: Option<Document>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
struct ChainTarget {
    connect_timeout: String,
    #[schemars(rename = "ID")]
    id: String,
    service: String,
    #[schemars(skip_serializing_if = "Option::is_none")]
    service_subset: Option<String>,
    namespace: String,
    partition: String,
    #[schemars(skip_serializing_if = "String::is_empty")]
    datacenter: String,
    mesh_gateway: Document,
    subset: Document,
    transparent_proxy: Document,
    #[schemars(rename = "SNI", skip_serializing_if = "String::is_empty")]
    sni: String,
    #[schemars(skip_serializing_if = "String::is_empty")]
    name: String,
}

/// One config entry, or a list of them.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub(in crate::http) enum ConfigEntries {
    One(Document),
    List(Vec<Document>),
}

/// `{}`, or with `cas` whether the entry was deleted.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub(in crate::http) enum EntryDeletion {
    Done(Document),
    Matched(bool),
}
