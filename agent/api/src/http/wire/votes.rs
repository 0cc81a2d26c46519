//! The entries of `/v1/health/votes`: the results that monitors and callers report for a check or an instance.

use lictor_catalog::Status;
use lictor_catalog::health::Target;
use schemars::JsonSchema;
use serde::Serialize;

/// A target of monitors or callers, with their votes.
#[derive(Debug, JsonSchema, Serialize)]
#[schemars(rename = "MonitoredCheck")]
#[serde(rename_all = "PascalCase")]
pub struct WireMonitoredCheck {
    node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    /// The status in the catalog, or `unknown`.
    status: &'static str,
    /// Why the status is not kept up to date, or why callers' reports do not remove the instance; otherwise empty.
    problem: String,
    pub votes: Vec<WireVote>,
}

/// The result that one monitor, or one caller of the instance, reports for a check.
#[derive(Debug, JsonSchema, Serialize)]
#[schemars(rename = "Vote")]
#[serde(rename_all = "PascalCase")]
pub struct WireVote {
    /// The node of the monitor or caller; empty if the token may not read that node.
    pub monitor: String,
    pub zone: String,
    /// A check's status, or `pending`, `refused`, `ignored` or `unlisted`.
    pub status: &'static str,
    pub output: String,
}

impl WireMonitoredCheck {
    pub fn new(target: &Target, problem: &str, votes: Vec<WireVote>) -> Self {
        let check = target.check();
        Self {
            node: check.node.to_string(),
            check_id: check.id.to_string(),
            service_id: check.service_id.to_string(),
            service_name: check.service_name.to_string(),
            status: target.status().map_or("unknown", Status::as_str),
            problem: problem.to_owned(),
            votes,
        }
    }
}
