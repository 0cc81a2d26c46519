//! `secure`: creates and maintains a cluster with TLS, encrypted gossip and default deny.
//!
//! The commands share the folder that `init` creates, with the cluster's keys and each server's files. `folder` defines
//! its layout, and `files` writes it so that other users cannot read a secret.
//!
//! - Servers: `add_server`, `remove_server`, `add_datacenter` and `renew` change the folder, and `install` copies a
//!   server's files to where its agent reads them. `ca` replaces the CA. `peers`, `shared_port`, `operator` and
//!   `secret` generate particular files.
//! - Client agents: `join_token` issues an `invitation`, and `join` puts it into an agent's configuration.
//!   `invitations` lists the stored ones, and `revoke` withdraws the access of an invitation or a machine.
//! - The running cluster: `connection` reaches it with the folder's credentials, and `handshake` reads the servers'
//!   certificates. `outdated` detects an outdated copy of the folder, and `primary` gets what a secondary datacenter
//!   needs.

pub(super) mod add_datacenter;
pub(super) mod add_server;
mod address;
mod ca;
mod connection;
mod files;
mod folder;
mod handshake;
pub(super) mod init;
pub(super) mod install;
pub(super) mod invitation;
pub(super) mod invitations;
pub(super) mod join;
pub(super) mod join_token;
mod operator;
mod outdated;
mod peers;
mod primary;
pub(super) mod remove_server;
pub(super) mod renew;
pub(super) mod revoke;
mod secret;
mod shared_port;

use super::args::{flag_value, flag_values, shell_word, text};
use super::os::{self, PACKAGE_CONFIG_DIR};
use super::verb::CommandError;
use address::Address;
use clap::{Arg, ArgMatches};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use std::path::{Path, PathBuf};

const HTTPS_PORT: u16 = 8501;

/// The values of `-server`.
fn addresses(matches: &ArgMatches) -> Result<Vec<Address>, CommandError> {
    let addresses: Option<_> = flag_values(matches, "server").iter().map(|server| Address::parse(server)).collect();
    addresses.ok_or_else(|| CommandError::usage("-server must be an IP address or a DNS name, without a port"))
}

/// The command that starts an agent with this configuration.
fn start_command(config_dir: &Path) -> String {
    if config_dir == Path::new(PACKAGE_CONFIG_DIR) {
        return "systemctl enable --now lictor".to_owned();
    }
    // The data of an installed agent must be where its service will look for it.
    let data_dir = if config_dir == os::fs::installed_config_dir() { "" } else { " -data-dir=PATH" };
    format!("lictor agent -config-dir={}{data_dir}", quoted(config_dir))
}

/// How to install and start the server whose files are in `dir`.
fn server_steps(address: &Address, dir: &Path, installed: &Path) -> String {
    let start = format!("==> Start on {address}: {}\n", start_command(installed));
    if dir == installed {
        return start;
    }
    let install = install_command(dir, Some(installed), "");
    format!(
        "==> Copy {} to {} on {address}: upload it, and run: {install}\n{start}",
        dir.display(),
        installed.display()
    )
}

/// The directory given to `secure init -installed`, if any, from `config`, the server configuration in `model`.
fn install_dir(config: &Value, model: &Path) -> Option<PathBuf> {
    let dir = Path::new(config["tls"]["defaults"]["cert_file"].as_str()?).parent()?;
    (dir.file_name() != model.file_name()).then(|| dir.to_owned())
}

/// The command that installs an uploaded copy of `dir`. `flags` begins with a space.
fn install_command(dir: &Path, installed: Option<&Path>, flags: &str) -> String {
    let folder = installed.map(|installed| format!(" -folder={}", quoted(installed))).unwrap_or_default();
    format!("lictor secure install{flags}{folder} {}", dir.file_name().unwrap_or_default().display())
}

/// A path as one word of a POSIX shell.
fn quoted(path: &Path) -> String {
    shell_word(&path.display().to_string())
}

/// `-folder` of the commands that run on an agent's machine.
fn config_dir_flag() -> Arg {
    let help = "Directory for the agent's files [default: /etc/lictor.d if it exists, else /etc/lictor; on Windows, \
                %ProgramData%\\lictor\\config]";
    text("folder", "PATH", help)
}

fn config_dir(matches: &ArgMatches) -> Result<PathBuf, CommandError> {
    flag_value(matches, "folder").map_or_else(os::fs::new_config_dir, |path| files::absolute(&path))
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()
}

fn random<const N: usize>() -> Result<[u8; N], CommandError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_unspecified| no_randomness())?;
    Ok(bytes)
}

fn random_uuid() -> Result<String, CommandError> {
    Ok(uuid::Builder::from_random_bytes(random()?).into_uuid().to_string())
}

fn no_randomness() -> CommandError {
    CommandError::Refused("cannot generate random data".to_owned())
}
