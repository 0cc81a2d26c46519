//! What the running agent reports about itself and its cluster.

use super::report::{Finding, Report};
use crate::cli::client::{Client, ClientError, needs_tls_option};
use crate::cli::nodes;
use crate::cli::visibility::may_read;
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::Status;
use serde::Deserialize;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Longer than an agent waits for its servers.
const TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const NO_AGENT: &str = "no-agent";
pub(super) const SERVICE_DOWN: &str = "service-down";
const OTHER_PROGRAM: &str =
    "Another program may use this port; `ss -ltnp` names it. Then stop it, or give the agent's address in -http-addr.";
/// The name of the check that reflects a node's gossip status.
const GOSSIP_CHECK: &str = "Serf Health Status";
const SILENT: &str =
    ": it has disable_gossip, and has stopped, or lost its path to the server port, such as a load balancer";

/// `None` if the agent accepts the connection, but does not respond.
pub(super) type Troubles = Option<Result<Vec<WireTrouble>, ClientError>>;

pub(super) fn troubles(client: &Client) -> Troubles {
    client.block_on(async { tokio::time::timeout(TIMEOUT, crate::cli::troubles::read(client)).await.ok() })
}

/// Whether nothing listens at the agent's address.
pub(super) const fn is_absent(troubles: &Troubles) -> bool {
    matches!(troubles, Some(Err(ClientError::Unreachable { .. })))
}

/// Returns whether the catalog can be read.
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
    let down = services_down(client, &troubles, report);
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
            WireTrouble::NODE if trouble.check == GOSSIP_CHECK => {
                if without_gossip.contains(&trouble.node.to_lowercase()) {
                    trouble.output += SILENT;
                }
                report.add(of_member("agent-failed", "Agent failed", trouble));
            }
            WireTrouble::SERVICE if trouble.condition == WireTrouble::BELOW_MINIMUM => {
                let title = format!("{} is below its minimum", trouble.service);
                report.add(Finding::critical(WireTrouble::BELOW_MINIMUM, &title, trouble.output, trouble.remedy));
            }
            WireTrouble::SERVICE if trouble.condition == WireTrouble::SEVERAL_PRIMARIES => {
                let title = format!("{} has several primaries", trouble.service);
                report.add(Finding::critical(WireTrouble::SEVERAL_PRIMARIES, &title, trouble.output, trouble.remedy));
            }
            WireTrouble::SERVICE if trouble.condition == WireTrouble::NO_INSTANCES => {
                let title = format!("{} has no instance left", trouble.service);
                let since = if trouble.since.is_empty() { String::new() } else { format!("since {}, ", trouble.since) };
                report.add(Finding::critical(
                    WireTrouble::NO_INSTANCES,
                    &title,
                    since + &trouble.output,
                    trouble.remedy,
                ));
            }
            WireTrouble::SERVICE if trouble.condition == WireTrouble::CALLER_REPORTS => report.add(of_callers(trouble)),
            WireTrouble::SERVICE if down.contains(&trouble.service) => {}
            _ => checks += 1,
        }
    }
    if checks > 0 {
        report.notes.push(format!("Other failing checks: {checks}. `lictor troubles` lists them."));
    }
    has_catalog
}

/// Reports the services that have no usable instance, and returns their names.
fn services_down(client: &Client, troubles: &[WireTrouble], report: &mut Report) -> BTreeSet<String> {
    let mut services: BTreeMap<&str, Vec<&WireTrouble>> = BTreeMap::new();
    let listed_apart = [WireTrouble::SEVERAL_PRIMARIES, WireTrouble::NO_INSTANCES];
    for trouble in
        troubles.iter().filter(|trouble| trouble.is_critical() && !listed_apart.contains(&&*trouble.condition))
    {
        let own = (trouble.kind == WireTrouble::SERVICE).then_some(&trouble.service);
        for service in own.into_iter().chain(&trouble.touches) {
            services.entry(service).or_default().push(trouble);
        }
    }
    // The trouble of a node does not say whether its services have instances elsewhere.
    let is_of_node = |trouble: &&WireTrouble| trouble.kind == WireTrouble::NODE;
    let unusable =
        if services.values().flatten().any(is_of_node) { unusable_services(client, report) } else { BTreeSet::new() };
    services.retain(|service, troubles| {
        let failing: BTreeSet<_> = troubles.iter().flat_map(|trouble| &trouble.instances).collect();
        // Maintenance is listed only if no instance is left.
        let is_outage = |trouble: &&WireTrouble| {
            !is_of_node(trouble) && (trouble.of == failing.len() || trouble.condition == WireTrouble::MAINTENANCE)
        };
        let retains = |one: &&WireTrouble| one.condition == WireTrouble::BELOW_MINIMUM && !one.instances.is_empty();
        !troubles.iter().any(retains) && (troubles.iter().any(is_outage) || unusable.contains(&service.to_lowercase()))
    });
    if !services.is_empty() && may_read(client, &[("node", "")]) == Some(false) {
        report.unexamined("Whether failing services have other instances: the token needs node:read on all nodes.");
        return BTreeSet::new();
    }
    for (service, troubles) in &services {
        let causes: Vec<_> = troubles.iter().map(|trouble| cause(trouble)).collect();
        let title = format!("No usable instance of {service}");
        let remedy = format!("Run `lictor doctor {service}`.");
        report.add(Finding::critical(SERVICE_DOWN, &title, causes.join("\n"), remedy));
    }
    services.into_keys().map(str::to_owned).collect()
}

fn cause(WireTrouble { check, node, output, .. }: &WireTrouble) -> String {
    let output = if output.is_empty() { "no output" } else { output };
    if node.is_empty() { format!("{check}: {output}") } else { format!("{check} on {node}: {output}") }
}

/// An entry of `/v1/health/services`. Its status includes the checks of its node.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    service: String,
    status: String,
}

/// The services whose instances are all critical, in lower case.
fn unusable_services(client: &Client, report: &mut Report) -> BTreeSet<String> {
    let instances = client.get::<Vec<Instance>>("/v1/health/services", &[("stale", String::new())]);
    let instances = instances.unwrap_or_else(|error| {
        report.unexamined(format!("Whether the services on failing nodes have other instances: {error}"));
        Vec::new()
    });
    let names = |is_critical: bool| -> BTreeSet<String> {
        let selected = instances.iter().filter(|one| (one.status == Status::Critical.as_str()) == is_critical);
        selected.map(|one| one.service.to_lowercase()).collect()
    };
    &names(true) - &names(false)
}

pub(super) fn of_callers(trouble: WireTrouble) -> Finding {
    let title = format!("An instance of {} fails for its callers", trouble.service);
    Finding::warning(WireTrouble::CALLER_REPORTS, &title, trouble.output, trouble.remedy)
}

fn of_member(name: &str, title: &str, trouble: WireTrouble) -> Finding {
    let finding = if trouble.is_critical() { Finding::critical } else { Finding::warning };
    let remedy = "Run `lictor doctor` on that machine. If it is permanently gone, remove it with `lictor force-leave`.";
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
        ClientError::Status { status: 403, body, .. }
            if ["ACL", "Permission denied", "token"].iter().any(|text| body.contains(text)) =>
        {
            Finding::critical(
                "token-refused",
                "Token refused",
                body,
                "Give a valid token with -token, -token-file or CONSUL_HTTP_TOKEN.",
            )
        }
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
