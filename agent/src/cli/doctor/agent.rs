//! What the running agent reports about itself and its cluster.

use super::report::{Finding, Report, cause_lines};
use crate::cli::client::{Client, ClientError, needs_tls_option};
use crate::cli::nodes;
use crate::cli::table::printable;
use crate::cli::troubles::is_failed_agent;
use lictor_api::http::wire::{ServiceHealth, WireTrouble, argument};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout of the request for troubles. It is longer than the time that an agent waits for its servers.
const TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const NO_AGENT: &str = "no-agent";
const OTHER_PROGRAM: &str =
    "Another program may use this port; `ss -ltnp` names it. Then stop it, or give the agent's address in -http-addr.";
const SILENT: &str =
    ": it has disable_gossip, and has stopped, or lost its path to the server port, such as a load balancer";

/// The result of requesting the agent's troubles; `None` if the agent accepts the connection but does not respond.
pub(super) type Troubles = Option<Result<Vec<WireTrouble>, ClientError>>;

pub(super) fn troubles(client: &Client) -> Troubles {
    client.block_on(async { tokio::time::timeout(TIMEOUT, crate::cli::troubles::read(client)).await.ok() })
}

/// Whether nothing listens at the agent's address.
pub(super) const fn is_absent(troubles: &Troubles) -> bool {
    matches!(troubles, Some(Err(ClientError::Unreachable { .. })))
}

/// Adds the agent's troubles, or the failure to read them, to `report`. Returns whether the catalog can be read.
pub(super) fn examine(client: &Client, troubles: Troubles, report: &mut Report) -> bool {
    let troubles = match troubles {
        Some(Ok(troubles)) => troubles,
        Some(Err(error)) if needs_tls_option(&error) => {
            report.unexamined(format!("The agent: {error}"));
            return false;
        }
        failed => {
            report.add(failure(failed.and_then(Result::err)));
            return false;
        }
    };

    let has_catalog = !troubles.iter().any(|trouble| trouble.condition == WireTrouble::NO_CATALOG);
    report.findings.extend(services_down(&troubles));

    let without_gossip = LazyCell::new(|| nodes::without_gossip(client).unwrap_or_default());
    let mut checks = 0;
    for mut trouble in troubles {
        match trouble.kind.as_str() {
            WireTrouble::VISIBILITY if trouble.condition == WireTrouble::NO_CATALOG => {
                report.unexamined(trouble.output)
            }
            WireTrouble::VISIBILITY => report.unexamined(format!("{} {}", trouble.output, trouble.remedy).trim_end()),
            WireTrouble::AGENT | WireTrouble::CLUSTER => report.add(trouble),
            WireTrouble::SERVER => report.add(of_member("server-unhealthy", "Server unhealthy", trouble)),
            WireTrouble::NODE if is_failed_agent(&trouble) => {
                if without_gossip.contains(&trouble.node.to_lowercase()) {
                    trouble.output += SILENT;
                }
                report.add(of_member("agent-failed", "Agent failed", trouble));
            }
            WireTrouble::SERVICE => match &*trouble.condition {
                WireTrouble::BELOW_MINIMUM => report.add(of_service("is below its minimum", trouble)),
                WireTrouble::SEVERAL_PRIMARIES => report.add(of_service("has several primaries", trouble)),
                WireTrouble::GATEWAY_INCOMPLETE => report.add(of_service("is an incomplete gateway", trouble)),
                WireTrouble::NO_INSTANCES => {
                    if !trouble.since.is_empty() {
                        trouble.output = format!("since {}, {}", trouble.since, trouble.output);
                    }
                    report.add(of_service("has no instance left", trouble));
                }
                WireTrouble::CALLS_UNDELIVERED | WireTrouble::CALLS_FAILING => report.add(trouble),
                WireTrouble::CALLER_REPORTS => report.add(of_callers(trouble)),
                _ => checks += usize::from(!explains_outage(&trouble)),
            },
            _ => checks += 1,
        }
    }

    if checks > 0 {
        report.notes.push(format!("Other failing checks: {checks}. `lictor troubles` lists them."));
    }
    has_catalog
}

/// Whether a trouble explains why all instances of its service are critical.
fn explains_outage(trouble: &WireTrouble) -> bool {
    matches!(trouble.health(), ServiceHealth::Down | ServiceHealth::Maintenance)
        && matches!(&*trouble.condition, "" | WireTrouble::MAINTENANCE | WireTrouble::SERVICE_DOWN)
}

fn services_down(troubles: &[WireTrouble]) -> Vec<Finding> {
    let mut services: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for trouble in troubles.iter().filter(|trouble| explains_outage(trouble)) {
        services.entry(trouble.service.to_lowercase()).or_default().push(trouble);
    }
    let finding = |troubles: Vec<&WireTrouble>| {
        let service = &troubles[0].service;
        let state = if troubles[0].health() == ServiceHealth::Down { "down" } else { "in maintenance" };
        let summary = troubles.iter().find(|trouble| trouble.condition == WireTrouble::SERVICE_DOWN);
        let cause = summary.map_or_else(|| causes(&troubles), |summary| printable(&summary.output));
        let remedy = format!("Run `lictor doctor {}`.", argument(service));
        Finding::critical(WireTrouble::SERVICE_DOWN, &format!("{service} is {state}"), cause, remedy).of(service)
    };
    services.into_values().map(finding).collect()
}

fn causes(troubles: &[&WireTrouble]) -> String {
    let lines = troubles.iter().map(|WireTrouble { check, output, .. }| {
        format!("{check}: {}", if output.is_empty() { "no output" } else { output })
    });
    cause_lines(lines)
}

fn of_service(state: &str, trouble: WireTrouble) -> Finding {
    Finding { title: format!("{} {state}", trouble.service), ..trouble.into() }
}

pub(super) fn of_callers(trouble: WireTrouble) -> Finding {
    Finding { title: format!("An instance of {} fails for its callers", trouble.service), ..trouble.into() }
}

fn of_member(name: &str, title: &str, trouble: WireTrouble) -> Finding {
    let finding = if trouble.is_critical() { Finding::critical } else { Finding::warning };
    let remedy = "Run `lictor doctor` on that machine. If it is permanently gone, remove it with `lictor force-leave`, and \
                  replace it if it was a server.";
    finding(name, title, trouble.output, remedy).on(trouble.node)
}

fn failure(error: Option<ClientError>) -> Finding {
    let Some(error) = &error else {
        let cause = format!("it accepts connections, but has not responded within {} s", TIMEOUT.as_secs());
        let remedy = format!(
            "Find out whether its process is stopped, or lacks CPU or memory. Resume or restart it.\n{OTHER_PROGRAM}"
        );
        return Finding::critical("http-api", "The agent hangs", cause, remedy);
    };
    match error {
        ClientError::Unreachable { address, cause } => Finding::critical(
            NO_AGENT,
            "No agent responds",
            format!("{address}: {cause}"),
            "Start the agent, or name its address with -http-addr. If it exits, or waits for its servers, its log says why.",
        ),
        ClientError::Status { body, .. } if error.is_token_refusal() => Finding::critical(
            "token-refused",
            "Token refused",
            body,
            "Give a valid token with -token, -token-file or CONSUL_HTTP_TOKEN.",
        ),
        ClientError::Status { status: 429, .. } => Finding::critical(
            "http-api",
            "The agent refuses requests",
            error,
            "Find the program that uses up this limit, or raise the limit and run `lictor reload`.",
        ),
        ClientError::Status { .. } | ClientError::Decode { .. } | ClientError::Broken { .. } => Finding::critical(
            "http-api",
            "Unexpected response at the agent's address",
            error.to_string().lines().next().unwrap_or_default(),
            format!("{OTHER_PROGRAM} If it is the agent, read its log."),
        ),
        other => Finding::critical("http-api", "The agent's HTTP API fails", other, "Read the agent's log."),
    }
}
