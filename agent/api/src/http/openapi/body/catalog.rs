//! Bodies of writes to the catalog.

use super::check::Target;
use super::common::{Datacenter, Pairs, Returned, Span, Status, Texts};
use super::service::{AddressGiven, ConnectGiven, Kind, LocalityGiven, PortGiven, WeightsGiven};
use schemars::JsonSchema;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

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

/// A service in the catalog.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct ServiceGiven {
    /// Defaults to the name.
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
pub(super) struct CheckGiven {
    node: Option<String>,
    /// Defaults to the name.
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
