//! `secure renew`: new certificates for the servers, also of a new CA, or a new gossip key in their files.

use super::connection::Connector;
use super::files::{self, CONFIG, PRIVATE};
use super::folder::{self, Folder, MANAGEMENT_TOKEN};
use super::init::merge;
use super::outdated::{self, Change};
use super::shared_port::{self, SharedPort};
use super::{addresses, ca, operator, peers, secret};
use crate::cli::args::{flag_value, is_on, selector, text, texts};
use crate::cli::tls::{days, now, valid_days};
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgMatches, Command};
use lictor_api::ca::agents;
use lictor_config::flags::switch;
use lictor_gossip::Key;
use serde_json::{Map, Value, json};

const INSTALL: &str =
    "==> Copy each directory to its server, and run there: lictor secure install -certificates DIRECTORY\n";
const RELOAD: &str = "==> Then reload each server: systemctl reload lictor, or send it SIGHUP\n";
const RESTART_OR_RELOAD: &str = "==> Then restart or reload one server at a time, as that command says\n";

pub(crate) fn arguments(command: Command) -> Command {
    command
        .args([
            texts("server", "ADDRESS", "Only this server; may be repeated"),
            selector("datacenter", "NAME", "Only the servers of this datacenter"),
            days("730").default_value(None).help("Validity period in days [default: as long as the CA]"),
            text(
                "gossip-key",
                "KEY",
                "Instead of the certificates, replace the gossip key in the files of all servers",
            )
            .conflicts_with_all(["server", "days"]),
            switch("bootstrap", "With -gossip-key: also let the current servers form a new cluster, as for a rebuild")
                .requires("gossip-key"),
            switch("new-ca", "Sign them with a new CA, and trust both the old and the new one").conflicts_with_all([
                "server",
                "datacenter",
                "gossip-key",
            ]),
            switch("drop-old-ca", "Trust only the new CA, once every server has its files from -new-ca")
                .conflicts_with_all(["server", "datacenter", "gossip-key", "new-ca"]),
            outdated::flag(),
            folder::flag(),
        ])
        .args(
            shared_port::flags().map(|flag| flag.conflicts_with_all(["server", "gossip-key", "new-ca", "drop-old-ca"])),
        )
        .after_help(
            "Replaces the certificate, its key and the CA in the folder of each server, and keeps the former ones in \
         the folder operator. Client agents renew their own.",
        )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let selected = addresses(matches)?;
    let days = matches.contains_id("days").then(|| valid_days(matches)).transpose()?;
    let read_folders = || match flag_value(matches, "datacenter") {
        Some(name) => Folder::named(matches, &name).map(|folder| vec![folder]),
        None => Folder::all(matches),
    };

    let folders = read_folders()?;
    let change = match (is_on(matches, "new-ca"), is_on(matches, "drop-old-ca")) {
        (true, _) => Change::NewCa,
        (_, true) => Change::OldCaRemoval,
        _ => Change::Renewal,
    };
    let mut report = outdated::refuse(Connector { matches, environment }, &folders, change)?;
    if let Some(key) = matches.get_one::<String>("gossip-key") {
        return Ok(Output::text(report + &set_gossip_key(&folders, key, is_on(matches, "bootstrap"))?));
    }

    let ca_steps = match change {
        Change::NewCa => ca::add(&folders[0])?,
        Change::OldCaRemoval => ca::drop_old(&folders)?,
        _ => ca::replacement_note(&folders[0]),
    };

    // The folders are read again, since their CAs may have just changed.
    let mut folders = read_folders()?;
    let has_port_flags = SharedPort::update(&mut folders[0].cluster, matches)?;
    if has_port_flags {
        folders.truncate(1);
        folders[0].save()?;
    }

    let folder = &folders[0];
    let days = days.unwrap_or_else(|| folder.server_days());
    let mut servers = Vec::new();
    for datacenter in &folders {
        servers.extend(datacenter.servers().into_iter().map(|(number, address)| (datacenter, number, address)));
    }
    if let Some(unknown) = selected.iter().find(|address| !servers.iter().any(|(.., server)| server == *address)) {
        return Err(CommandError::Refused(format!(
            "{unknown} is not a server in {}: add it with {}",
            folder.path.display(),
            folder.add_command(unknown)
        )));
    }
    servers.retain(|(.., address)| selected.is_empty() || selected.contains(address));

    let mut steps = Vec::new();
    for (datacenter, number, address) in servers {
        datacenter.certify(number, &address, days)?;
        report += &format!("==> Renewed {address} for {days} days: {}\n", datacenter.server_dir(number).display());
        steps.push(match &datacenter.cluster.secret {
            Some(name) => secret::write(datacenter, name)?,
            None if has_port_flags => format!("{INSTALL}{RESTART_OR_RELOAD}"),
            None => format!("{INSTALL}{RELOAD}"),
        });
    }

    if folder.is_first() && folder.cluster.secret.is_none() {
        operator::create(folder)?;
    }
    // A server may have moved, and earlier releases have not updated the servers' files.
    for datacenter in &folders {
        report += &peers::update_all(datacenter)?;
    }
    report += &operator::update(folder)?;

    steps.dedup();
    if has_port_flags {
        steps.extend(folder.shared_port().map(SharedPort::steps));
    }
    let mut output = Output::text(report + &steps.concat() + &ca_steps + &folder.lifetime_note(days));
    if agents::days_left(&folder.cluster.authority, now()) + 1 < u64::from(days) {
        let replace = folder.command("renew -new-ca");
        output.stderr += &format!("Warning: the CA expires before these certificates: replace it with {replace}\n");
    }
    Ok(output)
}

/// Writes the gossip key into each server's configuration, including removed servers, which may serve as templates.
fn set_gossip_key(folders: &[Folder], key: &str, bootstraps: bool) -> Result<String, CommandError> {
    if !STANDARD.decode(key).is_ok_and(|bytes| Key::from(bytes).checked().is_ok()) {
        return Err(CommandError::usage("-gossip-key must have 16, 24 or 32 bytes in base64: lictor keygen makes one"));
    }
    let mut report = String::new();
    for folder in folders {
        for number in folder.all_servers().into_keys().filter(|number| folder.server_dir(*number).join(CONFIG).exists())
        {
            let dir = folder.server_dir(number);
            let mut config: Map<String, Value> = files::read_json(&dir.join(CONFIG))?;
            config.insert("encrypt".to_owned(), key.into());
            let config = if bootstraps { with_bootstrap(config.into(), folder, number)? } else { config.into() };
            files::write(&dir, CONFIG, PRIVATE, &files::json(&config))?;
            report += &format!("==> Set the gossip key in {}\n", dir.join(CONFIG).display());
        }
        if let Some(name) = &folder.cluster.secret {
            report += &secret::write(folder, name)?;
        }
    }
    let note = match folders[0].cluster.secret {
        Some(_) => "==> New pods start with this key. Then delete the client agents' pods that are not ready\n",
        None => "==> This is for servers that form a new cluster. For running agents, use lictor keyring\n",
    };
    Ok(report + note)
}

/// Adds the bootstrap and join settings and the initial management token, unless the server was removed.
fn with_bootstrap(mut config: Value, folder: &Folder, number: usize) -> Result<Value, CommandError> {
    let servers = folder.servers();
    if !servers.contains_key(&number) {
        return Ok(config);
    }
    peers::bootstrap_settings(&mut config, servers.len());
    peers::join_settings(&mut config, folder, number);
    if config["primary_datacenter"].as_str().is_none_or(|primary| folder.is_of(primary)) {
        let token = files::read(&folder.operator().join(MANAGEMENT_TOKEN))?;
        merge(&mut config, json!({"acl": {"tokens": {"initial_management": token.trim()}}}));
    }
    Ok(config)
}
