//! Follows the calls that a failing service makes, to the services that are down or that the calls do not reach.

use super::calls::{describe, is_intended_denial};
use super::report::{Finding, Report, cause_lines};
use super::service::LISTED_MAX;
use crate::cli::client::Client;
use crate::cli::traffic;
use lictor_api::http::wire::{ServiceHealth, WireTrouble, argument};
use lictor_catalog::model::folded;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The findings that a failure of a called service can cause.
const SYMPTOMS: [&str; 4] =
    ["checks-failing", WireTrouble::CALLS_FAILING, WireTrouble::CALLER_REPORTS, WireTrouble::BELOW_MINIMUM];

/// The services that each caller calls. All names are in lower case.
type Calls = BTreeMap<String, BTreeSet<String>>;

/// Reports the failing services that `service` calls, directly or not, before the other findings and the most distant
/// first. If `service` and its own calls work, they are only notes.
pub(super) fn examine(client: &Client, service: &str, troubles: &[WireTrouble], report: &mut Report) {
    // Traffic reports are optional, so errors are ignored. Calls to other datacenters (`name@dc`) are not followed.
    let mut flows = traffic::read(client, None, None).map(|traffic| traffic.rows).unwrap_or_default();
    flows.retain(|flow| flow.failing && !flow.to.contains('@') && !is_intended_denial(flow));

    let mut calls = Calls::new();
    let reported = flows.iter().map(|flow| (flow.from.clone(), flow.service.clone()));
    for (caller, callee) in identified_lookups(troubles).chain(reported) {
        calls.entry(folded(&caller).into_owned()).or_default().insert(folded(&callee).into_owned());
    }
    let mut causes = Vec::from_iter(causes(&folded(service), &calls, troubles).into_iter().rev().take(LISTED_MAX));

    let own = Vec::from_iter(flows.iter().filter(|flow| flow.from.eq_ignore_ascii_case(service)).take(LISTED_MAX));
    if causes.is_empty()
        && let Some(first) = own.first()
    {
        let cause = cause_lines(own.iter().copied().map(describe));
        let remedy = command(service, &first.service);
        causes.push(Finding::warning("callee-failing", &format!("The calls of {service} fail"), cause, remedy));
    }

    if !own.is_empty() || report.findings.iter().any(|finding| SYMPTOMS.contains(&&*finding.name)) {
        report.findings.splice(..0, causes);
    } else {
        report.notes.extend(causes.iter().map(|finding| format!("{}. {}", finding.title, finding.remedy)));
    }
}

fn command(caller: &str, callee: &str) -> String {
    format!("Begin with `lictor doctor -from={} {}`.", argument(caller), argument(callee))
}

fn is_cause(trouble: &WireTrouble) -> bool {
    is_unavailable(trouble) || trouble.condition == WireTrouble::CALLS_UNDELIVERED
}

fn is_unavailable(trouble: &WireTrouble) -> bool {
    matches!(trouble.health(), ServiceHealth::Down | ServiceHealth::Maintenance | ServiceHealth::Missing)
}

/// The (caller, service) pairs in the troubles. Inferred callers are omitted: they may be other programs on the node.
fn identified_lookups(troubles: &[WireTrouble]) -> impl Iterator<Item = (String, String)> {
    troubles.iter().flat_map(|trouble| {
        let callers = trouble.asked_by.iter().filter(|caller| !trouble.probably_asked_by.contains(caller));
        callers.map(|caller| (caller.clone(), trouble.service.clone()))
    })
}

/// The findings for the failing services that `service` calls, directly or not, the nearest first.
fn causes(service: &str, calls: &Calls, troubles: &[WireTrouble]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut visited = BTreeSet::from([service]);
    let mut paths = VecDeque::from([(service, format!("{service} calls"))]);
    while let Some((caller, path)) = paths.pop_front() {
        for callee in calls.get(caller).into_iter().flatten().filter(|callee| visited.insert(callee)) {
            let is_of_caller = |trouble: &WireTrouble| trouble.asked_by.iter().any(|name| folded(name) == caller);
            let mut own = troubles.iter().filter(|trouble| is_cause(trouble) && folded(&trouble.service) == **callee);
            let cause = own.find(|trouble| is_unavailable(trouble) || is_of_caller(trouble));
            findings.extend(cause.map(|trouble| finding(caller, &path, trouble)));
            paths.push_back((callee, format!("{path} {callee}, which calls")));
        }
    }
    findings
}

fn finding(caller: &str, path: &str, trouble: &WireTrouble) -> Finding {
    let callee = &trouble.service;
    let state = match trouble.health() {
        ServiceHealth::Down => "down",
        ServiceHealth::Missing => "missing",
        ServiceHealth::Maintenance => "in maintenance",
        _ => "not reached",
    };

    let title = format!("{callee}, which {caller} calls, is {state}");
    let cause = cause_lines([format!("{path} {callee}"), format!("{}: {}", trouble.check, trouble.output)]);
    Finding::critical("callee-failing", &title, cause, command(caller, callee)).of(callee)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_found_through_other_services_and_cycles() {
        let edges = [("web", "api"), ("api", "web db cache"), ("db", "api"), ("blog", "mail")];
        let calls = edges.map(|(caller, callees)| (caller.to_owned(), callees.split(' ').map(str::to_owned).collect()));
        let trouble = |service: &str, health: &str| WireTrouble {
            service: service.to_owned(),
            health: health.to_owned(),
            ..WireTrouble::default()
        };
        let troubles = [("web", "down"), ("api", "degraded"), ("DB", "down"), ("mail", "down")];

        let found = causes("web", &calls.into(), &troubles.map(|(service, health)| trouble(service, health)));
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert_eq!(finding.title, "DB, which api calls, is down");
        assert!(finding.cause.starts_with("web calls api, which calls DB\n"), "{}", finding.cause);
    }
}
