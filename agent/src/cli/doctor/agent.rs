//! What the running agent reports about itself and its cluster.

use super::report::{Finding, Report};
use crate::cli::client::{Client, ClientError};
use lictor_api::forward::troubles::PATH;
use lictor_api::http::wire::WireTrouble;

/// The name of the check that stands for gossip.
const GOSSIP_CHECK: &str = "Serf Health Status";

pub(super) type Troubles = Result<Vec<WireTrouble>, ClientError>;

pub(super) fn troubles(client: &Client) -> Troubles {
    client.get(PATH, &[])
}

/// Whether nothing listens at the agent's address.
pub(super) const fn is_absent(troubles: &Troubles) -> bool {
    matches!(troubles, Err(ClientError::Unreachable { .. }))
}

/// Returns whether the catalog can be read.
pub(super) fn examine(troubles: Troubles, report: &mut Report) -> bool {
    let troubles = match troubles {
        Ok(troubles) => troubles,
        Err(error) => {
            report.add(failure(&error));
            return false;
        }
    };
    let has_catalog = !troubles.iter().any(|trouble| trouble.condition == WireTrouble::NO_CATALOG);
    let mut checks = 0;
    for trouble in troubles {
        match trouble.kind.as_str() {
            WireTrouble::VISIBILITY if trouble.condition == WireTrouble::NO_CATALOG => {
                report.unexamined(trouble.output)
            }
            WireTrouble::VISIBILITY => report.unexamined(format!("{} {}", trouble.output, trouble.remedy).trim_end()),
            WireTrouble::AGENT | WireTrouble::CLUSTER => report.add(trouble),
            WireTrouble::SERVER => report.add(of_member("server-unhealthy", "Server unhealthy", trouble)),
            WireTrouble::NODE if trouble.check == GOSSIP_CHECK => {
                report.add(of_member("agent-failed", "Agent failed", trouble));
            }
            _ => checks += 1,
        }
    }
    if checks > 0 {
        report.notes.push(format!("Troubles of services and checks: {checks}. `lictor troubles` lists them."));
    }
    has_catalog
}

fn of_member(name: &str, title: &str, trouble: WireTrouble) -> Finding {
    let finding = if trouble.is_critical() { Finding::critical } else { Finding::warning };
    let remedy = "Run `lictor doctor` on that machine. If it is permanently gone, remove it with `lictor force-leave`.";
    finding(name, title, trouble.output, remedy).on(trouble.node)
}

fn failure(error: &ClientError) -> Finding {
    match error {
        ClientError::Unreachable { address, cause } => Finding::critical(
            "no-agent",
            "No agent responds",
            format!("{address}: {cause}"),
            "Start the agent and read its log, or name its address with -http-addr.",
        ),
        ClientError::Status { status: 403, body, .. } => Finding::critical(
            "token-refused",
            "Token refused",
            body,
            "Give a valid token with -token, -token-file or CONSUL_HTTP_TOKEN.",
        ),
        other => Finding::critical("http-api", "The agent's HTTP API fails", other, "Read the agent's log."),
    }
}
