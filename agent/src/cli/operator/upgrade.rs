//! `operator upgrade`: the feature level, which decides whether servers can be rolled back.

use crate::cli::format::{self, Format};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{client, table};
use clap::{ArgMatches, Command};
use lictor_base::time::format_duration;
use lictor_client::Request;
use lictor_core::upgrade::{ServerLevel, UpgradeStatus};
use reqwest::Method;
use std::time::Duration;

const PATH: &str = "/v1/operator/upgrade";

pub(crate) fn status_arguments(command: Command) -> Command {
    client::server_options(command.arg(format::flag()))
}

pub(crate) fn hold_arguments(command: Command) -> Command {
    status_arguments(command).after_help(
        "The feature level rises 24 hours after all servers are upgraded, and they can then no longer be rolled \
         back. This command postpones that until `lictor operator upgrade finish`.",
    )
}

pub(crate) fn finish_arguments(command: Command) -> Command {
    status_arguments(command).after_help("Afterwards, no server can be rolled back to an earlier release.")
}

pub(crate) fn status(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    request(matches, environment, Method::GET, PATH, "Error reading the status of the upgrade")
}

pub(crate) fn hold(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    request(matches, environment, Method::PUT, &format!("{PATH}/hold"), "Error holding the upgrade")
}

pub(crate) fn finish(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    request(matches, environment, Method::PUT, &format!("{PATH}/finish"), "Error finishing the upgrade")
}

fn request(
    matches: &ArgMatches,
    environment: &Environment,
    method: Method,
    path: &str,
    context: &'static str,
) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let client = environment.client(matches)?;
    let response = client.send_ok(Request::new(method, path)).map_err(CommandError::context(context))?;
    let status = response.json().map_err(CommandError::context(context))?;
    Ok(match format {
        Format::Json => format::json(&status),
        Format::Pretty => Output::table(show(&status, environment.bold)),
    })
}

fn show(status: &UpgradeStatus, bold: bool) -> String {
    let rollback = match status.earlier_releases.join(", ") {
        releases if releases.is_empty() => "no earlier release supports this level".to_owned(),
        releases => format!("servers can still run {releases}"),
    };
    let row = |server: &ServerLevel| {
        let level = server.level.map_or_else(|| "unknown".to_owned(), |level| level.to_string());
        vec![server.name.clone(), if server.alive { "alive" } else { "failed" }.to_owned(), level]
    };
    let rows: Vec<_> = status.servers.iter().map(row).collect();
    format!(
        "Feature level: {}\nRollback:      {rollback}\nUpgrade:       {}\n\n{}",
        status.feature_level,
        progress(status),
        table::render(&["Server", "Status", "Highest Level"], &rows, bold)
    )
}

fn progress(status: &UpgradeStatus) -> String {
    let next = status.supported_level;
    match status.rises_in_seconds {
        _ if status.feature_level >= next && status.servers.iter().any(|server| server.level > Some(next)) => {
            "can be held or finished only once the leader is upgraded too".to_owned()
        }
        _ if status.feature_level >= next => "finished".to_owned(),
        _ if status.held => format!("held; `lictor operator upgrade finish` raises the level to {next}"),
        Some(seconds) => format!(
            "the level rises to {next} in {}, or by `lictor operator upgrade finish`",
            format_duration(Duration::from_secs(seconds))
        ),
        None => format!("waits until every server supports level {next}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_status_says_which_releases_can_run_and_what_happens_next() {
        let status = json!({
            "FeatureLevel": 17, "SupportedLevel": 18, "EarlierReleases": ["0.4.0"], "Held": false, "RisesInSeconds": 7200,
            "Servers": [{"ID": uuid::Uuid::nil(), "Name": "server1", "Alive": true, "Level": 18}],
        });
        let expected = "\
Feature level: 17
Rollback:      servers can still run 0.4.0
Upgrade:       the level rises to 18 in 2h0m0s, or by `lictor operator upgrade finish`

Server   Status  Highest Level
server1  alive   18
";
        assert_eq!(show(&serde_json::from_value(status).unwrap(), false), expected);
    }

    #[test]
    fn an_upgrade_is_not_finished_for_a_leader_that_does_not_know_its_level() {
        let status = json!({
            "FeatureLevel": 14, "SupportedLevel": 14, "EarlierReleases": [], "Held": false, "RisesInSeconds": null,
            "Servers": [{"ID": uuid::Uuid::nil(), "Name": "server1", "Alive": true, "Level": 15}],
        });
        assert!(progress(&serde_json::from_value(status).unwrap()).contains("once the leader is upgraded"));
    }
}
