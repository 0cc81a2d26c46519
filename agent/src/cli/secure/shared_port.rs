//! The servers' port for applications without an agent: its flags, and the file with its settings.

use super::address::Address;
use super::files::{self, PUBLIC};
use super::folder::Cluster;
use crate::cli::args::{flag_values, texts};
use crate::cli::verb::CommandError;
use clap::{Arg, ArgMatches};
use lictor_catalog::model::Secret;
use lictor_config::MonitorConfig;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::Ipv4Addr;
use std::path::Path;

/// The file with the port's settings. It is separate, so that installing it keeps a server's other settings.
pub(super) const FILE: &str = "shared-port.json";
const NAME: &str = "shared-name";
const NETWORK: &str = "shared-network";
const PORT: u16 = 8511;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SharedPort {
    /// The names and addresses of the load balancer. Every server's certificate lists them.
    pub(super) names: Vec<Address>,
    /// The networks that the servers may connect to for checks: the value of `monitor.allow`.
    networks: Vec<String>,
}

pub(super) fn flags() -> [Arg; 2] {
    [
        texts(
            NAME,
            "ADDRESS",
            "Open the shared port, which applications reach by this name or IP address; may be repeated",
        ),
        texts(
            NETWORK,
            "NETWORK",
            "Where the servers may run their checks, such as 10.8.0.0/16:8000-8999; may be repeated",
        ),
    ]
}

impl SharedPort {
    /// Applies the flags to the stored settings. Each flag replaces a whole list. Returns whether any flag was given.
    pub(super) fn update(cluster: &mut Cluster, matches: &ArgMatches) -> Result<bool, CommandError> {
        let names: Option<Vec<_>> = flag_values(matches, NAME).iter().map(|name| Address::parse(name)).collect();
        let names = names.ok_or_else(|| {
            CommandError::Usage(format!("-{NAME} must be a DNS name or an IP address, without a port"))
        })?;

        let networks = flag_values(matches, NETWORK);
        let is_valid = |network: &&String| MonitorConfig::new(&[network], Secret::default()).is_enabled();
        if let Some(invalid) = networks.iter().find(|network| !is_valid(network)) {
            return Err(CommandError::Usage(format!(
                "-{NETWORK}={invalid} is not a network with optional ports, such as 10.8.0.0/16 or 10.8.0.0/16:8000-8999"
            )));
        }
        if cluster.secret.is_some() && !networks.is_empty() {
            return Err(CommandError::Usage(format!(
                "-{NETWORK} does not apply on Kubernetes: set sharedPort.networks of the chart"
            )));
        }

        let stored = &mut cluster.shared_port;
        let is_given = !names.is_empty() || !networks.is_empty();
        if !names.is_empty() {
            stored.get_or_insert_default().names = names;
        }
        if !networks.is_empty() {
            let missing = || CommandError::Usage(format!("-{NETWORK} needs -{NAME}, the name of the load balancer"));
            stored.as_mut().ok_or_else(missing)?.networks = networks;
        }
        Ok(is_given)
    }

    /// Writes the settings of one server into its directory.
    pub(super) fn write(&self, dir: &Path, server: &Address) -> Result<(), CommandError> {
        let bind = if let Address::Ip(ip) = server { *ip } else { Ipv4Addr::UNSPECIFIED.into() };
        let settings = json!({
            "ports": {"shared_https": PORT}, "addresses": {"shared_https": bind}, "monitor": {"allow": self.networks},
        });
        files::write(dir, FILE, PUBLIC, &files::json(&settings))
    }

    pub(super) fn steps(&self) -> String {
        let urls = Vec::from_iter(self.names.iter().map(|name| format!("https://{}", name.with_port(PORT))));
        let mut steps = format!(
            "==> Balance {} over port {PORT} of the servers: applications register there\n",
            urls.join(" and ")
        );
        if self.networks.is_empty() {
            steps += &format!("==> Without -{NETWORK}, they can have only TTL checks\n");
        } else {
            steps += &format!("==> The servers run their checks only in {}\n", self.networks.join(" and "));
        }
        steps
    }
}
