//! `operator replication`: how a secondary datacenter copies its primary.

use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::table::printable;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_catalog::mesh::or;
use lictor_client::Request;
use serde::Deserialize;
use serde_json::Value;

const PATH: &str = "/v1/operator/replication";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    enabled: bool,
    running: bool,
    source_datacenter: String,
    replicated_index: u64,
    last_success: String,
    last_error: String,
    last_error_message: String,
    #[serde(default)]
    lag_seconds: u64,
    #[serde(default)]
    conflicts: Vec<String>,
    #[serde(default)]
    secondaries: Vec<Secondary>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Secondary {
    datacenter: String,
    replicated_index: u64,
    problem: String,
}

pub(crate) fn status_arguments(command: Command) -> Command {
    client::server_options(command.arg(format::flag()))
}

pub(crate) fn status(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let client = environment.client(matches)?;
    let context = "Error reading the replication status";
    let response: Value = client.get(PATH, &[]).map_err(CommandError::context(context))?;
    match format {
        Format::Json => Ok(format::json(&response)),
        Format::Pretty => Status::deserialize(&response)
            .map(|status| Output::text(show(&status)))
            .map_err(|error| CommandError::context(context)(client.decode_error(&error))),
    }
}

fn show(status: &Status) -> String {
    if !status.enabled {
        let secondaries = status.secondaries.iter().map(|Secondary { datacenter, replicated_index, problem }| {
            format!("Secondary {datacenter}, index {replicated_index}: {}\n", printable(or(problem, "up to date")))
        });
        return format!("This datacenter copies no other.\n{}", secondaries.collect::<String>());
    }

    let state = match status.lag_seconds {
        _ if !status.running => "not started".to_owned(),
        0 => "up to date".to_owned(),
        lag => format!("unconfirmed for {lag} s"),
    };
    let mut lines = vec![format!("Primary:      {}", status.source_datacenter), format!("State:        {state}")];
    if status.replicated_index > 0 {
        lines.push(format!("Index:        {}", status.replicated_index));
    }
    if status.running && status.lag_seconds == 0 {
        lines.push(format!("Last success: {}", status.last_success));
    }
    if !status.last_error_message.is_empty() {
        lines.push(format!("Last error:   {} {}", status.last_error, printable(&status.last_error_message)));
    }

    if !status.conflicts.is_empty() {
        lines.push("\n`lictor operator replication start` would delete or replace:".to_owned());
        lines.extend(status.conflicts.iter().map(|row| format!("  {}", printable(row))));
    }
    lines.join("\n") + "\n"
}

pub(crate) fn start_arguments(command: Command) -> Command {
    client::server_options(command.after_help(
        "Replication starts by itself unless this datacenter has policies, roles, global tokens or config \
         entries that its primary lacks. This command deletes them; `status` lists them. Save a snapshot first.",
    ))
}

pub(crate) fn start(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let started = environment.client(matches)?.send_ok(Request::put(PATH));
    started.map_err(CommandError::context("Error starting replication"))?;
    Ok(Output::line("Replication is started"))
}

pub(crate) fn stop_arguments(command: Command) -> Command {
    client::server_options(command.after_help("First change primary_datacenter on all servers, and restart them."))
}

pub(crate) fn stop(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let stopped = environment.client(matches)?.send_ok(Request::delete(PATH));
    stopped.map_err(CommandError::context("Error stopping replication"))?;
    Ok(Output::line("Replication is stopped"))
}
