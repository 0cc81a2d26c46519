//! The load on the client agents, and what must hold throughout a drill:
//!
//! - No acknowledged write is lost, except as a restore or a recovery says: see `ledger.rs`.
//! - A name that a client agent has resolved keeps resolving, unless the agent of its only instance was stopped.
//! - After each step, every agent is back without help, except for a server that was taken down.
//! - `lictor troubles` does not say that all is well during an outage, and says so at the end.

use crate::ledger::{Ledger, Moment};
use crate::operator::eventually;
use crate::site::{CLIENT_HOSTS, Site, node_id};
use futures_util::future::select_all;
use hickory_resolver::proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use lictor_harness::cluster::{Agent, Cluster, Error, Result};
use serde_json::Value;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

/// Between two writes, and between two rounds of queries, at one client agent.
const PAUSE: Duration = Duration::from_millis(200);
/// The manual gives a server 3 s to be missed, and 5 s to notice that it has no leader.
const TIME_TO_NOTICE: Duration = Duration::from_secs(6);
/// The service of each client agent, and then one that is registered in the catalog only.
pub const SERVICES: [&str; 3] = ["web", "api", "db"];
/// The node of the last service.
pub const EXTERNAL: &str = "external";

/// What the observer knows of a client agent.
pub struct Client {
    ip: Ipv4Addr,
    /// The token of its service, which may also write keys below the service's name.
    pub token: OnceCell<String>,
    /// Since when it runs.
    up: Cell<Option<Moment>>,
    /// For each service, since when its name must resolve here.
    cached: [Cell<Option<Moment>>; 3],
    written: Cell<Moment>,
}

pub struct Observer {
    pub clients: [Client; 2],
    pub ledger: RefCell<Ledger>,
    /// Of the instance of each service.
    pub addresses: [Ipv4Addr; 3],
    http: reqwest::Client,
    answers: Cell<u64>,
}

impl Observer {
    pub fn new(cluster: &Cluster) -> Self {
        let [web, api] = CLIENT_HOSTS.map(|host| cluster.ip(host));
        let client = |ip| Client {
            ip,
            token: OnceCell::new(),
            up: Cell::default(),
            cached: Default::default(),
            written: Cell::default(),
        };
        let addresses = [web, api, cluster.ip(240)];
        let http = cluster.http.clone();
        Self { clients: [web, api].map(client), ledger: RefCell::default(), addresses, http, answers: Cell::new(0) }
    }

    pub fn now(&self) -> Moment {
        self.ledger.borrow_mut().now()
    }

    pub fn summary(&self) -> String {
        format!("{} writes, {} DNS responses", self.ledger.borrow().count(), self.answers.get())
    }

    /// A client agent is about to stop. It leaves the cluster, and takes its service along.
    pub fn stopping(&self, client: usize) {
        self.clients[client].up.set(None);
        self.clients.iter().for_each(|state| state.cached[client].set(None));
    }

    pub fn started(&self, client: usize) {
        self.clients[client].up.set(Some(self.now()));
    }

    /// Runs until there is a violation.
    pub async fn watch(&self) -> Error {
        let each = (0..self.clients.len()).map(|client| {
            Box::pin(async move {
                tokio::select! {
                    violation = self.resolve(&self.clients[client]) => violation,
                    never = self.write(&self.clients[client], SERVICES[client]) => match never {},
                }
            })
        });
        select_all(each).await.0
    }

    async fn write(&self, client: &Client, service: &str) -> std::convert::Infallible {
        loop {
            sleep(PAUSE).await;
            let Some(token) = client.token.get() else { continue };
            if client.up.get().is_none() {
                continue;
            }
            let begun = self.now();
            let key = format!("{service}/{begun}");
            let request = self.http.put(format!("http://{}:8500/v1/kv/{key}", client.ip)).bearer_auth(token);
            if request.body("x").send().await.is_ok_and(|response| response.status() == 200) {
                self.ledger.borrow_mut().acknowledged(key, begun);
                client.written.set(begun);
            }
        }
    }

    async fn resolve(&self, client: &Client) -> Error {
        loop {
            sleep(PAUSE).await;
            for service in 0..SERVICES.len() {
                let expected = || client.up.get().zip(client.cached[service].get());
                let Some(before) = expected() else { continue };
                match self.look_up(client, service).await {
                    Ok(()) => self.answers.set(self.answers.get() + 1),
                    Err(error) if expected() == Some(before) => return format!("a cached name fails: {error}").into(),
                    Err(_) => {}
                }
            }
        }
    }

    async fn look_up(&self, client: &Client, service: usize) -> Result<()> {
        let name = format!("{}.service.consul.", SERVICES[service]);
        let response = query(client.ip, &name).await.map_err(|error| format!("{name} at {}: {error}", client.ip))?;
        let found: Vec<&RData> = response.answers.iter().map(|record| &record.data).collect();
        let code = response.metadata.response_code;
        if code != ResponseCode::NoError || found != [&RData::A(self.addresses[service].into())] {
            return Err(format!("{name} at {}: {code:?} with {found:?}", client.ip).into());
        }
        Ok(())
    }

    /// Waits until every client agent takes a write and resolves every name. From then on the names count as cached.
    pub async fn all_served(&self) -> Result<()> {
        let since = self.now();
        for client in &self.clients {
            eventually(&format!("a write through {}", client.ip), async || {
                if client.written.get() > since { Ok(()) } else { Err("none is acknowledged".into()) }
            })
            .await?;
        }
        for client in &self.clients {
            for (service, cached) in client.cached.iter().enumerate().filter(|(_, cached)| cached.get().is_none()) {
                eventually("a name to resolve", async || self.look_up(client, service).await).await?;
                cached.set(Some(self.now()));
            }
        }
        Ok(())
    }
}

/// As a resolver does, this asks again after silence, but not after a response.
async fn query(agent: Ipv4Addr, name: &str) -> Result<Message> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect((agent, 8600)).await?;
    let mut buffer = [0; 512];
    for _ in 0..2 {
        socket.send(&message.to_vec()?).await?;
        if let Ok(length) = timeout(Duration::from_secs(3), socket.recv(&mut buffer)).await {
            return Ok(Message::from_vec(&buffer[..length?])?);
        }
    }
    Err("no response".into())
}

/// The checks that need the operator's token, or the list of agents.
impl Site<'_> {
    /// Waits until every agent is back, and checks the acknowledged writes at the leader and at every replica.
    pub async fn settle(&mut self) -> Result<()> {
        self.all_run()?;
        self.voters().await?;
        self.members_agree().await?;
        eventually("a catalog of the running agents", async || self.all_are_registered().await).await?;
        self.services_return().await?;
        let read_at = self.observer.now();
        let keys = eventually("a consistent read", async || self.keys(&self.clients[0], "consistent").await).await?;
        self.observer.ledger.borrow().check(&keys, read_at)?;
        self.observer.ledger.borrow_mut().decide(&keys, read_at);
        for server in &self.servers {
            self.has_all_writes(server, read_at).await?;
        }
        self.all_run()
    }

    /// Waits until each agent lists exactly the running agents as alive.
    pub async fn members_agree(&self) -> Result<()> {
        let names: BTreeSet<String> = self.agents().map(|agent| agent.name.clone()).collect();
        for agent in self.agents() {
            eventually(&format!("all members to be alive at {}", agent.name), async || {
                let alive = self.operator.alive(agent).await?;
                if alive == names { Ok(()) } else { Err(format!("alive are {alive:?}").into()) }
            })
            .await?;
        }
        Ok(())
    }

    /// After a rebuild, the nodes of the backup pass for a minute, and can have the names of the new servers.
    async fn all_are_registered(&self) -> Result<()> {
        let mut expected = BTreeSet::from([format!("{EXTERNAL} ")]);
        for agent in self.agents().chain(&self.down) {
            expected.insert(format!("{} {}", agent.name, node_id(agent)?));
        }
        let nodes = self.operator.get(&self.servers[0], "/v1/catalog/nodes").await?;
        let node = |node: &Value| Some(format!("{} {}", node["Node"].as_str()?, node["ID"].as_str()?));
        let found: BTreeSet<String> = nodes.as_array().into_iter().flatten().filter_map(node).collect();
        let mut differing: Vec<&String> = found.symmetric_difference(&expected).collect();
        // A server whose vote another has taken counts as left.
        let peers = self.operator.peers(&self.servers[0]).await?;
        for server in &self.down {
            let id = node_id(server)?;
            if peers.iter().all(|peer| peer.id != id) {
                differing.retain(|node| !node.ends_with(&id));
            }
        }
        if differing.is_empty() { Ok(()) } else { Err(format!("missing or left over are {differing:?}").into()) }
    }

    /// Waits until the catalog has the service of each client agent, and all of them are served.
    pub async fn services_return(&self) -> Result<()> {
        for (client, service) in self.clients.iter().zip(SERVICES) {
            eventually(&format!("{service} to be healthy"), async || {
                self.operator.run(client, &["health", "-passing", service]).await
            })
            .await?;
        }
        self.observer.all_served().await
    }

    /// Waits until a server's own state has the writes that were acknowledged before `moment`.
    pub async fn has_all_writes(&self, server: &Agent, moment: Moment) -> Result<()> {
        eventually(&format!("all writes at {}", server.name), async || {
            let keys = self.keys(server, "stale").await?;
            self.observer.ledger.borrow().check(&keys, moment)
        })
        .await
    }

    async fn keys(&self, agent: &Agent, mode: &str) -> Result<BTreeSet<String>> {
        Ok(serde_json::from_value(self.operator.get(agent, &format!("/v1/kv/?keys&{mode}")).await?)?)
    }

    /// To be called when an outage has begun, which lasts until this returns.
    pub async fn outage_is_seen(&self) -> Result<()> {
        sleep(TIME_TO_NOTICE).await;
        let checks = self.agents().filter(|agent| agent.runs()).map(|agent| self.sees_trouble(agent));
        futures_util::future::try_join_all(checks).await.map(|_| ())
    }

    pub async fn sees_trouble(&self, agent: &Agent) -> Result<()> {
        let outcome = self.operator.attempt(Some(agent), &["troubles"]).await?;
        if outcome.succeeded {
            return Err(format!("during an outage, troubles at {} says: {}", agent.name, outcome.text).into());
        }
        Ok(())
    }

    pub async fn all_is_well(&mut self) -> Result<()> {
        // The steps may have removed servers on purpose.
        self.declare_size().await?;
        for agent in self.agents() {
            eventually("an empty list of troubles", async || self.operator.run(agent, &["troubles"]).await).await?;
        }
        self.all_run()
    }

    /// Fails if an agent has ended that no step has stopped.
    pub fn all_run(&mut self) -> Result<()> {
        for agent in self.servers.iter_mut().chain(&mut self.clients) {
            if let Some(status) = agent.ended() {
                let log = std::fs::read_to_string(agent.log())?;
                let last = log.lines().last().unwrap_or_default();
                return Err(format!("{} has ended by itself, with {status}: {last}", agent.name).into());
            }
        }
        Ok(())
    }
}
