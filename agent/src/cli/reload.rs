//! `reload`: has the agent read its configuration again.

use super::client::{self, ClientError};
use super::format::{self, Format};
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_client::{Request, Response};
use serde::Deserialize;
use serde_json::Value;

const PATH: &str = "/v1/agent/reload";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    needs_restart: Vec<String>,
    refused: Vec<String>,
}

pub(crate) fn arguments(command: Command) -> Command {
    // As in Consul, further arguments are ignored.
    client::options(command).arg(format::flag()).arg(clap::Arg::new("ignored").num_args(0..).hide(true))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let format = Format::read(matches)?;
    let response = client.send_blocking(Request::put(PATH).query("report", ""));
    if format == Format::Pretty {
        return response.and_then(summary).map_err(CommandError::context("Error reloading"));
    }
    let response = response?;
    let Ok(report) = serde_json::from_slice::<Value>(&response.body) else {
        return Err(CommandError::Refused(String::from_utf8_lossy(&response.body).into_owned()));
    };
    Ok(Output { code: u8::from(response.status != 200), ..format::json(&report) })
}

/// The output of a reload: Consul's success message, and on standard error the settings that need a restart.
fn summary(response: Response) -> Result<Output, ClientError> {
    // Consul sends no report.
    let Report { needs_restart, refused } = serde_json::from_slice(&response.body).unwrap_or_default();
    if !refused.is_empty() {
        return Err(ClientError::Status {
            status: response.status,
            body: refused.join("\n"),
            missing_rule: None,
            is_outcome_unknown: false,
        });
    }
    response.success()?;
    let mut output = Output::line("Configuration reload triggered");
    if !needs_restart.is_empty() {
        output.stderr = format!("Restart the agent to apply: {}\n", needs_restart.join(", "));
    }
    Ok(output)
}
