//! `operator raft`: the Raft configuration of the servers.

use crate::cli::args::{repeated_flags, text};
use crate::cli::format::{self, Format};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{client, table};
use clap::{Arg, ArgMatches, Command};
use lictor_client::Request;
use lictor_config::flags::switch;
use serde::{Deserialize, Serialize};
use std::io::{IsTerminal, Write};

pub(crate) fn list_peers_arguments(command: Command) -> Command {
    client::server_options(
        command.arg(switch("detailed", "No effect: all columns are always shown")).arg(format::flag()),
    )
}

pub(crate) fn remove_peer_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help(
                "Use this for a server that is permanently lost. A live server rejoins automatically, and one that \
                 leaves (lictor leave) is removed automatically.",
            )
            .arg(Arg::new("id").long("id").value_name("ID").help("The server's id, as list-peers shows it"))
            .arg(
                Arg::new("address").long("address").value_name("IP:PORT").help("The server's address, instead of -id"),
            ),
    )
}

pub(crate) fn remove_peer(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let given = |name: &'static str| matches.get_one::<String>(name).map(|value| (name, value.clone()));
    let (name, value) = match (given("id"), given("address")) {
        (Some(flag), None) | (None, Some(flag)) => flag,
        (Some(_), Some(_)) => return Err(CommandError::usage("cannot give both an address and id")),
        (None, None) => {
            return Err(CommandError::usage("an address or id is required for the peer to remove"));
        }
    };
    environment
        .client(matches)?
        .send_ok(Request::delete("/v1/operator/raft/peer").query(name, &value))
        .map_err(CommandError::context("Error removing peer"))?;
    Ok(Output::line(format_args!("Removed peer with {name} {value:?}")))
}

pub(crate) fn transfer_leader_arguments(command: Command) -> Command {
    client::server_options(command.arg(text(
        "id",
        "ID",
        "ID of the new leader; by default the most up-to-date healthy voter",
    )))
}

pub(crate) fn transfer_leader(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let id = matches.get_one::<String>("id").map(|id| ("id", id.clone()));
    environment
        .client(matches)?
        .send_ok(Request::post("/v1/operator/raft/transfer-leader").queries(id))
        .map_err(CommandError::context("Error transferring leadership"))?;
    Ok(Output::line("Success"))
}

pub(crate) fn recover_arguments(command: Command) -> Command {
    client::options(
        command
            .after_help(
                "Run this on a surviving server. It shows what would be lost, and asks for confirmation. It refuses \
                 to run while a majority is alive, or if another survivor has a more recent log.",
            )
            .arg(text("confirm", "CODE", "Recover without prompting; run without this flag to get the code")),
    )
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RecoveryPlan {
    given_up: Vec<String>,
    to_empty: Vec<String>,
    index: u64,
    confirm: String,
    #[serde(default)]
    leaves_paxos: bool,
}

pub(crate) fn recover(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let path = "/v1/operator/raft/recover";
    let recovery: RecoveryPlan = client.get(path, &[]).map_err(CommandError::context("Nothing is recovered"))?;

    let plan = plan(&recovery);
    let code = match matches.get_one::<String>("confirm") {
        Some(code) => code.clone(),
        None if confirm_on_terminal(&plan) => recovery.confirm,
        None => {
            let again =
                format!("lictor operator raft recover{} -confirm={}", repeated_flags(matches), recovery.confirm);
            return Ok(Output::text(format!("{plan}\nNothing was changed. To go on: {again}\n")));
        }
    };
    client.send_ok(Request::put(path).query("confirm", code)).map_err(CommandError::context("Nothing is recovered"))?;

    let mut done =
        "Recovered: this server leads. Add new servers; each becomes a voter once it has been well for ten seconds.\n"
            .to_owned();
    for survivor in &recovery.to_empty {
        done += &format!("Empty the directory raft in the data directory of {survivor} and start it again.\n");
    }
    if recovery.leaves_paxos {
        done += LEAVES_PAXOS;
    }
    Ok(Output::text(done))
}

/// Printed before and after the recovery of a cluster that runs Paxos.
const LEAVES_PAXOS: &str =
    "A server that is left alone goes on with Raft. For Paxos, restore a snapshot in a new cluster.\n";

fn plan(recovery: &RecoveryPlan) -> String {
    let mut text =
        format!("This server goes on as the only voter, with everything up to index {}.\n\n", recovery.index);
    for server in &recovery.given_up {
        text += &format!("  given up:  {server}\n");
    }
    for server in &recovery.to_empty {
        text += &format!("  to empty:  {server} (alive, stops by itself, joins anew with an empty directory raft)\n");
    }
    if recovery.leaves_paxos {
        text += "\n";
        text += LEAVES_PAXOS;
    }
    text + "\nWhat only the servers that are given up had acknowledged is lost. They must not come back with their old data;\n\
            should they, they stop as soon as they see this one.\n"
}

/// Asks for confirmation on the terminal. Without a terminal the answer is no.
fn confirm_on_terminal(plan: &str) -> bool {
    let stdin = std::io::stdin();
    let mut stderr = std::io::stderr();
    if !stdin.is_terminal() || !stderr.is_terminal() {
        return false;
    }
    let prompted = write!(crate::cli::terminal::stderr(), "{plan}\nGo on? Type yes: ").and_then(|()| stderr.flush());
    let mut answer = String::new();
    prompted.is_ok() && stdin.read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Server {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    leader: bool,
    protocol_version: String,
    voter: bool,
    last_index: u64,
}

pub(crate) fn list_peers(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let configuration: Configuration = environment
        .client(matches)?
        .get("/v1/operator/raft/configuration", &[])
        .map_err(CommandError::context("Error getting peers"))?;
    Ok(match format {
        Format::Pretty => Output::table(show(&configuration.servers, environment.bold)),
        Format::Json => format::json(&configuration.servers),
    })
}

fn show(servers: &[Server], bold: bool) -> String {
    let leader = servers.iter().find(|server| server.leader).map(|server| server.last_index);
    let row = |server: &Server| {
        let trails = match leader {
            _ if server.leader => "-".to_owned(),
            Some(index) => match index.saturating_sub(server.last_index) {
                1 => "1 commit".to_owned(),
                behind => format!("{behind} commits"),
            },
            None => "-".to_owned(),
        };
        let name = if server.node.is_empty() { "(unknown)" } else { &server.node };
        vec![
            name.to_owned(),
            server.id.clone(),
            server.address.clone(),
            if server.leader { "leader" } else { "follower" }.to_owned(),
            server.voter.to_string(),
            if server.protocol_version.is_empty() { "3".to_owned() } else { server.protocol_version.clone() },
            server.last_index.to_string(),
            trails,
        ]
    };
    let heads = ["Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By"];
    table::render(&heads, &servers.iter().map(row).collect::<Vec<_>>(), bold)
}

#[cfg(test)]
mod tests {
    #[test]
    fn peers() {
        let servers = serde_json::from_str::<super::Configuration>(
            r#"{"Index":0,"Servers":[
                {"ID":"i1","Node":"a","Address":"10.0.0.1:8300","Leader":true,"ProtocolVersion":"3","Voter":true,"LastIndex":9},
                {"ID":"i2","Node":"","Address":"10.0.0.2:8300","Leader":false,"ProtocolVersion":"3","Voter":false,"LastIndex":8}]}"#,
        )
        .expect("a configuration")
        .servers;
        let expected = "\
Node       ID  Address        State     Voter  RaftProtocol  Commit Index  Trails Leader By
a          i1  10.0.0.1:8300  leader    true   3             9             -
(unknown)  i2  10.0.0.2:8300  follower  false  3             8             1 commit
";
        assert_eq!(super::show(&servers, false), expected);
    }
}
