//! `monitor`: shows the agent's log as it is written. It prints by itself, because it does not end.

use super::client;
use super::terminal;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::text;
use clap::{ArgMatches, Command};
use client::StreamEnd;
use lictor_client::Request;
use lictor_config::flags::switch;
use std::io::Write;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args([
        text("log-level", "LEVEL", "Minimum level: trace, debug, info, warn or error").default_value("INFO"),
        switch("log-json", "Show lines as JSON objects"),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let mut query = Vec::new();
    query.extend(matches.get_one::<String>("log-level").map(|level| ("loglevel", level.clone())));
    if matches.get_one::<bool>("log-json") == Some(&true) {
        query.push(("logjson", String::new()));
    }
    let mut stdout = terminal::stdout();
    let show = |chunk: &[u8]| stdout.write_all(chunk).and_then(|()| stdout.flush());
    let streamed = environment.client(matches)?.stream(Request::get("/v1/agent/monitor").queries(query), show);
    match streamed.map_err(CommandError::context("Error starting monitor"))? {
        StreamEnd::Interrupted | StreamEnd::OutputClosed => Ok(Output::default()),
        StreamEnd::Remote => Ok(Output::stderr_line(
            "Remote side ended the monitor! This usually means that the\nremote side has exited or crashed.",
            1,
        )),
    }
}
