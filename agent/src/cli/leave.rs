//! `leave`: makes the agent leave the cluster and stop.

use super::client;
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command)
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    environment
        .client(matches)?
        .send_ok(reqwest::Method::PUT, "/v1/agent/leave", &[], Vec::new())
        .map_err(CommandError::context("Error leaving"))?;
    Ok(Output::line("Graceful leave complete"))
}
