//! The folder of `secure init`: `operator` with the cluster's keys, and `server1`, `server2`, … with each server's files.
//!
//! The names of a secondary datacenter's files begin with its own: `dc2-server1`, `operator/dc2-cluster.json`.

use super::address::Address;
use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE, PUBLIC};
use super::shared_port::SharedPort;
use super::{certificates, handshake, quoted};
use crate::cli::args::{required, selector, text};
use crate::cli::tls::{authority_files, now, refused};
use crate::cli::verb::CommandError;
use clap::{Arg, ArgMatches};
use lictor_api::acl::invitation::ISSUER;
use lictor_api::ca::agents::{self, CertificateOptions, PemPair};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const DEFAULT_PATH: &str = "secure";
const OPERATOR: &str = "operator";
pub(super) const CLUSTER: &str = "cluster.json";
pub(super) const INVITATION_KEY: &str = "introductions-key.pem";
pub(super) const MANAGEMENT_TOKEN: &str = "management-token";
/// The file with each CA's certificate as signed by its predecessor, the newest first.
pub(super) const CROSS_SIGNED: &str = "cross-signed.pem";
/// The lower bound of the default lifetime of a server's certificate, in days.
const SERVER_DAYS_MIN: u32 = 730;
/// The longest certificate lifetime that Apple's verifier accepts, in days.
const APPLE_DAYS_MAX: u32 = 825;

/// What a new agent has to know of the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) datacenter: String,
    pub(super) domain: String,
    /// The servers' addresses, in the order of their directories `server1`, `server2`, …
    pub(super) servers: Vec<Address>,
    /// The numbers of removed servers. They stay in `servers`, so that the other servers keep their numbers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) removed: BTreeSet<usize>,
    /// The trusted CA certificates in PEM.
    pub(super) authority: String,
    /// The name of a Kubernetes Secret. All servers then share one directory, and a certificate for all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shared_port: Option<SharedPort>,
}

impl Cluster {
    pub(super) const fn new(datacenter: String, domain: String, servers: Vec<Address>, authority: String) -> Self {
        Self { datacenter, domain, servers, removed: BTreeSet::new(), authority, secret: None, shared_port: None }
    }

    /// All servers except the one at `address`.
    pub(super) fn others(&self, address: &Address) -> Vec<&Address> {
        self.servers.iter().filter(|server| *server != address).collect()
    }
}

/// The files of one datacenter.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) cluster: Cluster,
    /// The prefix of the datacenter's file names; empty for the datacenter of `secure init`.
    prefix: String,
    presented: OnceLock<Vec<(Address, CertificateDer<'static>)>>,
}

pub(super) fn flag() -> Arg {
    text("folder", "PATH", "Directory created by secure init").default_value(DEFAULT_PATH)
}

pub(super) fn datacenter_flag() -> Arg {
    selector("datacenter", "NAME", "A datacenter of secure add-datacenter; by default the primary")
}

impl Folder {
    /// The folder of a new primary datacenter.
    pub(super) const fn new(path: PathBuf, cluster: Cluster) -> Self {
        Self { path, cluster, prefix: String::new(), presented: OnceLock::new() }
    }

    pub(super) fn new_secondary(&self, datacenter: String, servers: Vec<Address>) -> Self {
        let domain = self.cluster.domain.clone();
        let authority = self.cluster.authority.clone();
        let prefix = format!("{datacenter}-");
        Self { prefix, ..Self::new(self.path.clone(), Cluster::new(datacenter, domain, servers, authority)) }
    }

    /// All datacenters: that of `secure init`, then the others by name.
    pub(super) fn all(matches: &ArgMatches) -> Result<Vec<Self>, CommandError> {
        let first = Self::read(files::absolute(&required(matches, "folder")?)?, String::new())?;
        let added = first.added()?;
        Ok(std::iter::once(first).chain(added).collect())
    }

    pub(super) fn named(matches: &ArgMatches, name: &str) -> Result<Self, CommandError> {
        let path = files::absolute(&required(matches, "folder")?)?;
        Self::all(matches)?.into_iter().find(|folder| folder.is_of(name)).ok_or_else(|| {
            CommandError::Refused(format!(
                "{} has no datacenter {name}: add it with lictor secure add-datacenter",
                path.display()
            ))
        })
    }

    pub(super) fn refuse_kubernetes(&self) -> Result<(), CommandError> {
        match self.cluster.secret {
            Some(_) => {
                Err(CommandError::refused("these servers run on Kubernetes: change server.replicas of the chart"))
            }
            None => Ok(()),
        }
    }

    /// Whether this is the datacenter that `secure init` created.
    pub(super) const fn is_first(&self) -> bool {
        self.prefix.is_empty()
    }

    pub(super) fn is_of(&self, datacenter: &str) -> bool {
        self.cluster.datacenter.eq_ignore_ascii_case(datacenter)
    }

    /// A setting in the configuration of the datacenter's servers, by JSON pointer.
    pub(super) fn setting(&self, pointer: &str) -> Option<String> {
        let config: Value = files::read_json(&self.model_server().ok()?.join(CONFIG)).ok()?;
        Some(config.pointer(pointer)?.as_str()?.to_owned())
    }

    fn added(&self) -> Result<Vec<Self>, CommandError> {
        let entries = std::fs::read_dir(self.operator()).map_err(files::cannot("read", &self.operator()))?;
        let prefixes =
            entries.flatten().filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(CLUSTER)?.to_owned()));
        // Names that begin with a dot are temporary files.
        let prefixes: BTreeSet<_> = prefixes.filter(|name| name.ends_with('-') && !name.starts_with('.')).collect();
        prefixes.into_iter().map(|prefix| Self::read(self.path.clone(), prefix)).collect()
    }

    fn read(path: PathBuf, prefix: String) -> Result<Self, CommandError> {
        let cluster = files::read_json(&path.join(OPERATOR).join(format!("{prefix}{CLUSTER}")))?;
        let mut folder = Self { prefix, ..Self::new(path, cluster) };
        // The CA file overrides the copy in the cluster's file, since an operator may have replaced the CA there.
        let [ca, _] = folder.ca_files();
        if ca.exists() {
            folder.cluster.authority = files::read(&ca)?;
        }
        Ok(folder)
    }

    pub(super) fn save(&self) -> Result<(), CommandError> {
        files::write(&self.operator(), &format!("{}{CLUSTER}", self.prefix), PRIVATE, &files::json(&self.cluster))
    }

    /// The JWT audience of this datacenter's invitations. All datacenters trust one signing key, so the audience keeps
    /// an invitation from being used in another.
    pub(super) fn audience(&self) -> String {
        format!("{}{ISSUER}", self.prefix)
    }

    /// A command of `lictor secure` for this folder, to be printed.
    pub(super) fn command(&self, words: &str) -> String {
        if files::absolute(DEFAULT_PATH).is_ok_and(|default| default == self.path) {
            return format!("lictor secure {words}");
        }
        format!("lictor secure {words} -folder={}", quoted(&self.path))
    }

    /// The command that adds a server to this datacenter.
    pub(super) fn add_command(&self, server: impl Display) -> String {
        let datacenter =
            if self.is_first() { String::new() } else { format!(" -datacenter={}", self.cluster.datacenter) };
        self.command(&format!("add-server{datacenter} -server={server}"))
    }

    /// The DNS name that only the certificates of this datacenter's servers have: `server.DATACENTER.DOMAIN`.
    pub(super) fn server_name(&self) -> String {
        format!("server.{}.{}", self.cluster.datacenter, self.cluster.domain.trim_end_matches('.'))
    }

    pub(super) fn operator(&self) -> PathBuf {
        self.path.join(OPERATOR)
    }

    /// The paths of the CA's certificate file and key file.
    pub(super) fn ca_files(&self) -> [PathBuf; 2] {
        authority_files(&self.cluster.domain).map(|name| self.operator().join(name))
    }

    pub(super) fn ca(&self) -> Result<PemPair, CommandError> {
        let [_, key] = self.ca_files();
        Ok(PemPair { certificate: self.cluster.authority.clone(), key: files::read(&key)? })
    }

    /// Whether the folder still trusts an old CA in addition to the new one.
    pub(super) fn is_replacing_ca(&self) -> bool {
        certificates(&self.cluster.authority).len() > 1
    }

    /// The servers that respond, each with the certificate that it presents. They are contacted only on the first call.
    pub(super) fn presented(&self) -> &[(Address, CertificateDer<'static>)] {
        self.presented.get_or_init(|| handshake::presented_certificates(self))
    }

    /// The cross-signed CA certificates in PEM, which servers append to their own for clients that trust an old CA.
    pub(super) fn cross_signed(&self) -> Result<String, CommandError> {
        let path = self.operator().join(CROSS_SIGNED);
        if path.exists() { files::read(&path) } else { Ok(String::new()) }
    }

    /// Copies a file, if it exists, to `operator/oldN-NAME`.
    pub(super) fn keep_copy(&self, file: &Path, name: &str) -> Result<(), CommandError> {
        if !file.exists() {
            return Ok(());
        }
        let mut copies = (1..=u32::MAX).map(|count| format!("old{count}-{name}"));
        let copy = copies.find(|copy| !self.operator().join(copy).exists()).unwrap_or_default();
        files::write(&self.operator(), &copy, PRIVATE, &files::read(file)?)
    }

    /// The content of all copies that [`Self::keep_copy`] has made of files whose names end like this.
    pub(super) fn copies_of(&self, name: &str) -> String {
        let entries = std::fs::read_dir(self.operator()).into_iter().flatten().flatten();
        let copies = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(&format!("-{name}")));
        copies.filter_map(|copy| files::read(&copy.path()).ok()).collect()
    }

    pub(super) fn server_dir(&self, number: usize) -> PathBuf {
        self.path.join(format!("{}server{number}", self.prefix))
    }

    /// The directory of the first server that still has its configuration.
    pub(super) fn model_server(&self) -> Result<PathBuf, CommandError> {
        let mut dirs = self
            .servers()
            .into_keys()
            .chain(self.cluster.removed.iter().copied())
            .map(|number| self.server_dir(number));
        dirs.find(|dir| dir.join(CONFIG).exists()).ok_or_else(|| {
            let dir = self.server_dir(1);
            CommandError::Refused(format!(
                "no server's configuration is left: copy its {CONFIG} back into {}",
                dir.display()
            ))
        })
    }

    /// The addresses of the servers by number.
    pub(super) fn servers(&self) -> BTreeMap<usize, Address> {
        let mut servers = self.all_servers();
        servers.retain(|number, _| !self.cluster.removed.contains(number));
        servers
    }

    /// The addresses of all servers by number, including removed ones. An address in a server's own configuration wins:
    /// the server may have been moved or added by hand.
    pub(super) fn all_servers(&self) -> BTreeMap<usize, Address> {
        let listed = (1..).zip(self.cluster.servers.iter().cloned());
        if self.cluster.secret.is_some() {
            return listed.take(1).collect();
        }

        let configured = std::fs::read_dir(&self.path).into_iter().flatten().flatten().filter_map(|entry| {
            let number: u16 =
                entry.file_name().to_str()?.strip_prefix(&self.prefix)?.strip_prefix("server")?.parse().ok()?;
            let config: Value = files::read_json(&entry.path().join(CONFIG)).ok()?;
            let address = |key: &str| config[key].as_str()?.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
            Some((number.into(), Address::Ip(address("advertise_addr").or_else(|| address("bind_addr"))?)))
        });

        // A server listed by DNS name keeps that name, whatever address it binds.
        let is_named = |number| listed.clone().any(|server| matches!(server, (of, Address::Name(_)) if of == number));
        let configured: BTreeMap<usize, Address> = configured.filter(|(number, _)| !is_named(*number)).collect();
        listed
            .filter(|(number, address)| {
                self.cluster.removed.contains(number) || !configured.values().any(|known| known == address)
            })
            .chain(configured.clone())
            .collect()
    }

    /// The default lifetime of a server's certificate in days: as long as the CA lasts, so that it needs no renewal.
    pub(super) fn server_days(&self) -> u32 {
        // Rounded up to whole days, since the CA's remaining time shrinks while the servers are certified.
        let days = agents::days_left(&self.cluster.authority, now() + 1) + 1;
        u32::try_from(days).unwrap_or(u32::MAX).max(SERVER_DAYS_MIN)
    }

    /// What an operator must know about certificates of this lifetime.
    pub(super) fn lifetime_note(&self, days: u32) -> String {
        if days <= APPLE_DAYS_MAX {
            return String::new();
        }
        format!(
            "==> Safari and other programs on macOS refuse certificates that last over {APPLE_DAYS_MAX} days. For those, set \
             another certificate in tls.https, or run: {}\n",
            self.command(&format!("renew -days={SERVER_DAYS_MIN}"))
        )
    }

    /// Writes the CA, a new certificate and its key for a server. The names of its former certificate are kept.
    /// Also writes the settings of the shared port, whose names the certificate has.
    pub(super) fn certify(&self, number: usize, address: &Address, days: u32) -> Result<(), CommandError> {
        self.install(number, &self.issue(number, address, days)?)?;
        self.shared_port().map_or(Ok(()), |port| port.write(&self.server_dir(number), address))
    }

    /// The settings of the servers' shared port. `None` on Kubernetes too, where the Helm chart has them.
    pub(super) fn shared_port(&self) -> Option<&SharedPort> {
        if self.cluster.secret.is_none() { self.cluster.shared_port.as_ref() } else { None }
    }

    /// Issues a server's certificate and key as [`Self::certify`] does, but writes nothing.
    pub(super) fn issue(&self, number: usize, address: &Address, days: u32) -> Result<PemPair, CommandError> {
        let dir = self.server_dir(number);
        let mut request = CertificateOptions {
            names: vec![self.server_name(), "localhost".to_owned()],
            addresses: Vec::new(),
            days,
            for_agents: true,
        };
        let own = self.cluster.secret.as_ref().map_or_else(|| std::slice::from_ref(address), |_| &self.cluster.servers);
        for address in own.iter().chain(self.cluster.shared_port.iter().flat_map(|port| &port.names)) {
            match address {
                Address::Ip(ip) => request.addresses.push(*ip),
                Address::Name(name) => request.names.push(name.clone()),
            }
        }
        request.addresses.push([127, 0, 0, 1].into());
        request.add_names_of(&lictor_base::input::read_file(dir.join(CERTIFICATE)).unwrap_or_default());
        let mut issued = agents::certify(&request, &self.ca()?, now()).map_err(refused)?;
        issued.certificate += &self.cross_signed()?;
        Ok(issued)
    }

    pub(super) fn install(&self, number: usize, PemPair { certificate, key }: &PemPair) -> Result<(), CommandError> {
        let dir = self.server_dir(number);
        files::make_dir(&dir)?;
        // The old files are backed up, since the operator may have installed them by hand.
        for name in [CA, KEY, CERTIFICATE] {
            self.keep_copy(&dir.join(name), &format!("{}server{number}-{name}", self.prefix))?;
        }
        files::write(&dir, CA, PUBLIC, &self.cluster.authority)?;
        files::write(&dir, KEY, PRIVATE, key)?;
        files::write(&dir, CERTIFICATE, PUBLIC, certificate)
    }
}
