//! Problems between datacenters that the leader does not report as its own problems (conditions).

use super::report::{Finding, Report};
use crate::cli::client::{Client, ClientError};
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::Resolved;
use serde_json::Value;

/// The replication lag, in seconds, above which replication counts as stalled. The leader uses the same limit.
const LAG_MAX: u64 = 15;

/// Reports stalled replication, using an endpoint that needs no token. A secondary that has never replicated knows no
/// tokens, so its leader cannot write a condition about the stall, and no client could read one.
pub(super) fn examine_replication(client: &Client, report: &mut Report) {
    // Without a leader, the request would only wait.
    let kinds = [ConditionKind::ReplicationStalled, ConditionKind::ReplicationBlocked, ConditionKind::NoLeader];
    if report.findings.iter().any(|finding| kinds.iter().any(|kind| kind.name() == finding.name)) {
        return;
    }
    let read = |query| client.get::<Value>("/v1/acl/replication", query);
    let anonymous = [("token", "anonymous".to_owned())];
    let status = match read(&[]) {
        Err(ClientError::Status { status: 403, .. }) => read(&anonymous),
        status => status,
    };
    if let Some(status) = status.ok().filter(|status| status["LagSeconds"].as_u64() > Some(LAG_MAX)) {
        let cause = status["LastErrorMessage"].as_str().filter(|message| !message.is_empty());
        let cause = cause.unwrap_or("the primary datacenter does not respond");
        report.add(Condition::new(ConditionKind::ReplicationStalled, cause));
    }
}

/// Warns of a server that should join other datacenters, and knows none.
pub(super) fn examine_join(client: &Client, config: Option<&Resolved>, report: &mut Report) {
    let running = client.get::<Value>("/v1/agent/self", &[]).ok().map(|mut agent| agent["DebugConfig"].take());
    let settings = running.or_else(|| serde_json::from_str(&config?.debug).ok()).unwrap_or_default();
    let joins = settings["ServerMode"] == true && settings["RetryJoinWAN"].as_array().is_some_and(|to| !to.is_empty());
    if joins && client.get::<Vec<String>>("/v1/catalog/datacenters", &[]).is_ok_and(|known| known.len() < 2) {
        report.add(Finding::warning(
            "no-other-datacenter",
            "No other datacenter",
            "retry_join_wan is set, but this server knows no other datacenter",
            "Start the servers that it names, open their WAN port (8302, TCP and UDP), and give them the same gossip key. \
             This agent's log says why the join fails.",
        ));
    }
}

/// Why this agent cannot examine a service in this datacenter, if it is another one.
pub(super) fn obstacle(client: &Client, datacenter: &str) -> Option<String> {
    let known: Vec<String> = client.get("/v1/catalog/datacenters", &[]).ok()?;
    let advice = match known.iter().position(|name| name.eq_ignore_ascii_case(datacenter)) {
        Some(0) => return None,
        Some(_) => "run this command on an agent of that datacenter".to_owned(),
        None => format!("the servers know no such datacenter, only {}", known.join(", ")),
    };
    Some(format!("The service in {datacenter}: {advice}."))
}
