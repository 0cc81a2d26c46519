//! A session.

use lictor_catalog::Session;
use lictor_catalog::model::ServiceCheck;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use uuid::Uuid;

/// A session, as `session/...` returns it.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Session")]
pub struct WireSession<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    #[serde(rename = "Name")]
    name: &'a str,
    #[serde(rename = "Node")]
    node: &'a str,
    /// The lock delay in nanoseconds.
    #[serde(rename = "LockDelay")]
    lock_delay: u64,
    #[serde(rename = "Behavior")]
    behavior: &'static str,
    #[serde(rename = "TTL")]
    ttl: &'a str,
    #[serde(rename = "NodeChecks")]
    node_checks: Vec<&'a str>,
    #[serde(rename = "ServiceChecks", serialize_with = "or_null")]
    #[schemars(with = "Option<Vec<WireServiceCheck<'_>>>")]
    service_checks: Vec<&'a ServiceCheck>,
    /// The checks that were specified in the legacy `Checks` field.
    #[serde(rename = "Checks", skip_serializing_if = "Vec::is_empty")]
    checks: Vec<&'a str>,
    #[serde(rename = "CreateIndex")]
    create_index: u64,
    #[serde(rename = "ModifyIndex")]
    modify_index: u64,
}

impl<'a> From<&'a Session> for WireSession<'a> {
    fn from(session: &'a Session) -> Self {
        let Session { id, name, node, node_checks, service_checks, lock_delay, behavior, ttl, create_index } = session;
        let (older, service_checks): (Vec<_>, Vec<_>) = service_checks.iter().partition(|check| check.is_older());
        Self {
            id: *id,
            name,
            node,
            lock_delay: u64::try_from(lock_delay.as_nanos()).unwrap_or(u64::MAX),
            behavior: behavior.as_str(),
            ttl: &ttl.text,
            node_checks: node_checks.iter().map(|id| id.as_str()).collect(),
            service_checks,
            checks: older.into_iter().map(|check| check.id.as_str()).collect(),
            create_index: create_index.0,
            modify_index: create_index.0,
        }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ServiceCheck")]
struct WireServiceCheck<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    #[serde(rename = "Namespace")]
    namespace: &'a str,
}

/// Serializes an empty list of checks as `null`, not `[]`, because clients compare the response.
fn or_null<S: Serializer>(checks: &[&ServiceCheck], serializer: S) -> Result<S::Ok, S::Error> {
    if checks.is_empty() {
        return serializer.serialize_none();
    }
    serializer.collect_seq(checks.iter().map(|check| WireServiceCheck { id: &check.id, namespace: &check.namespace }))
}

/// The response of `session/create`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Id")]
pub struct WireId {
    #[serde(rename = "ID")]
    pub id: Uuid,
}
