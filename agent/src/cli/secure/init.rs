//! `secure init`: the files of a new cluster.

use super::address::Address;
use super::ca::CA_DAYS;
use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE, PUBLIC};
use super::folder::{Cluster, Folder, INVITATION_KEY, MANAGEMENT_TOKEN};
use super::operator::{self, PROMETHEUS, VARIABLES};
use super::peers::bootstrap_settings;
use super::shared_port::{self, SharedPort};
use super::{HTTPS_PORT, addresses, no_randomness, quoted, random, random_uuid, secret, server_steps};
use crate::cli::args::{flag_value, required, text, texts};
use crate::cli::os::{PACKAGE_DATA_DIR, server_path};
use crate::cli::tls::{create, now, refused};
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgMatches, Command};
use lictor_api::acl::invitation::ISSUER;
use lictor_api::acl::jwt;
use lictor_api::ca::agents::{self, CaOptions};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

pub(crate) fn arguments(command: Command) -> Command {
    command
        .args([
            texts("server", "ADDRESS", "IP address or DNS name of a server; once for each"),
            text("secret", "NAME", "Also write a Kubernetes Secret for the Helm chart; -server is then each name by which programs reach the servers").conflicts_with("installed"),
            text("folder", "PATH", "Where the files go").default_value("secure"),
            text("installed", "PATH", "Where each server will have its files (/etc/lictor.d with the package); by default they are used where they are made"),
            text("datacenter", "NAME", "Datacenter").default_value("dc1"),
            text("domain", "NAME", "Domain of the cluster").default_value("consul"),
        ])
        .args(shared_port::flags())
        .after_help(
            "Generates a CA, certificates, a gossip key, tokens and each server's configuration. Copy each \
             server's directory to its machine, and keep the originals. Never overwrites a file.",
        )
}

pub(crate) fn run(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let servers = addresses(matches)?;
    if servers.is_empty() {
        return Err(CommandError::usage("Give the address of each server: -server=IP"));
    }
    let is_repeated = |server: &&Address| {
        matches!(server, Address::Name(_)) && servers.iter().filter(|other| other == server).count() > 1
    };
    if let Some(name) = servers.iter().find(is_repeated) {
        return Err(CommandError::Usage(format!("-server={name} is given twice")));
    }
    let path = files::absolute(&required(matches, "folder")?)?;
    let datacenter = required(matches, "datacenter")?;
    let domain = required(matches, "domain")?.trim_end_matches('.').to_owned();
    if domain.is_empty() {
        return Err(CommandError::usage("-domain must have a label, as in -domain=consul"));
    }
    let secret = flag_value(matches, "secret");
    if !secret.iter().flat_map(|name| name.chars()).all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.')) {
        return Err(CommandError::usage("-secret can only contain small letters, digits, - and ."));
    }
    let installed = secret.as_ref().map(|_| secret::MOUNT.to_owned()).or_else(|| flag_value(matches, "installed"));
    let installed = installed.map(PathBuf::from);
    let mut cluster = Cluster { secret, ..Cluster::new(datacenter, domain, servers, String::new()) };
    SharedPort::update(&mut cluster, matches)?;
    if path.exists() {
        return Err(CommandError::Refused(format!("{} already exists.", path.display())));
    }

    let new = CaOptions { name: format!("{} agents", cluster.domain), days: CA_DAYS, ..CaOptions::default() };
    let ca = agents::generate_ca(&new, now()).map_err(refused)?;
    let signer = jwt::Signer::new().ok_or_else(no_randomness)?;
    let management = random_uuid()?;
    let folder = Folder::new(path, Cluster { authority: ca.certificate, ..cluster });
    let mut config = cluster_settings(&folder.cluster, &management, &signer.public_pem())?;

    let operator = folder.operator();
    let [certificate, key] = folder.ca_files();
    files::make_dir(&operator)?;
    create(&certificate, PUBLIC, &folder.cluster.authority)?;
    create(&key, PRIVATE, &ca.key)?;
    create(&operator.join(INVITATION_KEY), PRIVATE, &signer.pem())?;
    create(&operator.join(MANAGEMENT_TOKEN), PRIVATE, &format!("{management}\n"))?;
    folder.save()?;
    let mut report = String::new();
    for (&number, address) in &folder.servers() {
        let dir = folder.server_dir(number);
        let installed = installed.as_ref().unwrap_or(&dir);
        machine_settings(&mut config, address, installed);
        config["retry_join"] = json!(folder.cluster.others(address));
        folder.certify(number, address, folder.server_days())?;
        files::write(&dir, CONFIG, PRIVATE, &files::json(&config))?;
        report += &server_steps(address, &dir, installed);
    }
    if let Some(name) = &folder.cluster.secret {
        for file in secret::TOKENS {
            create(&operator.join(file), PRIVATE, &format!("{}\n", random_uuid()?))?;
        }
        report = secret::write(&folder, name)?;
    } else {
        if installed.is_none() {
            report += "==> For a server on another machine, copy its directory there, and run: lictor secure install DIRECTORY\n";
        }
        report += &operator_steps(&folder)?;
        report.extend(folder.cluster.shared_port.iter().map(SharedPort::steps));
    }
    report += &format!("==> Keep {}: it lets new agents in, and holds the management token\n", operator.display());
    report += &format!(
        "==> The CA and the servers' certificates expire in {CA_DAYS} days\n{}",
        folder.lifetime_note(CA_DAYS)
    );
    Ok(Output::text(report))
}

/// Writes the operator's files, and returns the next steps.
fn operator_steps(folder: &Folder) -> Result<String, CommandError> {
    let url = format!("https://{}", folder.cluster.servers[0].with_port(HTTPS_PORT));
    operator::create(folder)?;
    Ok(format!(
        "==> Use the cluster from this shell: . {}\n\
         ==> Invite each other machine: lictor secure join-token -folder={} -node=NAME\n\
         ==> The web UI is at {url}/ui/\n\
         ==> A configuration for Prometheus is in {}\n",
        quoted(&folder.operator().join(VARIABLES)),
        quoted(&folder.path),
        quoted(&folder.operator().join(PROMETHEUS))
    ))
}

/// The settings that the first servers share, with new secrets.
fn cluster_settings(cluster: &Cluster, management: &str, invitation_key: &str) -> Result<Value, CommandError> {
    let mut config = json!({
        "server": true, "datacenter": cluster.datacenter, "domain": cluster.domain,
        "encrypt": STANDARD.encode(random::<32>()?),
        "audit": {"enabled": true},
        "backups": {"interval": "1h", "retain": 30},
        // Without TLS only this machine is served.
        "client_addr": "127.0.0.1", "ports": {"https": HTTPS_PORT},
        "tls": {"internal_rpc": {"verify_incoming": true, "verify_server_hostname": true}},
        "acl": {
            "enabled": true, "default_policy": "deny", "create_tokens": true,
            "tokens": {"initial_management": management, "agent": random_uuid()?, "dns": random_uuid()?},
        },
        "auto_config": {"authorization": {"enabled": true, "static": {
            "jwt_validation_pub_keys": [invitation_key], "bound_issuer": ISSUER, "bound_audiences": [ISSUER],
            "claim_mappings": {"sub": "node_name"}, "claim_assertions": ["value.node_name == \"${node}\""],
        }}},
    });
    // The Helm chart has its own settings.
    if cluster.secret.is_none() {
        config["ui_config"] = json!({"enabled": true});
        config["telemetry"] = json!({"prometheus_retention_time": "60s", "disable_hostname": true});
    }
    bootstrap_settings(&mut config, cluster.servers.len());
    Ok(config)
}

/// Sets the addresses and paths of one server.
pub(super) fn machine_settings(config: &mut Value, address: &Address, installed: &Path) {
    let bind = if let Address::Ip(ip) = address { *ip } else { Ipv4Addr::UNSPECIFIED.into() };
    let settings = json!({
        "data_dir": config["data_dir"].as_str().unwrap_or(PACKAGE_DATA_DIR),
        "bind_addr": bind, "addresses": {"https": bind},
    });
    merge(config, settings);
    merge(config, tls_settings(installed));
}

pub(super) fn tls_settings(installed: &Path) -> Value {
    let file = |name: &str| server_path(&installed.join(name));
    json!({"tls": {"defaults": {"ca_file": file(CA), "cert_file": file(CERTIFICATE), "key_file": file(KEY)}}})
}

pub(super) fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (key, value) in patch {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (target, patch) => *target = patch,
    }
}
