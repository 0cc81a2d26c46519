//! `secure add-datacenter`: the files of a secondary datacenter, modelled on those of the primary.

use super::add_server::{template, wan_addresses};
use super::address::Address;
use super::connection::{self, Connector};
use super::files::{self, CONFIG, PRIVATE};
use super::folder::{self, Folder};
use super::init::{machine_settings, merge};
use super::peers::bootstrap_settings;
use super::primary::{self, Access};
use super::{addresses, install_dir, server_steps};
use crate::cli::args::{flag_value, required, text, texts};
use crate::cli::client::{self, Client};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args([
        text("datacenter", "NAME", "Name of the new datacenter"),
        texts("server", "ADDRESS", "IP address or DNS name of one of its servers; once for each"),
        texts("wan-address", "IP", "Address at which other datacenters reach a server; none, or one for each -server"),
        folder::flag(),
        text("installed", "PATH", "Where each server will have its files; by default as the primary's servers"),
    ]))
    .after_help(
        "The primary, at first the datacenter of secure init, must be running: the command creates a replication token there, \
         and reads its gossip key and WAN addresses. The folder's servers, CA and management token are the defaults of the HTTP API options.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let name = name(matches)?;
    let servers = addresses(matches)?;
    if servers.is_empty() || servers.iter().collect::<BTreeSet<_>>().len() < servers.len() {
        return Err(CommandError::usage("Give the address of each server once: -server=IP"));
    }
    let wan = wan_addresses(matches, servers.len())?;

    let connector = Connector { matches, environment };
    let primary = connector.primary()?;
    let primary_name = primary.cluster.datacenter.to_lowercase();
    if name == primary_name {
        return Err(CommandError::Refused(format!("{name} is the primary datacenter: choose another name")));
    }

    let all = Folder::all(matches)?;
    let connect = || {
        let client = connector.connect(&primary)?;
        connection::datacenter(&client, Some(&primary_name)).map(|_| client)
    };
    if let Some(existing) = all.iter().find(|known| known.is_of(&name)) {
        return already_added(existing, &servers, connect);
    }
    // Behind NAT, two datacenters may use the same private addresses.
    if wan.is_empty() {
        for other in &all {
            if let Some(taken) = other.servers().into_values().find(|address| servers.contains(address)) {
                let other = &other.cluster.datacenter;
                return Err(CommandError::Refused(format!(
                    "{taken} is a server of {other}: give the addresses of new machines"
                )));
            }
        }
    }

    let model = primary.model_server()?;
    let mut config = template(&model)?;
    let installed = flag_value(matches, "installed").map(PathBuf::from).or_else(|| install_dir(&config, &model));
    let folder = primary.new_secondary(name, servers);
    let certificates =
        (1..).zip(&folder.cluster.servers).map(|(number, ip)| folder.issue(number, ip, folder.server_days()));
    let certificates = certificates.collect::<Result<Vec<_>, _>>()?;

    let access = connect().and_then(|client| primary::grant_access(&client, &primary_name, &folder.cluster.datacenter));
    let access = access.map_err(|failure| {
        CommandError::Refused(format!(
            "{failure}\nNo file was written. Run this again when {primary_name} is running and accepts the management token."
        ))
    })?;
    secondary_settings(&mut config, &folder, &primary_name, &access);

    let mut report = String::new();
    for (index, (address, certificate)) in folder.cluster.servers.iter().zip(&certificates).enumerate() {
        let dir = folder.server_dir(index + 1);
        let installed = installed.as_ref().unwrap_or(&dir);
        machine_settings(&mut config, address, installed);
        config["retry_join"] = json!(folder.cluster.others(address));
        if let Some(address) = wan.get(index) {
            config["advertise_addr_wan"] = json!(address);
        }
        folder.install(index + 1, certificate)?;
        files::write(&dir, CONFIG, PRIVATE, &files::json(&config))?;
        report += &server_steps(address, &dir, installed);
    }
    // The folder is saved last, so that the next attempt replaces the files of an interrupted one.
    folder.save()?;
    report += &folder.lifetime_note(folder.server_days());
    report += "==> Between the servers of all datacenters, open ports 8300 (TCP) and 8302 (TCP and UDP)\n";
    let invite = folder.command(&format!("join-token -datacenter={} -node=NAME", folder.cluster.datacenter));
    report += &format!("==> Invite its client agents with: {invite}\n");
    Ok(Output::text(report))
}

/// The validated `-datacenter`, in lower case as agents read it. The name becomes part of file names.
fn name(matches: &ArgMatches) -> Result<String, CommandError> {
    let name = required(matches, "datacenter")?.to_lowercase();
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
        return Err(CommandError::usage("-datacenter can only contain letters, digits, - and _"));
    }
    Ok(name)
}

/// Handles a datacenter that the folder already has. Recreates its replication token if the primary has lost it.
fn already_added(
    folder: &Folder,
    servers: &[Address],
    connect: impl Fn() -> Result<Client, CommandError>,
) -> Result<Output, CommandError> {
    let name = &folder.cluster.datacenter;
    let known = folder.servers();
    if let Some(new) = servers.iter().find(|server| !known.values().any(|known| known == *server)) {
        let add = folder.add_command(new);
        return Err(CommandError::Refused(format!("{name} exists already, without {new}: run {add}")));
    }
    let dirs =
        known.iter().map(|(number, ip)| format!("==> Files of {ip}: {}\n", folder.server_dir(*number).display()));
    let secret = folder.setting("/acl/tokens/replication");
    let secret = secret.ok_or_else(|| CommandError::Refused(format!("its {CONFIG} has no acl.tokens.replication")));
    let (change, stderr) = match secret.and_then(|secret| primary::restore_access(&connect()?, name, &secret)) {
        Ok(true) => ("its replication token was refused, and is valid again with the same secret", String::new()),
        Ok(false) => ("nothing was changed", String::new()),
        Err(failure) => {
            ("nothing was changed", format!("Warning: the replication token of {name} was not checked: {failure}\n"))
        }
    };
    Ok(Output { stderr, ..Output::text(format!("==> {name} exists already; {change}\n{}", dirs.collect::<String>())) })
}

/// Turns the settings of the primary's servers into those of a secondary's.
fn secondary_settings(config: &mut Value, folder: &Folder, primary: &str, access: &Access) {
    let settings = json!({
        "datacenter": folder.cluster.datacenter, "primary_datacenter": primary,
        "retry_join_wan": access.join, "encrypt": access.gossip_key,
        // The servers' agent and DNS tokens are copied from the primary.
        "acl": {"create_tokens": false, "tokens": {"replication": access.replication_token}},
        "auto_config": {"authorization": {"static": {"bound_audiences": [folder.audience()]}}},
    });
    merge(config, settings);
    bootstrap_settings(config, folder.cluster.servers.len());
}
