//! `/v1/operator/bridge`: the live migration from a Consul cluster. An addition to Consul's API.

use super::{Context, options};
use crate::call::{Call, Composite, Plan, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The addresses and credentials with which lictor's servers connect to Consul's servers.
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
    /// The live client agents of Consul and of lictor; null while they are not known.
    pub machines: Option<Machines>,
    /// The time since the catalogs of Consul and lictor were last compared, in milliseconds.
    pub lag_ms: Option<u64>,
    pub problems: Vec<String>,
    /// Notes on things that work now, but may become a problem.
    #[serde(default)]
    pub notices: Vec<String>,
    /// The reasons why the migration cannot finish now.
    pub blockers: Vec<String>,
    /// Why finishing now may be unsafe.
    pub warning: Option<String>,
    /// Why the last attempt to finish or to stop has failed.
    pub last_error: Option<String>,
}

/// The names of the client nodes, grouped by whether they run Consul, lictor or both.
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
