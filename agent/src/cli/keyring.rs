//! `keyring`: manages the gossip keys, which can be changed while all agents run.

mod followers;

use self::followers::Lacking;
use super::args::{flag_value, is_on, text};
use super::client::{self, Client, ClientError};
use super::keygen;
use super::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::wan::MISSING;
use lictor_client::Request;
use lictor_client::bodies::operator::GossipKey;
use lictor_config::flags::switch;
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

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
        switch("rotate", "Replace all keys by one new key. If it fails or is interrupted, repeat it"),
        text("install", "KEY", "Install an additional key on all members"),
        text("use", "KEY", "Make this installed key the primary key on all members"),
        text("remove", "KEY", "Remove a key from all members"),
        switch("local-only", "Omit the WAN keys from the list"),
        text("relay-factor", "NUMBER", "From 0 to 5; no effect, as members are contacted directly"),
    ]))
    .after_help("To choose the new key yourself: -install it (see keygen), -use it, then -remove the old one.")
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
        return Err(CommandError::usage("Error parsing relay factor: Relay factor must be in range: [0, 5]"));
    }

    let (heading, result) = match (&lists[..], &changes[..], is_on(matches, "rotate")) {
        ([], [], true) => return rotate(&environment.client(matches)?),
        ([primary], [], false) => {
            let what = if *primary { "installed primary" } else { "installed" };
            let query = if is_on(matches, "local-only") { vec![("local-only", "true".to_owned())] } else { Vec::new() };
            let rings = get_from_all::<Vec<Ring>>(&environment.client(matches)?, PATH, &query);
            let heading = format!("==> Gathering {what} encryption keys...\n");
            (
                heading,
                rings.map(|(rings, warning)| (rings.iter().map(|ring| format_ring(ring, *primary)).collect(), warning)),
            )
        }
        ([], [(key, method, heading)], false) => {
            let changed = change(&environment.client(matches)?, method.clone(), key);
            ((*heading).to_owned(), changed.map(|()| (String::new(), String::new())))
        }
        ([], [], false) => {
            return Err(CommandError::usage("Give -list, -list-primary, -rotate, -install, -use or -remove"));
        }
        _ => return Err(CommandError::usage("Only a single action is allowed")),
    };

    Ok(match result {
        Ok((listing, stderr)) => Output { stderr, ..Output::text(heading + &listing) },
        Err(error) => Output { stdout: heading.into_bytes(), ..Output::stderr_line(format_args!("error: {error}"), 1) },
    })
}

fn change(client: &Client, method: Method, key: &str) -> Result<(), ClientError> {
    client.send_ok(Request::new(method, PATH).json(&GossipKey { key: key.to_owned() })).map(drop)
}

/// Replaces the gossip key with a new one. Each step reads the members' keys, so a failed rotation can be repeated.
fn rotate(client: &Client) -> Result<Output, CommandError> {
    const UNFINISHED: &str =
        "The rotation is not finished, so an old key may still work. Remove the cause, and repeat it";
    let key = keygen::generate()?;
    // Earlier attempts may have filled the keyring.
    remove_unused(client).map_err(CommandError::context(UNFINISHED))?;
    change(client, Method::POST, &key).map_err(CommandError::context(UNFINISHED))?;

    let unfinished = |cause: String| CommandError::Refused(format!("{UNFINISHED}: {cause}"));
    let Lacking { pending, absent } =
        followers::await_key(client, &key).map_err(|error| unfinished(error.to_string()))?;
    if !pending.is_empty() {
        return Err(unfinished(format!("agents without gossip lack the new key: {}", pending.join(", "))));
    }

    let replace = || {
        change(client, Method::PUT, &key)?;
        remove_unused(client)?;
        get_from_all::<Vec<Ring>>(client, PATH, &[])
    };
    let (rings, missing) = replace().map_err(CommandError::context(UNFINISHED))?;
    if !missing.is_empty() || rings.iter().flat_map(|ring| ring.keys.keys()).any(|installed| *installed != key) {
        let cause = "a datacenter has stopped responding, or the keys were changed at the same time";
        return Err(unfinished(cause.to_owned()));
    }

    let mut report = "==> All live members have one new gossip key, and no other\n".to_owned();
    if !absent.is_empty() {
        report += &format!("==> These agents without gossip lack it: {}\n", absent.join(", "));
        report += "==> On each, set encrypt to the new key, and remove serf/ from the data directory\n";
    }
    Ok(Output::text(report))
}

/// Removes the keys with which no member encrypts.
fn remove_unused(client: &Client) -> Result<(), ClientError> {
    let rings: Vec<Ring> = client.get(PATH, &[])?;
    let installed = BTreeSet::from_iter(rings.iter().flat_map(|ring| ring.keys.keys()));
    let used = BTreeSet::from_iter(rings.iter().flat_map(|ring| ring.primary_keys.keys()));
    installed.difference(&used).try_for_each(|key| change(client, Method::DELETE, key))
}

/// Reads a route that covers all datacenters. Also returns a warning about those that did not respond, if any.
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
