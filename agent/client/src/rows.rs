//! Response types, with only the fields that clients read. A field that Consul may omit has a default.

use lictor_catalog::model::{CheckId, Status};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// Deserializes `null` as the default value, since Go writes an empty list or map as `null`.
pub fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Deserializes a check's status, and treats an unknown one as critical.
pub fn status<'de, D: Deserializer<'de>>(from: D) -> Result<Status, D::Error> {
    Ok(Status::parse(&String::deserialize(from)?).unwrap_or(Status::Critical))
}

/// An instance with its checks. The agent's own `health/service` omits the node.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthEntry {
    #[serde(default)]
    pub node: Node,
    pub service: Service,
    #[serde(default, deserialize_with = "nullable")]
    pub checks: Vec<Check>,
    /// Present if the instance fails its checks but still gets traffic, to keep its service at its `-min-available`.
    pub retained: Option<IgnoredAny>,
}

impl HealthEntry {
    /// The address of the service, or that of its node if the service has none.
    pub fn address(&self) -> &str {
        if self.service.address.is_empty() { &self.node.address } else { &self.service.address }
    }
}

/// A node of the catalog.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "Node")]
    pub name: String,
    pub address: String,
    #[serde(deserialize_with = "nullable")]
    pub tagged_addresses: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub meta: BTreeMap<String, String>,
}

/// One instance of a service. An empty `address` stands for the address of its node.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Service")]
    pub name: String,
    pub kind: String,
    pub address: String,
    pub port: u16,
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<Port>,
    #[serde(deserialize_with = "nullable")]
    pub tags: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub weights: Option<Weights>,
    pub locality: Option<Locality>,
}

/// A further address of an instance, listed under a tag such as `lan` or `wan`.
#[derive(Clone, Debug, Default, Hash, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}

/// A named port of an instance that has several.
#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Port {
    pub name: String,
    pub port: u16,
    pub default: bool,
}

/// The relative share of traffic that an instance gets while it is passing, and while it has a warning. The fields have
/// no default, since zero would stop the traffic and agents send both or neither.
#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Weights {
    pub passing: u16,
    pub warning: u16,
}

/// The region and the zone in which an instance runs.
#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Locality {
    pub region: String,
    pub zone: String,
}

/// A health check with its latest result. `service` is the ID of an instance, and is empty for a check of the node.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Check {
    #[serde(rename = "CheckID")]
    pub id: CheckId,
    pub name: String,
    pub node: String,
    #[serde(rename = "ServiceID")]
    pub service: String,
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(deserialize_with = "status")]
    pub status: Status,
    pub notes: String,
    pub output: String,
    /// The port at which a proxy exposes the check, or 0.
    pub exposed_port: u16,
    /// The check's definition. Empty unless the check was written to the catalog directly.
    pub definition: serde_json::Value,
}

/// A node's instances: a map by ID from `catalog/node`, or a list from `catalog/node-services`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeServices<S, N = IgnoredAny> {
    pub node: Option<N>,
    pub services: Option<S>,
}

/// An entry of the key/value store. `session` is the session that holds its lock, if any.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pair {
    pub key: String,
    /// The value, in Base64.
    pub value: Option<String>,
    #[serde(default)]
    pub flags: u64,
    pub session: Option<String>,
    pub create_index: u64,
    pub modify_index: u64,
    pub lock_index: u64,
}

/// The response to a transaction, reduced to its errors.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TxnOutcome {
    #[serde(deserialize_with = "nullable")]
    pub errors: Vec<TxnError>,
}

/// The reason why one operation of a transaction has failed.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TxnError {
    pub op_index: usize,
    pub what: String,
}

/// Any object of which only the ID is needed.
#[derive(Deserialize)]
pub struct ObjectId {
    #[serde(rename = "ID")]
    pub id: String,
}

/// The response of `agent/self`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AgentSelf {
    pub config: AgentConfig,
    pub member: Member,
    #[serde(deserialize_with = "nullable")]
    pub stats: BTreeMap<String, BTreeMap<String, serde_json::Value>>,
}

/// The `Config` object of `agent/self`: the agent's datacenter, name and version.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AgentConfig {
    pub datacenter: String,
    pub node_name: String,
    pub version: String,
}

/// A member of the gossip pool. `addr` is the IP address that it advertises, and `status` is Serf's status code.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    pub addr: String,
    pub port: u16,
    pub tags: Option<BTreeMap<String, String>>,
    pub status: u8,
    pub protocol_cur: u8,
}

impl Member {
    /// The value of a tag, which is empty if the member lacks it.
    pub fn tag(&self, name: &str) -> &str {
        self.tags.as_ref().and_then(|tags| tags.get(name)).map_or("", String::as_str)
    }
}
