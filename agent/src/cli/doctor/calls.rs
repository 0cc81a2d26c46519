//! What `doctor SERVICE` finds in the calls that sidecars have reported.

use super::report::{Finding, Report, cause_lines};
use super::service::LISTED_MAX;
use crate::cli::client::Client;
use crate::cli::traffic;
use lictor_api::http::wire::traffic::{WireFlow, WireTraffic};
use lictor_catalog::mesh::Chain;
use lictor_catalog::model::folded;
use std::collections::BTreeSet;

/// Lists the calls of the caller, or without one those that fail. Reports are optional, so their absence is only a note.
pub(super) fn examine_traffic(
    client: &Client,
    name: &str,
    chain: Option<Chain>,
    caller: Option<&str>,
    report: &mut Report,
) {
    // In the mesh, calls are counted under the services that the chain leads to.
    let targets = chain.into_iter().flat_map(|chain| chain.targets.into_values());
    let services = BTreeSet::from_iter(
        targets.map(|target| target.service).chain([name.to_owned()]).map(|name| folded(&name).into_owned()),
    );
    let mut traffic = WireTraffic::default();
    for service in services {
        match traffic::read(client, caller, Some(&service)) {
            Ok(WireTraffic { rows, incomplete, .. }) => {
                traffic.rows.extend(rows);
                traffic.incomplete.extend(incomplete);
            }
            Err(error) => {
                return report.notes.extend(caller.map(|_| format!("The reported calls are unknown: {error}")));
            }
        }
    }
    traffic.incomplete.sort();
    traffic.incomplete.dedup();
    traffic.rows.retain(|flow| caller.is_some() || flow.failing);
    traffic.rows.sort_by_key(|flow| !flow.failing);
    traffic.rows.truncate(LISTED_MAX);
    if report.findings.is_empty() {
        report.findings.extend(failing_calls(&traffic.rows, caller));
    }

    if !traffic.rows.is_empty() {
        report.notes.push("Calls of the last minute, from `lictor traffic`:".to_owned());
        report.notes.extend(traffic::flow_table(&traffic.rows, false).lines().map(|line| format!("  {line}")));
    } else if caller.is_some() && traffic.incomplete.is_empty() {
        report.notes.push(traffic::NO_REPORTS.to_owned());
    }
    if caller.is_some() {
        report.notes.extend(traffic.incomplete.iter().map(|reason| format!("Reported calls may be missing. {reason}")));
    }
}

/// The finding for failures that nothing else explains. Without a caller, denials may well be intended.
fn failing_calls(flows: &[WireFlow], caller: Option<&str>) -> Option<Finding> {
    let is_denied = |flow: &WireFlow| flow.rates.denied > flow.rates.undelivered + flow.rates.server_errors;
    let failing = flows.iter().filter(|flow| flow.failing && (caller.is_some() || !is_denied(flow)));
    let lines = Vec::from_iter(failing.map(|flow| {
        let source = if flow.from.is_empty() { &flow.from_node } else { &flow.from };
        format!(
            "{:.0} % of the calls from {source} to {}: {}",
            100.0 * flow.rates.failure_share(),
            flow.to,
            flow.last_failure
        )
    }));
    let remedy = "`lictor traffic SERVICE` names the instances that fail most. Read their logs and that of the caller's \
                  sidecar. Status 502 or 503 may come from a proxy or gateway that cannot reach its program.";
    (!lines.is_empty()).then(|| Finding::warning("calls-failing", "Calls fail", cause_lines(lines), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn denied_calls_fail_only_for_a_named_caller() {
        let cause = |server_errors: u8, denied: u8, caller| {
            let rates =
                json!({"OK": 1, "ClientErrors": 0, "ServerErrors": server_errors, "Undelivered": 0, "Denied": denied});
            let flow = json!({
                "From": "web", "FromNode": "", "Service": "api", "To": "api", "TCP": false, "Sidecars": 1, "Rates": rates,
                "Failing": server_errors + denied > 0, "P50": "", "P99": "", "LastFailure": "status 503",
            });
            failing_calls(&[serde_json::from_value(flow).unwrap()], caller).map(|finding| finding.cause)
        };

        let expected = Some("75 % of the calls from web to api: status 503".to_owned());
        assert_eq!(cause(3, 0, None), expected);
        assert_eq!(cause(0, 3, Some("web")), expected);
        assert_eq!(cause(0, 3, None), None);
        assert_eq!(cause(0, 0, Some("web")), None);
    }
}
