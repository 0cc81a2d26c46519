//! `event`: fires a user event.

use super::client;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::{selector, text};
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_client::Request;
use lictor_client::rows::ObjectId;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        text("name", "NAME", "Name of the event"),
        selector("node", "REGEX", "Only for nodes whose names match"),
        selector("service", "REGEX", "Only for nodes with a service whose name matches"),
        selector("tag", "REGEX", "With -service: only for nodes where that service has a matching tag"),
        Arg::new("payload").value_name("PAYLOAD").help("Payload of the event").action(ArgAction::Append),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let text = |name: &str| matches.get_one::<String>(name).filter(|text| !text.is_empty());
    let Some(name) = text("name") else {
        return Err(CommandError::usage("Event name must be specified"));
    };
    if text("tag").is_some() && text("service").is_none() {
        return Err(CommandError::usage("Cannot provide tag filter without service filter."));
    }

    let mut payload = matches.get_many::<String>("payload").into_iter().flatten();
    let body = payload.next().map(|payload| payload.clone().into_bytes()).unwrap_or_default();
    if payload.next().is_some() {
        return Err(CommandError::usage("Too many command line arguments."));
    }

    let filters = ["node", "service", "tag"].into_iter();
    let query: Vec<(&str, String)> = filters.filter_map(|name| Some((name, text(name)?.clone()))).collect();
    let client = environment.client(matches)?;
    let context = || CommandError::context("Error firing event");
    let request = Request::put("/v1/event/fire/").key(name).queries(query).body(body);
    let response = client.send_ok(request).map_err(context())?;
    let fired: ObjectId = response.json().map_err(context())?;
    Ok(Output::line(format_args!("Event ID: {}", fired.id)))
}
