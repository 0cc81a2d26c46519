//! Connects to a running datacenter with the addresses, the CA and the management token of the folder.

use super::HTTPS_PORT;
use super::files;
use super::folder::{Folder, MANAGEMENT_TOKEN};
use crate::cli::client::{Client, Options};
use crate::cli::verb::{Failure, World};
use clap::ArgMatches;
use std::net::{IpAddr, SocketAddr};

/// A client of the first server in the folder that responds, unless flags or the environment name an agent.
pub(super) fn connect(matches: &ArgMatches, world: &World, folder: &Folder) -> Result<Client, Failure> {
    // `-datacenter` selects files here, and is no parameter of the requests.
    let given =
        |flag: &str| matches.try_get_one::<String>(flag).ok().flatten().filter(|_| flag != "datacenter").cloned();
    let mut failure = Failure::Refused(format!("{} names no server", folder.path.display()));
    for server in folder.servers().into_values() {
        let env =
            |name: &str| (world.env)(name).filter(|value| !value.is_empty()).or_else(|| default(folder, server, name));
        let client = Client::new(Options::resolve(&given, false, &env)?)?;
        match client.get::<String>("/v1/status/leader", &[]) {
            Ok(_) => return Ok(client),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// The datacenter of the client's agent, which must be the `expected` one, if any.
pub(super) fn datacenter(client: &Client, expected: Option<&str>) -> Result<String, Failure> {
    let own = client.get::<Vec<String>>("/v1/catalog/datacenters", &[])?.into_iter().next().unwrap_or_default();
    match expected {
        Some(expected) if !expected.eq_ignore_ascii_case(&own) => Err(Failure::Refused(format!(
            "the agent is in datacenter {own}, not in {expected}: name a server of {expected} with -http-addr"
        ))),
        _ => Ok(own),
    }
}

/// The folder's value for a variable of the environment.
fn default(folder: &Folder, server: IpAddr, variable: &str) -> Option<String> {
    match variable {
        "CONSUL_HTTP_ADDR" => Some(format!("https://{}", SocketAddr::new(server, HTTPS_PORT))),
        "CONSUL_HTTP_TOKEN" => Some(files::read(&folder.operator().join(MANAGEMENT_TOKEN)).ok()?.trim().to_owned()),
        "CONSUL_CACERT" => folder.ca_files().first().filter(|ca| ca.exists()).map(|ca| ca.display().to_string()),
        _ => None,
    }
}
