//! `migrate`: reports what will move from Consul, connects both clusters during the move, and compares them.

mod bridge;
mod check;
mod saved;
mod verify;

use super::Verb;
use super::client::{Client, ClientError};
use super::verb::{CommandError, Environment};
use clap::{Arg, ArgMatches};

const KEEP_PRIMARY: &str = "Keep the servers of Consul's primary running until all its secondary datacenters have moved, \
                            because those resolve tokens there";

pub(super) const VERBS: &[Verb] = &[
    Verb::Group("bridge", "Connects this cluster with Consul while machines move", bridge::VERBS),
    Verb::Leaf("check", "Reports what will move from Consul, and what will not", check::arguments, check::run),
    Verb::Leaf("verify", "Compares this cluster with Consul after the move", verify::arguments, verify::run),
];

fn from_flag() -> Arg {
    Arg::new("from").long("from").value_name("ADDRESS").help("The HTTP address of a Consul agent; https:// for TLS")
}

/// For `map_err` of a request to Consul: gives advice about `-from`, where the usual error names `-http-addr`.
fn reading(what: &str) -> impl FnOnce(ClientError) -> CommandError {
    move |error| {
        let problem = match error {
            ClientError::Unreachable { address, cause } | ClientError::Broken { address, cause } => {
                format!("no answer from {address} ({cause}); check the address and scheme of -from, and -client-cert")
            }
            ClientError::NoTls { address } => format!("{address} speaks no TLS; check the port and scheme of -from"),
            other => return CommandError::context(format!("Error reading {what} of Consul"))(other),
        };
        CommandError::Refused(format!("Error reading {what} of Consul: {problem}"))
    }
}

/// A client for Consul, with the token and the certificates of the other flags.
fn consul(matches: &ArgMatches, environment: &Environment) -> Result<Option<Client>, CommandError> {
    let Some(address) = matches.get_one::<String>("from") else { return Ok(None) };
    let mut options = environment.client_options(matches)?;
    options.set_address(address, false)?;
    Ok(Some(Client::new(options)?))
}
