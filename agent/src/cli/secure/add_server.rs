//! `secure add-server`: the files of one more server, modelled on those of an existing one.

use super::connection::Connector;
use super::files::{self, CONFIG, PRIVATE};
use super::folder::{self, Folder};
use super::init::machine_settings;
use super::outdated::{self, Change};
use super::{addresses, ca, install_dir, operator, peers, primary, server_steps};
use crate::cli::args::{flag_value, flag_values, text};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use serde_json::{Map, Value, json};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Settings that belong to one machine, or to the first servers.
const NOT_COPIED: [&str; 9] = [
    "bootstrap",
    "bootstrap_expect",
    "node_name",
    "node_id",
    "advertise_addr",
    "advertise_addr_wan",
    "advertise_addr_wan_ipv4",
    "advertise_addr_wan_ipv6",
    "serf_wan",
];

pub(crate) fn arguments(command: Command) -> Command {
    command
        .args([
            text("server", "ADDRESS", "IP address or DNS name of the new server"),
            text("wan-address", "IP", "Address at which other datacenters reach it, if that differs"),
            folder::datacenter_flag(),
            folder::flag(),
            text("installed", "PATH", "Where the server will have its files; by default as the other servers"),
            outdated::flag(),
        ])
        .after_help("Copies the settings of the first server's agent.json in the folder, with the gossip key of a running server if one responds.")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [address] = &addresses(matches)?[..] else {
        return Err(CommandError::usage("Give the address of the new server: -server=IP"));
    };
    let wan = wan_addresses(matches, 1)?;

    let connector = Connector { matches, environment };
    let mut folder = connector.selected()?;
    folder.refuse_kubernetes()?;
    let mut report = outdated::refuse(connector, std::slice::from_ref(&folder), Change::NewServer(address))?;

    let mut servers = folder.all_servers();
    // A server whose files are missing is added again under its number. A removed one keeps its files.
    let former = folder.servers().into_iter().find(|(_, server)| server == address).map(|(number, _)| number);
    let mut number = former.unwrap_or_else(|| servers.keys().last().map_or(1, |last| last + 1));
    while former.is_none() && folder.server_dir(number).exists() {
        number += 1;
    }

    let dir = folder.server_dir(number);
    let is_repeated = dir.join(CONFIG).exists();
    let model = if is_repeated { dir.clone() } else { folder.model_server()? };
    let mut config = template(&model)?;
    let installed = flag_value(matches, "installed").map(PathBuf::from).or_else(|| install_dir(&config, &model));
    let installed = installed.unwrap_or_else(|| dir.clone());

    if is_repeated {
        let path = dir.join(CONFIG);
        let saved: Value = files::read_json(&path)?;
        if wan.first().is_some_and(|address| saved["advertise_addr_wan"] != json!(address)) {
            return Err(CommandError::Refused(format!(
                "{address} is a server already, with another -wan-address: change advertise_addr_wan in {}",
                path.display()
            )));
        }
        report += &format!("==> {address} is a server already, and keeps its files in {}\n", dir.display());
    } else {
        let rings = connector.probe_any(&folder, &primary::keyring_request());
        // Prefers the running cluster's gossip key, since the one in the folder may have been rotated.
        if let Some(Ok(key)) = rings.map(|rings| primary::gossip_key(&rings)) {
            config["encrypt"] = key.into();
        }
        if let Some(token) = initial_token(&folder) {
            config["acl"]["tokens"]["initial_management"] = token.into();
        }

        peers::join_settings(&mut config, &folder, number);
        servers.insert(number, address.clone());
        folder.cluster.servers = servers.into_values().collect();
        machine_settings(&mut config, address, &installed);
        if let Some(address) = wan.first() {
            config["advertise_addr_wan"] = json!(address);
        }

        // Fails before the list of servers is changed if the CA's key is missing.
        folder.ca()?;
        // The list comes first and the configuration last, so that a repetition completes the same directory.
        folder.save()?;
        folder.certify(number, address, folder.server_days())?;
        files::write(&dir, CONFIG, PRIVATE, &files::json(&config))?;
        let path = dir.join(CONFIG);
        report +=
            &format!("==> If the servers' tokens have changed since secure init, update them in {}\n", path.display());
    }

    report += &folder.lifetime_note(folder.server_days());
    report += &ca::replacement_note(&folder);
    report += &peers::update_all(&folder)?;
    report += &operator::update(&folder)?;
    Ok(Output::text(report + &server_steps(address, &dir, &installed)))
}

/// The management token for a new server, if the cluster has not formed: as first leader, it would create the token.
fn initial_token(folder: &Folder) -> Option<String> {
    let token = folder.setting("/acl/tokens/initial_management")?;
    let current = files::read(&folder.operator().join(folder::MANAGEMENT_TOKEN)).ok()?;
    let is_small = folder.servers().len() < peers::FIRST_SERVERS;
    (is_small && current.trim() == token && folder.presented().is_empty()).then_some(token)
}

/// The values of `-wan-address`: none, or one for each server.
pub(super) fn wan_addresses(matches: &ArgMatches, servers: usize) -> Result<Vec<IpAddr>, CommandError> {
    let parse = |word: &String| word.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
    let addresses: Option<Vec<_>> = flag_values(matches, "wan-address").iter().map(parse).collect();
    addresses
        .filter(|addresses| addresses.is_empty() || addresses.len() == servers)
        .ok_or_else(|| CommandError::usage("-wan-address must be an IP address, given once for each -server"))
}

/// The settings that the new server shares with the one in `model`.
pub(super) fn template(model: &Path) -> Result<Value, CommandError> {
    let mut config: Map<String, Value> = files::read_json(&model.join(CONFIG))?;
    config.retain(|key, _| !NOT_COPIED.contains(&key.as_str()));
    let mut config = Value::Object(config);
    // The new server would bring back a management token that was replaced since.
    if let Some(Value::Object(tokens)) = config.pointer_mut("/acl/tokens") {
        tokens.remove("initial_management");
    }
    Ok(config)
}
