//! The folder of `secure init`: `operator` with the cluster's keys, and `server1`, `server2`, … with each server's files.

use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE, PUBLIC};
use crate::cli::args::{required, text};
use crate::cli::tls::{authority_files, now, refused};
use crate::cli::verb::Failure;
use clap::{Arg, ArgMatches};
use lictor_api::ca::agents::{self, NewCertificate, Pair};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

const OPERATOR: &str = "operator";
const CLUSTER: &str = "cluster.json";
pub(super) const INVITATION_KEY: &str = "introductions-key.pem";
pub(super) const MANAGEMENT_TOKEN: &str = "management-token";
/// Default lifetime of a server's certificate.
pub(super) const SERVER_DAYS: u32 = 730;

/// What a new agent has to know of the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) datacenter: String,
    pub(super) domain: String,
    /// In the order of their directories.
    pub(super) servers: Vec<IpAddr>,
    /// The trusted CA certificates in PEM.
    pub(super) authority: String,
}

pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) cluster: Cluster,
}

pub(super) fn flag() -> Arg {
    text("folder", "PATH", "Where the files of secure init are").default_value("secure")
}

impl Folder {
    pub(super) fn open(matches: &ArgMatches) -> Result<Self, Failure> {
        let path = files::absolute(&required(matches, "folder")?)?;
        let mut folder = Self { cluster: files::read_json(&path.join(OPERATOR).join(CLUSTER))?, path };
        // The operator replaces the CA in its own file.
        let [ca, _] = folder.ca_files();
        if ca.exists() {
            folder.cluster.authority = files::read(&ca)?;
        }
        Ok(folder)
    }

    pub(super) fn save(&self) -> Result<(), Failure> {
        files::write(&self.operator(), CLUSTER, PRIVATE, &files::json(&self.cluster))
    }

    pub(super) fn operator(&self) -> PathBuf {
        self.path.join(OPERATOR)
    }

    /// The CA's certificates and its key.
    pub(super) fn ca_files(&self) -> [PathBuf; 2] {
        authority_files(&self.cluster.domain).map(|name| self.operator().join(name))
    }

    pub(super) fn server_dir(&self, number: usize) -> PathBuf {
        self.path.join(format!("server{number}"))
    }

    /// The addresses of the servers by number. A server's own configuration takes precedence: it may have been moved or
    /// added by hand.
    pub(super) fn servers(&self) -> BTreeMap<usize, IpAddr> {
        let configured = std::fs::read_dir(&self.path).into_iter().flatten().flatten().filter_map(|entry| {
            let number: u16 = entry.file_name().to_str()?.strip_prefix("server")?.parse().ok()?;
            let config: Value = files::read_json(&entry.path().join(CONFIG)).ok()?;
            let address = |key: &str| config[key].as_str()?.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
            Some((number.into(), address("advertise_addr").or_else(|| address("bind_addr"))?))
        });
        let configured: BTreeMap<usize, IpAddr> = configured.collect();
        let listed = (1..).zip(self.cluster.servers.iter().copied());
        listed
            .filter(|(_, address)| !configured.values().any(|known| known == address))
            .chain(configured.clone())
            .collect()
    }

    /// Writes the CA, a new certificate and its key for a server. The names of its former certificate are kept.
    pub(super) fn certify(&self, number: usize, address: IpAddr, days: u32) -> Result<(), Failure> {
        let Cluster { datacenter, domain, authority, .. } = &self.cluster;
        let ([_, ca_key], dir) = (self.ca_files(), self.server_dir(number));
        let ca = Pair { certificate: authority.clone(), key: files::read(&ca_key)? };
        let mut request = NewCertificate {
            names: vec![format!("server.{datacenter}.{domain}"), "localhost".to_owned()],
            addresses: vec![address, [127, 0, 0, 1].into()],
            days,
            for_agents: true,
        };
        request.add_names_of(&std::fs::read(dir.join(CERTIFICATE)).unwrap_or_default());
        let Pair { certificate, key } = agents::certify(&request, &ca, now()).map_err(refused)?;
        files::make_dir(&dir)?;
        // The operator may have installed these by hand.
        for name in [CA, KEY, CERTIFICATE].into_iter().filter(|name| dir.join(name).exists()) {
            let mut backups = (1..=u32::MAX).map(|count| format!("old{count}-server{number}-{name}"));
            let backup = backups.find(|backup| !self.operator().join(backup).exists()).unwrap_or_default();
            files::write(&self.operator(), &backup, PRIVATE, &files::read(&dir.join(name))?)?;
        }
        files::write(&dir, CA, PUBLIC, authority)?;
        files::write(&dir, KEY, PRIVATE, &key)?;
        files::write(&dir, CERTIFICATE, PUBLIC, &certificate)
    }
}
