//! The operations of a transaction.

use super::catalog::{CheckGiven, ServiceGiven};
use super::common::{Datacenter, Octets, Pairs, Returned};
use super::service::LocalityGiven;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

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
