//! `secure add-server`: the files of one more server, modelled on those of an existing one.

use super::files::{self, CONFIG, PRIVATE};
use super::init::machine_settings;
use super::{addresses, connection, folder, operator, primary, server_steps};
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
        ])
        .after_help("Copies the settings of the first server's agent.json in the folder, with the gossip key of a running server if one responds.")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [address] = &addresses(matches)?[..] else {
        return Err(CommandError::Usage("Give the address of the new server: -server=IP".to_owned()));
    };
    let wan = wan_addresses(matches, 1)?;
    let mut folder = connection::selected(matches, environment)?;
    folder.refuse_kubernetes()?;
    let mut servers = folder.all_servers();
    // A server whose folder was deleted is added again under its number. A removed one keeps its files.
    let former = folder.servers().into_iter().find(|(_, server)| server == address).map(|(number, _)| number);
    if let Some(dir) = former.map(|number| folder.server_dir(number)).filter(|dir| dir.exists()) {
        return Err(CommandError::Refused(format!(
            "{address} is a server already: use the files in {}",
            dir.display()
        )));
    }
    let model = folder.model_server()?;
    let mut number = former.unwrap_or_else(|| servers.keys().last().map_or(1, |last| last + 1));
    while folder.server_dir(number).exists() {
        number += 1;
    }
    let dir = folder.server_dir(number);
    let mut config = template(&model)?;
    let rings = connection::probe_any(matches, environment, &folder, &primary::keyring_request());
    // A server of an earlier release cannot get the key from the others.
    if let Some(Ok(key)) = rings.map(|rings| primary::gossip_key(&rings)) {
        config["encrypt"] = key.into();
    }
    let installed = flag_value(matches, "installed").map(PathBuf::from).or_else(|| install_dir(&config, &model));
    let installed = installed.unwrap_or_else(|| dir.clone());
    servers.insert(number, address.clone());
    folder.cluster.servers = servers.into_values().collect();
    machine_settings(&mut config, &folder.cluster, address, &installed);
    if let Some(address) = wan.first() {
        config["advertise_addr_wan"] = json!(address);
    }

    folder.certify(number, address, folder.server_days())?;
    files::write(&dir, CONFIG, PRIVATE, &files::json(&config))?;
    folder.save()?;
    Ok(Output::text(format!(
        "==> If the servers' tokens have changed since secure init, update them in {}\n{}{}{}",
        dir.join(CONFIG).display(),
        folder::lifetime_note(folder.server_days()),
        operator::list_servers(&folder)?,
        server_steps(address, &dir, &installed)
    )))
}

/// The values of `-wan-address`: none, or one for each server.
pub(super) fn wan_addresses(matches: &ArgMatches, servers: usize) -> Result<Vec<IpAddr>, CommandError> {
    let parse = |word: &String| word.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
    let addresses: Option<Vec<_>> = flag_values(matches, "wan-address").iter().map(parse).collect();
    addresses.filter(|addresses| addresses.is_empty() || addresses.len() == servers).ok_or_else(|| {
        CommandError::Usage("-wan-address must be an IP address, given once for each -server".to_owned())
    })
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

/// The `-installed` of `secure init`, if it had one.
pub(super) fn install_dir(config: &Value, model: &Path) -> Option<PathBuf> {
    let dir = Path::new(config["tls"]["defaults"]["cert_file"].as_str()?).parent()?;
    (dir.file_name() != model.file_name()).then(|| dir.to_owned())
}
