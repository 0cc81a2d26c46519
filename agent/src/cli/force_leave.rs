//! `force-leave`: declares that a failed member has left.

use super::args::is_on;
use super::verb::{CommandError, Environment, Output};
use super::{client, nodes};
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::{Client, ClientError};
use lictor_base::nearest::nearest;
use lictor_catalog::Status;
use lictor_client::Request;
use lictor_client::rows::Member;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(
        command.args([
            switch("prune", "Remove the member from the member list, even if it has already left"),
            switch("wan", "NODE is a server of another datacenter, written as name.datacenter"),
            Arg::new("node")
                .value_name("NODE")
                .help("Name of the member, or of a failed node without gossip")
                .action(ArgAction::Append),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let nodes: Vec<&String> = matches.get_many("node").into_iter().flatten().collect();
    let [node] = nodes[..] else {
        return Err(CommandError::usage("A single node name must be specified to force leave."));
    };

    let flags = ["prune", "wan"].into_iter().filter(|name| matches.get_one::<bool>(name) == Some(&true));
    let query: Vec<(&str, String)> = flags.map(|name| (name, String::new())).collect();
    let client = environment.client(matches)?;
    let path = format!("/v1/agent/force-leave/{}", client::escape(node));
    let response = client.send_ok(Request::put(&path).queries(query));

    let wan = is_on(matches, "wan");
    let has_responded = matches!(response, Ok(_) | Err(ClientError::Status { .. }));
    // Gossip cannot remove the node of an agent without gossip, even if a former member has the same name.
    if has_responded && !wan && nodes::is_without_gossip(&client, node) {
        let status = nodes::agent_status(&client, node).map_err(CommandError::context("Error reading the node"))?;
        if let Some(status) = status
            && (status == Status::Critical || response.is_err())
        {
            return deregister(&client, node, status);
        }
    }

    let Err(error) = response else { return Ok(Output::default()) };
    let mut hint = None;
    if has_responded
        && !nodes::lacks_members(&client)
        && let Some(members) = member_names(&client, wan)
        && !members.iter().any(|name| name.eq_ignore_ascii_case(node))
    {
        if !wan && let Ok(Some(status)) = nodes::agent_status(&client, node) {
            return deregister(&client, node, status);
        }
        hint = nearest(node, members.iter().map(String::as_str)).map(str::to_owned);
    }
    Err(CommandError::context("Error force leaving")(error).hint(hint))
}

/// Removes a failed node that only the catalog knows, such as a server from a backup.
fn deregister(client: &Client, node: &str, status: Status) -> Result<Output, CommandError> {
    if status != Status::Critical {
        return Err(CommandError::Refused(format!(
            "{node} is no member, but has not failed in the catalog. If its agent is gone, repeat this in a minute"
        )));
    }
    nodes::deregister(client, node).map_err(CommandError::context("Error deregistering the node"))?;
    Ok(Output::default())
}

fn member_names(client: &Client, wan: bool) -> Option<Vec<String>> {
    let members: Vec<Member> = client.get("/v1/agent/members", wan.then(|| ("wan", "1".to_owned())).as_slice()).ok()?;
    Some(members.into_iter().map(|member| member.name).collect())
}
