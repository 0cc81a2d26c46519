//! An instance with its health, as read from either endpoint.

use serde::{Deserialize, Serialize};

/// From best to worst. Any other status fails to parse, and so never counts as passing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Passing,
    Warning,
    Critical,
}

impl Status {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A row of `/v1/health/services`, and of the command's JSON.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Instance {
    pub(super) service: String,
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) node: String,
    pub(super) address: String,
    pub(super) port: u16,
    pub(super) tags: Vec<String>,
    pub(super) status: Status,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) retained: bool,
    /// Empty if it is not known.
    pub(super) since: String,
    #[serde(skip_deserializing)]
    pub(super) failing_checks: Vec<Check>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    pub(super) name: String,
    status: Status,
    pub(super) notes: String,
    pub(super) output: String,
}

/// A row of `/v1/health/service/<name>`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceEntry {
    node: Node,
    service: Service,
    checks: Vec<Check>,
    retained: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    service: String,
    #[serde(rename = "ID")]
    id: String,
    address: String,
    /// Missing for a unix socket.
    #[serde(default)]
    port: u16,
    tags: Option<Vec<String>>,
}

impl From<ServiceEntry> for Instance {
    fn from(ServiceEntry { node, service, mut checks, retained }: ServiceEntry) -> Self {
        checks.retain(|check| check.status != Status::Passing);
        Self {
            service: service.service,
            id: service.id,
            node: node.node,
            address: if service.address.is_empty() { node.address } else { service.address },
            port: service.port,
            tags: service.tags.unwrap_or_default(),
            status: checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing),
            retained: retained.is_some(),
            since: String::new(),
            failing_checks: checks,
        }
    }
}
