//! An instance with its health, as read from either endpoint.

use lictor_api::http::wire::WireTrouble;
use lictor_catalog::model::{CheckId, Status};
use lictor_client::rows::{self, Check, HealthEntry};
use serde::{Deserialize, Serialize, Serializer};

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
    /// The service that a proxy stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) proxy_of: Option<String>,
    #[serde(deserialize_with = "rows::status", serialize_with = "write_status")]
    pub(super) status: Status,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) retained: bool,
    /// When the instance got its current status; empty if that is unknown.
    pub(super) since: String,
    #[serde(skip_deserializing)]
    pub(super) failing_checks: Vec<FailingCheck>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct FailingCheck {
    #[serde(rename = "CheckID")]
    id: CheckId,
    pub(super) name: String,
    #[serde(serialize_with = "write_status")]
    status: Status,
    pub(super) notes: String,
    pub(super) output: String,
}

impl Instance {
    /// Adds the failing proxy check in `trouble`, since an instance in the mesh is only as usable as its proxy.
    pub(super) fn add_failure_of_proxy(&mut self, trouble: &WireTrouble) {
        let status = Status::parse(&trouble.status).unwrap_or(Status::Critical);
        if status > self.status {
            self.status = status;
            self.since.clone_from(&trouble.since);
        }
        let name = format!("{} (proxy)", trouble.check);
        let output = trouble.output.clone();
        self.failing_checks.push(FailingCheck { id: CheckId::default(), name, status, notes: String::new(), output });
    }
}

fn write_status<S: Serializer>(status: &Status, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(status.as_str())
}

impl From<HealthEntry> for Instance {
    fn from(mut entry: HealthEntry) -> Self {
        entry.checks.retain(|check| check.status != Status::Passing);
        let check = |Check { id, name, status, notes, output, .. }| FailingCheck { id, name, status, notes, output };
        Self {
            address: entry.address().to_owned(),
            service: entry.service.name,
            id: entry.service.id,
            node: entry.node.name,
            port: entry.service.port,
            tags: entry.service.tags,
            proxy_of: None,
            status: entry.checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing),
            retained: entry.retained.is_some(),
            since: String::new(),
            failing_checks: entry.checks.into_iter().map(check).collect(),
        }
    }
}
