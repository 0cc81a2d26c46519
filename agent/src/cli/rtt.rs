//! `rtt`: the estimated round-trip time between two nodes.

use super::verb::{CommandError, Environment, Output};
use super::{client, nodes};
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::Client;
use lictor_catalog::Coordinate;
use lictor_catalog::model::DIMENSIONS;
use lictor_client::rows::{AgentConfig, AgentSelf};
use lictor_config::flags::switch;
use serde::Deserialize;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(
        command.args([
            switch("wan", "The nodes are servers, as node.datacenter; use their WAN coordinates"),
            Arg::new("nodes")
                .value_name("NODE")
                .help("Two nodes, or one to measure from the agent's own")
                .action(ArgAction::Append),
        ]),
    )
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeCoordinate {
    node: String,
    coord: WireCoordinate,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Datacenter {
    datacenter: String,
    coordinates: Vec<NodeCoordinate>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WireCoordinate {
    vec: [f64; DIMENSIONS],
    error: f64,
    adjustment: f64,
    height: f64,
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let wan = matches.get_one::<bool>("wan") == Some(&true);
    let nodes: Vec<&String> = matches.get_many("nodes").into_iter().flatten().collect();
    let (from, to) = match nodes[..] {
        [from] => (from, None),
        [from, to] => (from, Some(to)),
        _ => return Err(CommandError::usage("One or two node names must be specified")),
    };
    if wan && nodes.iter().any(|node| !node.contains('.')) {
        return Err(CommandError::usage("Node names must be specified as <node name>.<datacenter> with -wan"));
    }

    let client = environment.client(matches)?;
    let to = to.cloned().map_or_else(|| own_name(&client, wan), Ok)?;
    let placed = if wan { servers(&client) } else { client.get("/v1/coordinate/nodes", &[]) };
    let placed = placed.map_err(CommandError::context("Error getting coordinates"))?;

    let locate = |node: &str| {
        coordinate_of(&placed, node).ok_or_else(|| {
            let cause = if nodes::is_without_gossip(&client, node) { ": its agent has disable_gossip" } else { "" };
            CommandError::Refused(format!("Could not find a coordinate for node {node:?}{cause}"))
        })
    };
    let ms = locate(from)?.distance(&locate(&to)?) * 1000.0;
    let pool = if wan { "WAN" } else { "LAN" };
    Ok(Output::line(format_args!("Estimated {from} <-> {to} rtt: {ms:.3} ms (using {pool} coordinates)")))
}

/// The servers of all datacenters, as `node.datacenter`.
fn servers(client: &Client) -> Result<Vec<NodeCoordinate>, client::ClientError> {
    let datacenters: Vec<Datacenter> = client.get("/v1/coordinate/datacenters", &[])?;
    let named = |Datacenter { datacenter, coordinates }| {
        Vec::into_iter(coordinates)
            .map(move |entry: NodeCoordinate| NodeCoordinate { node: format!("{}.{datacenter}", entry.node), ..entry })
    };
    Ok(datacenters.into_iter().flat_map(named).collect())
}

fn own_name(client: &Client, wan: bool) -> Result<String, CommandError> {
    let context = CommandError::context("Unable to look up agent info");
    let AgentSelf { config: AgentConfig { node_name, datacenter, .. }, .. } =
        client.get("/v1/agent/self", &[]).map_err(context)?;
    Ok(if wan { format!("{node_name}.{datacenter}") } else { node_name })
}

/// The coordinate of a node. Names are compared without regard to case, as in the agent.
fn coordinate_of(placed: &[NodeCoordinate], node: &str) -> Option<Coordinate> {
    let found = placed.iter().find(|placed| placed.node.eq_ignore_ascii_case(node));
    let numbers = found.map(|placed| {
        let WireCoordinate { vec, error, adjustment, height } = placed.coord;
        (vec, height, error, adjustment)
    });
    Coordinate::try_from(numbers?).ok()
}
