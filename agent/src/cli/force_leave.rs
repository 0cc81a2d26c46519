//! `force-leave`: declares that a failed member has left.

use super::client;
use super::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::{Client, ClientError};
use lictor_base::nearest::nearest;
use lictor_client::Request;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args([
        switch("prune", "Remove the member from the member list, even if it has already left"),
        switch("wan", "NODE is a server of another datacenter, written as name.datacenter"),
        Arg::new("node").value_name("NODE").help("Name of the member").action(ArgAction::Append),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let nodes: Vec<&String> = matches.get_many("node").into_iter().flatten().collect();
    let [node] = nodes[..] else {
        return Err(CommandError::Usage("A single node name must be specified to force leave.".to_owned()));
    };
    let flags = ["prune", "wan"].into_iter().filter(|name| matches.get_one::<bool>(name) == Some(&true));
    let query: Vec<(&str, String)> = flags.map(|name| (name, String::new())).collect();
    let client = environment.client(matches)?;
    let path = format!("/v1/agent/force-leave/{}", client::escape(node));
    match client.send_ok(Request::put(&path).queries(query)) {
        Ok(_) => Ok(Output::default()),
        Err(error) => {
            let refused = matches!(error, ClientError::Status { .. });
            let hint =
                if refused { nearest_member(&client, node, matches.get_one("wan") == Some(&true)) } else { None };
            Err(CommandError::context("Error force leaving")(error).hint(hint))
        }
    }
}

/// The name of an existing member that may have been meant; `None` if the given one exists.
fn nearest_member(client: &Client, node: &str, wan: bool) -> Option<String> {
    let members: Vec<serde_json::Value> =
        client.get("/v1/agent/members", wan.then(|| ("wan", "1".to_owned())).as_slice()).ok()?;
    let names: Vec<&str> = members.iter().filter_map(|member| member["Name"].as_str()).collect();
    if names.iter().any(|name| name.eq_ignore_ascii_case(node)) {
        return None;
    }
    nearest(node, names).map(str::to_owned)
}
