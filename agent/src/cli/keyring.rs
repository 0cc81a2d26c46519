//! `keyring`: the keys of gossip, which can be changed while all agents run.

use super::args::{flag_value, is_on, text};
use super::client::{self, Client, ClientError};
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::wan::MISSING;
use lictor_client::Request;
use lictor_config::flags::switch;
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;

const PATH: &str = "/v1/operator/keyring";

/// The keys of the servers or of all members of a datacenter, with how many have them.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ring {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    keys: BTreeMap<String, usize>,
    primary_keys: BTreeMap<String, usize>,
    num_nodes: usize,
}

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.arg_required_else_help(true).args([
        switch("list", "List the installed keys, and how many members have them"),
        switch("list-primary", "List the primary keys, which members use to encrypt gossip"),
        text("install", "KEY", "Install an additional key on all members"),
        text("use", "KEY", "Make this installed key the primary key on all members"),
        text("remove", "KEY", "Remove a key from all members"),
        switch("local-only", "Omit the WAN keys from the list"),
        text("relay-factor", "NUMBER", "From 0 to 5; no effect, as members are contacted directly"),
    ]))
    .after_help("To change the key: -install a new one (see keygen), -use it, then -remove the old one.")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let lists = [("list", false), ("list-primary", true)].into_iter().filter(|(name, _)| is_on(matches, name));
    let lists: Vec<bool> = lists.map(|(_, primary)| primary).collect();
    let changes = [
        ("install", Method::POST, "==> Installing new gossip encryption key...\n"),
        ("use", Method::PUT, "==> Changing primary gossip encryption key...\n"),
        ("remove", Method::DELETE, "==> Removing gossip encryption key...\n"),
    ];
    let changes: Vec<_> = changes
        .into_iter()
        .filter_map(|(name, method, heading)| Some((flag_value(matches, name)?, method, heading)))
        .collect();
    if let Some(factor) = flag_value(matches, "relay-factor")
        && !factor.parse().is_ok_and(|factor: u8| factor <= 5)
    {
        let text = "Error parsing relay factor: Relay factor must be in range: [0, 5]";
        return Err(CommandError::Usage(text.to_owned()));
    }
    let (heading, result) = match (&lists[..], &changes[..]) {
        ([primary], []) => {
            let what = if *primary { "installed primary" } else { "installed" };
            let query = if is_on(matches, "local-only") { vec![("local-only", "true".to_owned())] } else { Vec::new() };
            let rings = get_from_all::<Vec<Ring>>(&environment.client(matches)?, PATH, &query);
            let heading = format!("==> Gathering {what} encryption keys...\n");
            (
                heading,
                rings.map(|(rings, warning)| (rings.iter().map(|ring| format_ring(ring, *primary)).collect(), warning)),
            )
        }
        ([], [(key, method, heading)]) => {
            let body = json!({ "Key": key });
            let changed = environment.client(matches)?.send_ok(Request::new(method.clone(), PATH).json(&body));
            ((*heading).to_owned(), changed.map(|_nothing| (String::new(), String::new())))
        }
        ([], []) => return Err(CommandError::Usage("Give -list, -list-primary, -install, -use or -remove".to_owned())),
        _ => return Err(CommandError::Usage("Only a single action is allowed".to_owned())),
    };
    Ok(match result {
        Ok((listing, stderr)) => Output { stderr, ..Output::text(heading + &listing) },
        Err(error) => Output { stdout: heading.into_bytes(), ..Output::stderr_line(format_args!("error: {error}"), 1) },
    })
}

/// A response about all datacenters, and a warning that names those which it lacks, or nothing.
pub(super) fn get_from_all<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    query: &client::Query,
) -> Result<(T, String), ClientError> {
    let response = client.send_ok(Request::get(path).queries(query.to_vec()))?;
    let missing = response.header(MISSING);
    let warning = missing
        .map(|names| format!("Warning: datacenters that did not respond are left out: {}\n", names.replace(',', ", ")));
    Ok((response.json()?, warning.unwrap_or_default()))
}

fn format_ring(ring: &Ring, primary: bool) -> String {
    let pool = if ring.wan { "WAN".to_owned() } else { format!("{} (LAN)", ring.datacenter) };
    let keys = if primary { &ring.primary_keys } else { &ring.keys };
    let lines: String = keys.iter().map(|(key, count)| format!("  {key} [{count}/{}]\n", ring.num_nodes)).collect();
    format!("\n{pool}:\n{lines}")
}
