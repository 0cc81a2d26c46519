//! `reload`: has the agent read its configuration again.

use super::client;
use super::format::{self, Format};
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use reqwest::Method;
use serde_json::Value;

const PATH: &str = "/v1/agent/reload";

pub(crate) fn arguments(command: Command) -> Command {
    // As in Consul, further arguments are ignored.
    client::options(command).arg(format::flag()).arg(clap::Arg::new("ignored").num_args(0..).hide(true))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    if Format::read(matches)? == Format::Pretty {
        client.send_ok(Method::PUT, PATH, &[], Vec::new()).map_err(CommandError::context("Error reloading"))?;
        return Ok(Output::line("Configuration reload triggered"));
    }
    let response = client.send_blocking(Method::PUT, PATH, &[("report", String::new())], Vec::new())?;
    let Ok(report) = serde_json::from_slice::<Value>(&response.body) else {
        return Err(CommandError::Refused(String::from_utf8_lossy(&response.body).into_owned()));
    };
    Ok(Output { code: u8::from(response.status != 200), ..format::json(&report) })
}
