//! The machines of a drill: how they are set up, started and stopped. The procedures are in `steps.rs`.

use crate::Options;
use crate::observer::{EXTERNAL, Observer, SERVICES};
use crate::operator::{Operator, edit, eventually};
use crate::plan::first_servers;
use lictor_harness::cluster::{Agent, Cluster, Result};
use lictor_harness::production::invite;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// A step takes at most three new addresses, which must stay below the spare ones.
pub const STEPS_MAX: usize = 50;
/// Where the servers are rebuilt if their addresses are lost too.
pub const SPARE_HOSTS: [u8; 3] = [201, 202, 203];
/// The first client agent knows only the servers of its invitation. The second knows the spare addresses too.
pub const CLIENT_HOSTS: [u8; 2] = [221, 222];

/// Shorter waits than the defaults of 10 s and 30 s.
const SETTINGS: [&str; 2] = ["-hcl=autopilot { server_stabilization_time = \"2s\" }", "-retry-interval=3s"];

pub struct Site<'a> {
    // The agents come first, so that they end before their directory is removed.
    pub servers: Vec<Agent>,
    /// Servers that have ended, and will return with their data. They are not in `servers`.
    pub down: Vec<Agent>,
    pub clients: Vec<Agent>,
    pub operator: Operator,
    pub observer: &'a Observer,
    pub options: &'a Options,
    /// The configuration directory of every server that there has been, by host.
    pub files: BTreeMap<u8, PathBuf>,
    pub rng: SmallRng,
    first_servers: u8,
}

pub fn host(agent: &Agent) -> u8 {
    agent.ip.octets()[3]
}

pub fn node_id(agent: &Agent) -> Result<String> {
    Ok(std::fs::read_to_string(agent.dir.join("node-id"))?.trim().to_owned())
}

impl<'a> Site<'a> {
    pub fn new(cluster: Cluster, observer: &'a Observer, options: &'a Options, seed: u64) -> Result<Self> {
        let first_servers = first_servers(seed);
        let operator = Operator::new(cluster, first_servers)?;
        let files =
            (1..=first_servers).map(|host| (host, operator.folder.path.join(format!("server{host}")))).collect();
        // Not the numbers of the plan, so that naming the steps of a seed repeats its drill.
        let rng = SmallRng::seed_from_u64(!seed);
        Ok(Self {
            servers: Vec::new(),
            down: Vec::new(),
            clients: Vec::new(),
            operator,
            observer,
            options,
            files,
            rng,
            first_servers,
        })
    }

    /// The first servers, two invited client agents with a service each, and a service without an agent.
    pub async fn set_up(&mut self) -> Result<()> {
        for host in 1..=self.first_servers {
            self.start_server(host)?;
        }
        self.voters().await?;
        for (number, host) in CLIENT_HOSTS.into_iter().enumerate() {
            let name = format!("client{host}");
            let service = SERVICES[number];
            let files = invite(&self.operator.cluster, &name)?;
            let token = self.service_token(service).await?;
            edit(&files, |config| config["service"] = json!({"name": service, "port": 80, "token": token}))?;
            if number == 1 {
                self.name_spare_addresses(&files)?;
            }
            self.observer.clients[number].token.get_or_init(|| token);
            self.clients.push(self.start(host, &name, &files)?);
            self.client_is_up(number).await?;
        }
        let external =
            json!({"Node": EXTERNAL, "Address": self.observer.addresses[2], "Service": {"Service": SERVICES[2]}});
        self.operator.put(&self.servers[0], "/v1/catalog/register", &external).await?;
        self.settle().await
    }

    async fn service_token(&self, service: &str) -> Result<String> {
        let rules = format!(
            "service \"{service}\" {{ policy = \"write\" }} key_prefix \"{service}/\" {{ policy = \"write\" }}"
        );
        let server = &self.servers[0];
        self.operator.run(server, &["acl", "policy", "create", "-name", service, "-rules", &rules]).await?;
        self.create_token(&format!("-policy-name={service}")).await
    }

    /// Returns the secret of a new token with this flag.
    pub async fn create_token(&self, flag: &str) -> Result<String> {
        let token = self.operator.run(&self.servers[0], &["acl", "token", "create", flag, "-format=json"]).await?;
        Ok(serde_json::from_str::<Value>(&token)?["SecretID"].as_str().ok_or("the token has no secret")?.to_owned())
    }

    /// Adds the spare addresses to those at which a client agent looks for servers. The others stay.
    pub fn name_spare_addresses(&self, files: &Path) -> Result<()> {
        let addresses: Vec<Ipv4Addr> = (1..=self.first_servers).chain(SPARE_HOSTS).map(|host| self.ip(host)).collect();
        edit(files, |config| config["auto_config"]["server_addresses"] = json!(addresses))
    }

    pub fn ip(&self, host: u8) -> Ipv4Addr {
        self.operator.cluster.ip(host)
    }

    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers.iter().chain(&self.clients)
    }

    pub fn any_server(&mut self) -> usize {
        self.rng.random_range(0..self.servers.len())
    }

    fn start(&self, host: u8, name: &str, files: &Path) -> Result<Agent> {
        self.operator.note(&format!("start {name}"));
        let mut args = SETTINGS.map(str::to_owned).to_vec();
        args.push(format!("-config-dir={}", files.display()));
        self.operator.cluster.agent(host, name, &args)
    }

    pub fn start_server(&mut self, host: u8) -> Result<()> {
        self.servers.push(self.start(host, &format!("server{host}"), &self.files[&host])?);
        Ok(())
    }

    /// Has `lictor secure add-server` write the files of a new machine.
    pub async fn prepare_server(&mut self, host: u8) -> Result<()> {
        let output = self.operator.run_alone(&["secure", "add-server", &format!("-server={}", self.ip(host))]).await?;
        let files = output.split_whitespace().find_map(|word| word.strip_prefix("-config-dir="));
        self.files.insert(host, files.ok_or_else(|| format!("add-server names no directory: {output}"))?.into());
        Ok(())
    }

    /// Starts a server on a new machine.
    pub async fn add_server(&mut self) -> Result<()> {
        let host = (1..SPARE_HOSTS[0]).find(|host| !self.files.contains_key(host)).ok_or("no address is left")?;
        self.prepare_server(host).await?;
        self.start_server(host)
    }

    /// Makes a server's `retry_join` name these hosts. It may name only servers that are gone by now.
    pub fn set_retry_join(&self, host: u8, hosts: &[u8]) -> Result<()> {
        let addresses: Vec<Ipv4Addr> = hosts.iter().map(|host| self.ip(*host)).collect();
        edit(&self.files[&host], |config| config["retry_join"] = json!(addresses))
    }

    pub fn server_hosts(&self) -> Vec<u8> {
        self.servers.iter().map(host).collect()
    }

    /// Stops or kills a server.
    pub async fn end_server(&mut self, place: usize) -> Result<()> {
        let crash = self.rng.random();
        let server = &mut self.servers[place];
        self.operator.note(&format!("{} {}", if crash { "kill" } else { "stop" }, server.name));
        if crash {
            server.kill();
        } else {
            server.stop().await?;
        }
        Ok(())
    }

    /// Kills a server and removes its data. Returns the ended agent.
    pub fn lose(&mut self, server: usize) -> Result<Agent> {
        let mut lost = self.servers.remove(server);
        self.operator.note(&format!("lose {}", lost.name));
        lost.kill();
        let moved_to = lost.dir.with_extension(format!("lost-{}", self.observer.now()));
        std::fs::rename(&lost.dir, moved_to)?;
        Ok(lost)
    }

    pub async fn stop_client(&mut self, client: usize) -> Result<()> {
        self.operator.note(&format!("stop {}", self.clients[client].name));
        self.observer.stopping(client);
        self.clients[client].stop().await.map(|_| ())
    }

    pub async fn start_client(&mut self, client: usize) -> Result<()> {
        self.operator.note(&format!("start {}", self.clients[client].name));
        self.clients[client].start()?;
        self.client_is_up(client).await
    }

    async fn client_is_up(&self, client: usize) -> Result<()> {
        let agent = &self.clients[client];
        eventually(&format!("the ports of {}", agent.name), async || {
            tokio::net::TcpStream::connect((agent.ip, 8600)).await?;
            Ok(tokio::net::TcpStream::connect((agent.ip, 8500)).await?)
        })
        .await?;
        self.observer.started(client);
        Ok(())
    }

    /// Waits until each server lists exactly the running servers, all as voters. Returns the leader's place.
    /// A server that is down may be listed or not.
    pub async fn voters(&self) -> Result<usize> {
        let names: BTreeSet<&str> = self.servers.iter().map(|server| server.name.as_str()).collect();
        // Servers that have all restarted no longer know its name.
        let down = self.down.iter().map(node_id).collect::<Result<Vec<_>>>()?;
        eventually(&format!("the voters {names:?}"), async || {
            let mut leader = None;
            for server in &self.servers {
                let mut peers = self.operator.peers(server).await?;
                peers.retain(|peer| !down.contains(&peer.id));
                let voters: BTreeSet<&str> = peers.iter().filter(|peer| peer.votes).map(|peer| &*peer.name).collect();
                if voters != names || peers.len() != names.len() {
                    return Err(format!("{} lists {peers:?}", server.name).into());
                }
                leader = peers.into_iter().find(|peer| peer.leads).map(|peer| peer.name);
            }
            Ok(self.servers.iter().position(|server| Some(&server.name) == leader.as_ref()).ok_or("none leads")?)
        })
        .await
    }
}
