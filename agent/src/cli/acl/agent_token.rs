//! `acl set-agent-token`: replaces one of the agent's own tokens.

use crate::cli::client;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_client::Request;
use lictor_client::bodies::acl::AgentTokenGiven;
use serde_json::Value;

const KINDS: [&str; 6] =
    ["agent", "agent_recovery", "config_file_service_registration", "default", "dns", "replication"];
const NOT_PERSISTED: &str = "Warning: at its next start, the agent loses this token and its saved DNS cache. \
                             Also set acl.tokens.dns in its configuration.";

pub(crate) fn arguments(command: Command) -> Command {
    let help = format!("Token type and secret ID. Types: {}", KINDS.join(", "));
    client::options(
        command
            .arg(Arg::new("words").value_names(["TYPE", "TOKEN"]).num_args(0..).help(help).action(ArgAction::Append)),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let (kind, secret) = match super::flag_values(matches, "words").as_slice() {
        [] => return Err(CommandError::usage("Error! Missing TYPE and TOKEN arguments")),
        [_] => return Err(CommandError::usage("Error! Missing TOKEN argument")),
        [kind, secret] => (kind.clone(), secret.clone()),
        more => return Err(CommandError::Usage(format!("Error! Too many arguments: expected 2, got {}", more.len()))),
    };

    // The API and the configuration call the `recovery` token `agent_recovery`.
    let path = if kind == "recovery" { "agent_recovery" } else { &kind };
    if path == "monitor" {
        return Err(CommandError::usage("Set acl.tokens.monitor in the configuration, and run `lictor reload`"));
    }
    if !KINDS.contains(&path) {
        return Err(CommandError::usage("Unknown token type"));
    }

    let client = environment.client(matches)?;
    client
        .send_ok(Request::put(&format!("/v1/agent/token/{path}")).json(&AgentTokenGiven { token: secret.clone() }))
        .map_err(CommandError::context(format!("Failed to set ACL token {kind:?}")))?;

    let output = Output::line(format_args!("ACL token {kind:?} set successfully"));
    if path == "dns" && !secret.is_empty() && loses_cache_at_restart(&client) {
        return Ok(Output { stdout: output.stdout, ..Output::stderr_line(NOT_PERSISTED, 0) });
    }
    Ok(output)
}

/// Whether the agent is known to be a client agent that does not persist its tokens.
fn loses_cache_at_restart(client: &client::Client) -> bool {
    client.get::<Value>("/v1/agent/self", &[]).is_ok_and(|agent| {
        agent["Config"]["Server"] == false && agent["DebugConfig"]["ACLTokens"]["EnablePersistence"] == false
    })
}
