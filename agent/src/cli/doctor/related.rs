//! Selects the findings about the cluster that may explain why one service does not work.

use super::report::{Finding, Report};
use lictor_api::conditions::BLOCKING_WRITES;
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::model::ConditionKind;
use std::collections::BTreeSet;

/// The conditions whose details quote the names of the services that they affect.
const NAMING_SERVICES: [ConditionKind; 2] = [ConditionKind::RegistrationRefused, ConditionKind::CheckFlapping];
/// The conditions that one agent reports for instances on other nodes.
const OF_OTHER_NODES: [ConditionKind; 8] = {
    use ConditionKind::{
        Bridge, MassFailure, MeshDenial, MonitorRefused, MonitorToken, MonitorVotes, SyncIncomplete, SyncStopped,
    };
    [Bridge, MassFailure, MeshDenial, MonitorRefused, MonitorToken, MonitorVotes, SyncIncomplete, SyncStopped]
};

/// Adds to `report` the `findings` that may explain a failure of `service`, whose instances are on `nodes`.
pub(super) fn add(findings: Vec<Finding>, service: &str, nodes: &BTreeSet<String>, report: &mut Report) {
    let has_problem = !report.findings.is_empty();
    let quoted = format!("{service:?}").to_lowercase();

    let mut has_others = false;
    for finding in findings {
        let is_among = |kinds: &[ConditionKind]| kinds.iter().any(|kind| kind.name() == finding.name);
        let is_related = if !finding.service.is_empty() {
            finding.service.eq_ignore_ascii_case(service)
        } else if is_among(&[ConditionKind::NoLeader]) {
            // Without a leader, DNS still responds, but its statuses no longer change, and default reads fail.
            true
        } else if is_among(&NAMING_SERVICES) && finding.cause != WireTrouble::DETAIL_HIDDEN {
            finding.cause.to_lowercase().contains(&quoted)
        } else if nodes.contains(&finding.node) {
            // An agent that cannot write to the catalog leaves its instances there as they were.
            has_problem || (finding.is_critical() && is_among(&BLOCKING_WRITES))
        } else {
            has_problem && (finding.node.is_empty() || finding.is_local || is_among(&OF_OTHER_NODES))
        };

        if !is_related {
            has_others = true;
        } else if !repeats(&finding, report) {
            if finding.name == WireTrouble::NO_INSTANCES {
                // This finding replaces `not-registered`: it has the same cause, and adds that the service existed.
                report.findings.retain(|own| own.name != "not-registered");
            }
            report.findings.push(finding);
        }
    }

    if has_others {
        report.notes.push("Other parts of the cluster have troubles, which `lictor troubles` lists.".to_owned());
    }
}

/// Whether `report` already covers this finding in more detail.
fn repeats(finding: &Finding, report: &Report) -> bool {
    let has = |name: &str| report.findings.iter().any(|own| own.name == name);
    match &*finding.name {
        WireTrouble::SERVICE_DOWN => report.findings.iter().any(Finding::is_critical),
        // A later step examines the reported calls, restricted to those of the caller.
        WireTrouble::CALLS_UNDELIVERED | WireTrouble::CALLS_FAILING => true,
        WireTrouble::BELOW_MINIMUM | WireTrouble::CALLER_REPORTS => has(&finding.name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_findings_of_the_service_its_nodes_and_this_agent_are_kept() {
        let on = |name: &str, node: &str, cause: &str| Finding::critical(name, name, cause, "").on(node.to_owned());
        let findings = vec![
            on("agent-failed", "db1", ""),
            on("agent-failed", "other", ""),
            on("registration-refused", "db1", r#"cannot write service "mongodb""#),
            on("registration-refused", "new", r#"cannot write service "db-2" of "DB""#),
            Finding { is_local: true, ..on("dns-token", "here", "") },
            on("dns-token", "other", ""),
            on("no-leader", "", ""),
            on("sync-stopped", "server1", ""),
            on("no-instances", "", "").of("db-old"),
            on("service-down", "", "").of("db"),
        ];
        let mut report = Report::default();
        report.add(on("checks-failing", "", ""));
        add(findings, "db", &BTreeSet::from(["db1".to_owned()]), &mut report);
        let kept = Vec::from_iter(report.findings.iter().map(|finding| format!("{}/{}", finding.node, finding.name)));
        let expected =
            "/checks-failing db1/agent-failed new/registration-refused here/dns-token /no-leader server1/sync-stopped";
        assert_eq!(kept.join(" "), expected);
    }

    #[test]
    fn a_missing_leader_concerns_a_service_that_resolves() {
        let mut report = Report::default();
        add(vec![Finding::critical("no-leader", "No leader", "", "")], "db", &BTreeSet::new(), &mut report);
        assert_eq!(report.findings.len(), 1);
    }
}
