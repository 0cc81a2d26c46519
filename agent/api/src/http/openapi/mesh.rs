//! The bodies of the mesh's requests. `lictor_catalog::mesh` decodes them; here only their main fields are described.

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
    override_protocol: Option<Value>,
    override_connect_timeout: Option<Value>,
    override_mesh_gateway: Option<Value>,
}
