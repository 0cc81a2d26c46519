//! `check`: runs a check of the agent, and shows the last changes of its status.

use super::format::{self, Format};
use super::verb::{CommandError, Environment, Output};
use super::{client, table};
use clap::{Arg, ArgMatches, Command};
use client::Client;
use lictor_api::http::wire::argument;
use lictor_base::nearest::nearest;
use lictor_catalog::Status;
use lictor_client::Request;
use lictor_client::rows::Check;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

fn id() -> Arg {
    Arg::new("id").value_name("ID").required(true).help("Id of the check, as in /v1/agent/checks")
}

pub(crate) fn run_arguments(command: Command) -> Command {
    client::options(command.arg(id()))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let id = given(matches);
    client.send_ok(Request::put("/v1/agent/check/run/").key(id)).map_err(refused(&client, id))?;
    let checks: BTreeMap<String, Check> = client.get("/v1/agent/checks", &[])?;
    let check = checks.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(id)).map(|(_, check)| check);
    let Some(Check { status, output, .. }) = check else {
        return Err(CommandError::Refused(format!("check {id:?} was removed meanwhile")));
    };
    Ok(Output {
        code: if status == Status::Passing { 0 } else { 2 },
        ..Output::line(format_args!("{status}\n{output}"))
    })
}

pub(crate) fn history_arguments(command: Command) -> Command {
    client::server_options(command.args([
        id(),
        Arg::new("node").long("node").value_name("NODE").help("The node that has the check, if not the agent's own"),
        format::flag(),
    ]))
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Transition {
    time: String,
    status: String,
    output: String,
}

pub(crate) fn history(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let id = given(matches);
    let format = Format::read(matches)?;
    let node = matches.get_one::<String>("node").filter(|node| !node.is_empty());
    let query: Vec<(&str, String)> = node.map(|node| ("node", node.clone())).into_iter().collect();
    let path = format!("/v1/agent/check/history/{}", client::escape(id));
    let transitions: Vec<Transition> =
        client.get(&path, &query).map_err(|error| match history_of_service(&client, id, &error) {
            Some(command) => CommandError::context(format!("Error querying check {id:?}"))(error).hint(Some(command)),
            None => refused(&client, id)(error),
        })?;
    if format == Format::Json {
        return Ok(format::json(&transitions));
    }
    let row = |Transition { time, status, output }| vec![time, status, output];
    let rows: Vec<Vec<String>> = transitions.into_iter().map(row).collect();
    Ok(Output::table(table::render(&["Time", "Status", "Output"], &rows, environment.bold)))
}

/// If the unknown check ID `name` is a service's name, suggests `lictor check history` for its worst check.
fn history_of_service(client: &Client, name: &str, error: &client::ClientError) -> Option<String> {
    if !error.is_not_found() {
        return None;
    }
    let checks: Vec<Check> = client.get(&format!("/v1/health/checks/{}", client::escape(name)), &[]).ok()?;
    let Check { node, id, .. } = checks.iter().max_by_key(|check| check.status)?;
    Some(format!("lictor check history -node={} {}", argument(node), argument(id)))
}

fn given(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("id").map(String::as_str).unwrap_or_default()
}

/// For `map_err` of a request about a check: if the ID is unknown, suggests the one that was probably meant.
fn refused(client: &Client, id: &str) -> impl FnOnce(client::ClientError) -> CommandError {
    move |error| {
        let known = || client.get::<BTreeMap<String, Check>>("/v1/agent/checks", &[]).unwrap_or_default();
        let suggestion = if error.is_not_found() {
            let known = known();
            let of_instance = known.iter().find(|(_, check)| check.service == id).map(|(id, _)| id.as_str());
            of_instance.or_else(|| nearest(id, known.keys().map(String::as_str))).map(str::to_owned)
        } else {
            None
        };
        CommandError::context(format!("Error querying check {id:?}"))(error).hint(suggestion)
    }
}
