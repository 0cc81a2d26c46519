//! `operator notify`: tests the servers' `notify` blocks.

use crate::cli::args::is_on;
use crate::cli::client;
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::operator::NotificationTest;
use lictor_client::Request;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::leader_options(command.arg(switch("test", "Send a test message and a heartbeat from each server")))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    if !is_on(matches, "test") {
        return Err(CommandError::usage("Add -test to send a test message from each server"));
    }
    let response = environment.client(matches)?.send_ok(Request::post("/v1/operator/notify/test"));
    let tests: Vec<NotificationTest> =
        response.and_then(|response| response.json()).map_err(CommandError::context("Error testing notifications"))?;

    let code = u8::from(tests.iter().any(|test| !test.error.is_empty()));
    let rows = Vec::from_iter(tests.into_iter().map(|NotificationTest { node, block, error }| {
        vec![node, block, if error.is_empty() { "delivered".to_owned() } else { format!("failed: {error}") }]
    }));
    Ok(Output { code, ..Output::table(table::render(&["Server", "Block", "Result"], &rows, environment.bold)) })
}
