//! `/v1/operator/bridge`: the move from Consul. An addition to Consul's API.

use super::{Context, options};
use crate::call::{Call, Composite, Plan, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How lictor's servers reach Consul's.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(rename = "BridgeConnection")]
pub struct Connection {
    /// The URLs of Consul's servers, without a path.
    pub addresses: Vec<String>,
    /// A management token.
    pub token: String,
    /// The trusted certificates in PEM; by default those of the system.
    #[serde(rename = "CA")]
    pub ca: String,
    /// A client certificate and its key in PEM.
    pub identity: String,
    pub server_name: String,
    /// Consul's index when the bridge started. A lower index later means that Consul has lost data.
    pub index: u64,
}

/// The status of the migration, as the leader sees it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "BridgeStatus")]
pub struct Status {
    /// `none`, `running`, `finishing`, `finished`, `stopping` or `stopped`.
    pub phase: String,
    /// The live client agents of each side; null while they are not known.
    pub machines: Option<Machines>,
    /// The time since both catalogs were last compared.
    pub lag_ms: Option<u64>,
    pub problems: Vec<String>,
    /// What works now, but may become a problem.
    #[serde(default)]
    pub notices: Vec<String>,
    /// Why the move cannot finish now.
    pub blockers: Vec<String>,
    /// Why finishing now may be unsafe.
    pub warning: Option<String>,
    /// Why the last attempt to finish or to stop has failed.
    pub last_error: Option<String>,
}

/// Names of nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "BridgeMachines")]
pub struct Machines {
    pub consul: Vec<String>,
    pub lictor: Vec<String>,
    pub both: Vec<String>,
    /// Nodes that run lictor, but are not yet fully mirrored in Consul.
    #[serde(default)]
    pub moving: Vec<String>,
}

/// The handler of all routes of the bridge. It sends the request to the leader, where `dispatch/bridge.rs` serves it.
pub(super) fn at_leader(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(if context.view.leading { Plan::Composite(Box::new(Composite::Bridge)) } else { Plan::Leader })
}

/// Parses the body of a request to start the bridge.
pub fn parse_connection(call: &Call) -> Result<Connection, Reply> {
    super::parse_body(call)
}

/// A service as the JSON of a catalog registration.
pub fn service_json(service: &lictor_catalog::Service) -> serde_json::Value {
    serde_json::json!(super::wire::WireService::of(service).bare())
}
