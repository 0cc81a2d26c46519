//! What `doctor SERVICE` finds in the calls that sidecars have reported.

use super::report::{Finding, Report, cause_lines};
use super::service::LISTED_MAX;
use crate::cli::client::Client;
use crate::cli::traffic;
use lictor_api::http::traffic::{NOT_HTTP, PROGRAM_REMEDY, PROGRAM_UNREACHABLE};
use lictor_api::http::wire::WireTrouble;
use lictor_api::http::wire::traffic::{WireCalledInstance, WireFlow, WireTraffic};
use lictor_catalog::mesh::Chain;
use lictor_catalog::model::folded;
use std::collections::BTreeSet;

/// An instance is slow if its latency is this many times that of the fastest, and `SLOW_MARGIN` seconds more.
const SLOW_FACTOR: f64 = 5.0;
const SLOW_MARGIN: f64 = 0.1;

/// Reports the calls from `caller`, or else all failing calls. Missing traffic reports are only a note.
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
            Ok(WireTraffic { rows, instances, incomplete }) => {
                report.notes.extend(slow_instance(&instances));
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
    add_known_causes(&traffic.rows, report);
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

/// A note on a much slower instance. It is not a finding, since the instance's version or requests may differ.
fn slow_instance(instances: &[WireCalledInstance]) -> Option<String> {
    // Instances that mostly fail are skipped, since the latency of a failure is not a response time.
    let responding = instances.iter().filter(|instance| instance.error_share < 0.5);
    let measured = responding.filter_map(|instance| Some((instance.latency?, instance)));
    let fastest = measured.clone().map(|(latency, _)| latency).reduce(f64::min)?;
    let (slowest, WireCalledInstance { id, node, address, .. }) = measured.max_by(|a, b| a.0.total_cmp(&b.0))?;

    let place = if id.is_empty() { address.clone() } else { format!("{id} on {node} ({address})") };
    let note =
        format!("{place} is slow: it responds in {:.0} ms, and another in {:.0} ms.", slowest * 1e3, fastest * 1e3);
    (slowest >= (fastest * SLOW_FACTOR).max(fastest + SLOW_MARGIN)).then_some(note)
}

/// The findings for failures whose cause a proxy has seen.
fn add_known_causes(flows: &[WireFlow], report: &mut Report) {
    let cause = |failure: &str| {
        let failing = flows.iter().filter(|flow| flow.failing && flow.last_failure == failure);
        Some(cause_lines(failing.map(describe))).filter(|cause| !cause.is_empty())
    };

    // A failing check or a closed port already says that the program is down.
    let is_explained = report.findings.iter().any(|finding| {
        ["checks-failing", "port-closed"].contains(&&*finding.name) || finding.cause.contains(PROGRAM_UNREACHABLE)
    });
    if !is_explained && let Some(cause) = cause(PROGRAM_UNREACHABLE) {
        report.add(Finding::warning("program-unreachable", "Program unreachable", cause, PROGRAM_REMEDY));
    }

    if let Some(cause) = cause(NOT_HTTP) {
        let remedy = "The caller sends TLS or another protocol where a proxy expects HTTP. Set `Protocol = \"tcp\"` in the \
                      service's service-defaults, which overrides the protocol in proxy-defaults. If the caller's sidecar \
                      has -http-upstream for it, use -upstream.";
        report.add(Finding::warning("wrong-protocol", "Wrong protocol", cause, remedy));
    }
}

pub(super) fn describe(flow: &WireFlow) -> String {
    let source = if flow.from.is_empty() { &flow.from_node } else { &flow.from };
    // The share is omitted if no sidecar of the caller has reported, since its successful calls are then unknown.
    let share = 100.0 * flow.rates.failure_share();
    let extent = if flow.sidecars == 0 { String::new() } else { format!("{share:.0} % of the ") };
    format!("{extent}calls from {source} to {}: {}", flow.to, flow.last_failure)
}

fn is_denied(flow: &WireFlow) -> bool {
    flow.rates.denied > flow.rates.undelivered + flow.rates.server_errors
}

/// Whether most of a flow's failures are denials by intentions that `lictor troubles` does not warn about.
pub(super) fn is_intended_denial(flow: &WireFlow) -> bool {
    is_denied(flow) && !flow.warning
}

/// The finding for failures that nothing else explains. Intended denials are included only if `caller` is given.
fn failing_calls(flows: &[WireFlow], caller: Option<&str>) -> Option<Finding> {
    let mut failing = flows.iter().filter(|flow| flow.failing && (caller.is_some() || !is_intended_denial(flow)));
    let lines = Vec::from_iter(failing.clone().map(describe));
    let denial_remedy = "`lictor doctor -from=CALLER SERVICE` names the deciding intention.";
    let remedy = "`lictor traffic SERVICE` names the instances that fail most. Read their logs and that of the caller's \
                  sidecar. Status 502 or 503 may come from an Envoy that cannot reach its program.";
    let remedy = if failing.all(is_denied) { denial_remedy } else { remedy };
    (!lines.is_empty()).then(|| Finding::warning(WireTrouble::CALLS_FAILING, "Calls fail", cause_lines(lines), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_large_difference_makes_an_instance_slow() {
        let note = |latencies: [Option<f64>; 3]| {
            let instance =
                |latency| json!({"ID": "api", "Node": "a", "Address": "b:1", "ErrorShare": 0, "Latency": latency});
            slow_instance(&latencies.map(|latency| serde_json::from_value(instance(latency)).unwrap()))
        };
        let expected = "api on a (b:1) is slow: it responds in 800 ms, and another in 2 ms.";
        assert_eq!(note([Some(0.002), None, Some(0.8)]).as_deref(), Some(expected));
        assert_eq!(note([Some(0.002), Some(0.05), None]), None);
        assert_eq!(note([Some(1.0), Some(3.0), None]), None);
    }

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
