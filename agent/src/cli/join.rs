//! `join`: makes the agent join other members.

use super::client;
use super::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_client::Request;
use lictor_config::flags::switch;
use std::fmt::Write;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(
        command.args([
            switch("wan", "Join the servers of another datacenter"),
            Arg::new("addresses")
                .value_name("ADDRESS")
                .help("Gossip address of a member: a host name or an IP address, with an optional port")
                .action(ArgAction::Append),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let addresses: Vec<&String> = matches.get_many("addresses").into_iter().flatten().collect();
    if addresses.is_empty() {
        return Err(CommandError::usage("At least one address to join must be specified."));
    }
    let wan = matches.get_one::<bool>("wan") == Some(&true);
    let query: &client::Query = if wan { &[("wan", "1".to_owned())] } else { &[] };

    let client = environment.client(matches)?;
    let mut joined = 0;
    let mut output = Output::default();
    for address in &addresses {
        let path = format!("/v1/agent/join/{}", client::escape(address));
        match client.send_ok(Request::put(&path).queries(query.to_vec())) {
            Ok(_) => joined += 1,
            Err(error) => {
                let _ = writeln!(output.stderr, "Error joining address '{address}': {error}");
            }
        }
    }

    if joined == 0 {
        output.stderr.push_str("Failed to join any nodes.\n");
        output.code = 1;
    } else {
        output.stdout = format!("Successfully joined cluster by contacting {joined} nodes.\n").into_bytes();
    }
    Ok(output)
}
