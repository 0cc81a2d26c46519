//! The definition of a service of an agent.

use super::check::CheckDefinition;
use super::common::{Pairs, Texts};
use schemars::JsonSchema;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The role of a service in a mesh; empty for a typical service.
#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
pub(super) enum Kind {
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
pub(super) struct WeightsGiven {
    #[schemars(range(min = 1))]
    passing: u16,
    warning: Option<u16>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct AddressGiven {
    address: Option<String>,
    port: Option<u16>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub(super) struct ConnectGiven {
    native: Option<bool>,
    /// A proxy that is registered with the service. It has the fields of a service, and none is required.
    sidecar_service: Option<BTreeMap<String, Value>>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct LocalityGiven {
    region: Option<String>,
    zone: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct PortGiven {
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
    /// Defaults to the name.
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
