//! The body that creates a session.

use super::common::{Scope, Span, SpanText, Texts};
use lictor_base::json::GoDuration;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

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
