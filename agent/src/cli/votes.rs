//! `check votes`: the checks that monitors run and the instances that callers report, with each vote.

use super::client::{self, Client, ClientError};
use super::format::{self, Format};
use super::table;
use super::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::reports;
use lictor_api::http::wire::WireTrouble;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PATH: &str = "/v1/health/votes";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MonitoredCheck {
    pub(super) node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    #[serde(rename = "ServiceID")]
    pub(super) service_id: String,
    service_name: String,
    status: String,
    pub(super) problem: String,
    votes: Vec<Vote>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Vote {
    monitor: String,
    zone: String,
    status: String,
    output: String,
}

impl MonitoredCheck {
    /// One line with all votes.
    pub(super) fn summary(&self) -> String {
        let votes = self.votes.iter().map(|vote| format!("{} {}", vote.monitor(), vote.status));
        let parts: Vec<_> = votes.chain([self.problem.clone()]).filter(|part| !part.is_empty()).collect();
        let parts = if parts.is_empty() { "none yet".to_owned() } else { parts.join(", ") };
        table::printable(&format!("Votes on {}/{}: {parts}", self.node, self.check_id))
    }

    pub(super) fn has_only_passing_votes(&self) -> bool {
        !self.votes.is_empty() && self.votes.iter().all(|vote| vote.status == "passing")
    }
}

impl Vote {
    fn monitor(&self) -> &str {
        if self.monitor.is_empty() { "(hidden)" } else { &self.monitor }
    }
}

/// The checks of a service that monitors run, without those that hold callers' reports.
pub(super) fn of_service(client: &Client, service: &str) -> Result<Vec<MonitoredCheck>, ClientError> {
    let mut checks: Vec<MonitoredCheck> = list(client, PATH, Some(service))?;
    checks.retain(|check| check.check_id.strip_prefix("_callers:") != Some(&check.service_id));
    Ok(checks)
}

/// The instances that callers report as failing. Removed instances are included only if `service` is given.
pub(super) fn reported(client: &Client, service: Option<&str>) -> Result<Vec<WireTrouble>, ClientError> {
    list(client, reports::PATH, service)
}

fn list<T: DeserializeOwned>(client: &Client, path: &str, service: Option<&str>) -> Result<Vec<T>, ClientError> {
    let query = Vec::from_iter(service.map(|name| ("service", name.to_owned())));
    client.get(path, &query)
}

pub(crate) fn arguments(command: Command) -> Command {
    client::leader_options(command.args([
        Arg::new("service").long("service").value_name("NAME").help("Only the checks of this service and its nodes"),
        Arg::new("node").long("node").value_name("NODE").help("Only the checks on this node"),
        format::flag(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let format = Format::read(matches)?;
    let query: Vec<_> = ["service", "node"]
        .into_iter()
        .filter_map(|name| Some((name, matches.get_one::<String>(name)?.clone())))
        .collect();
    let checks: Vec<MonitoredCheck> =
        client.get(PATH, &query).map_err(CommandError::context("Error reading the votes"))?;

    if format == Format::Json {
        return Ok(format::json(&checks));
    }
    if checks.is_empty() {
        return Ok(Output::line(
            "No monitored check is visible. Monitors may be missing, consul-esm may be running, or the token may not read them.",
        ));
    }

    let mut rows = Vec::new();
    for MonitoredCheck { node, check_id, status, problem, votes, .. } in &checks {
        let row = |monitor: &str, vote: &str, output: &str| {
            [node, check_id, status, monitor, vote, output].map(str::to_owned).to_vec()
        };
        rows.extend(votes.iter().map(|vote| row(vote.monitor(), &vote.status, &vote.output)));
        rows.extend(votes.is_empty().then(|| row("-", "-", problem)));
    }
    Ok(Output::table(table::render(&["Node", "Check", "Status", "Monitor", "Vote", "Output"], &rows, environment.bold)))
}
