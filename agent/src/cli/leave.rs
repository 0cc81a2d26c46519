//! `leave`: makes the agent leave the cluster and stop.

use super::client;
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_client::Request;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command)
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    environment
        .client(matches)?
        .send_ok(Request::put("/v1/agent/leave"))
        .map_err(CommandError::context("Error leaving"))?;
    Ok(Output::line("Graceful leave complete"))
}
