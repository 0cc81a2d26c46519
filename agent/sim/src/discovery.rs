//! The discovery workload of a run, and what its invariants are checked against.
//!
//! At a fixed interval, during faults and after them, clients look up services and use temporary tokens. Every state of
//! the catalog that any server publishes is kept as the truth.

use super::applications::{self, Applications};
use super::client::call;
use super::deploys::{self, Deployer};
use super::dns::{self, Basis, Resolution};
use super::held::fault::RevokedToken;
use super::node::Process;
use super::production::Token;
use super::revocation::{self, Revocation};
use super::task::{Origin, TaskOutput};
use super::watchers::Watchers;
use super::world::{MS, World};
use crate::Node;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use lictor_api::call::{Call, Method};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_base::rng::Rng;
use lictor_catalog::{Index, Store};
use lictor_config::DownPolicy;
use lictor_core::view::View;
use lictor_dispatch::cache::lookup::Staleness;
use lictor_dispatch::dispatch;
use lictor_gossip::MemberStatus;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The services that agents and applications register, each with its number of checks.
pub(super) const SERVICES: [(&str, usize); 5] =
    [("web", 1), ("extra", 0), (revocation::SERVICE, 2), (deploys::SERVICE, 1), (applications::SERVICE, 1)];
const INTERVAL: u64 = 50 * MS;
/// Only two in this many DNS probes also resolve the SRV targets of an up-to-date answer.
const TARGET_PROBE_PERIOD: usize = 16;
const TEMPORARY_TOKENS: usize = 3;

/// A DNS lookup or a token's request that the workload has sent to an agent, with its result.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) node: usize,
    pub(super) node_name: String,
    /// The `Node::life` of the process that received the request.
    pub(super) life: u64,
    pub(super) begun: u64,
    /// Whether the agent could answer without a leader: a server once caught up, a client if `down_policy` allows.
    pub(super) has_fallback: bool,
    pub(super) ended: Option<(u64, ProbeResult)>,
    /// The agent's conditions when the request ended.
    pub(super) conditions: Conditions,
}

#[derive(Debug)]
pub(super) enum ProbeResult {
    Lookup {
        service: &'static str,
        max_age: Duration,
        resolution: Option<Resolution>,
        unresolved: Option<(Name, ResponseCode)>,
    },
    Token {
        token: Token,
        target: &'static str,
        status: u16,
        is_empty: bool,
    },
}

/// Since when each of these conditions has held for an agent without interruption.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    /// The agent can send requests to a leader.
    pub(super) reaches_leader: Option<u64>,
    /// There is a leader and no fault or restore, and gossip has converged between that agent and the servers.
    pub(super) faultless: Option<u64>,
}

/// A period without faults in which an agent and the catalog disagreed about an instance.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) node: usize,
    pub(super) service: String,
    pub(super) since: u64,
    pub(super) duration: u64,
}

/// Tracks one kind of disagreement between agents and the catalog, and remembers the longest.
#[derive(Default)]
pub(super) struct Differences {
    pub(super) longest: Difference,
    /// When each current disagreement began, by node and instance.
    since: BTreeMap<(usize, String), u64>,
}

impl Differences {
    fn observe(&mut self, now: u64, present: Vec<(usize, String)>) {
        let before = std::mem::take(&mut self.since);
        for key in present {
            let since = before.get(&key).copied().unwrap_or(now);
            let duration = now - since;
            if duration > self.longest.duration {
                self.longest = Difference { node: key.0, service: key.1.clone(), since, duration };
            }
            self.since.insert(key, since);
        }
    }
}

pub(super) struct Discovery {
    /// Each published catalog, and when it was first published.
    pub(super) states: BTreeMap<Index, (u64, Store)>,
    /// When a leader first published each index. A leader with a slow disk does so after its followers.
    acknowledgements: BTreeMap<Index, u64>,
    pub(super) probes: Vec<Probe>,
    pub(super) watchers: Watchers,
    pub(super) deployers: Vec<Deployer>,
    pub(super) applications: Option<Applications>,
    pub(super) revocation: Option<Revocation>,
    /// The token that is revoked by the fault of the run's last phase (`held`), if any.
    pub(super) revoked: Option<RevokedToken>,
    /// Instances that only their agent has, or that are available only there.
    pub(super) missing: Differences,
    /// Instances that the catalog serves, although their agent has taken them out.
    pub(super) withdrawn: Differences,
    /// Instances without an agent whose status in the catalog is wrong.
    pub(super) misjudged: Differences,
    conditions: BTreeMap<(usize, u64), Conditions>,
    last_restore: Option<u64>,
    /// Whether the run's restores replace only data, and keep the current tokens and sessions.
    pub(super) restores_only_data: bool,
    /// The states that servers have saved for undoing a restore.
    pub(super) former_data: Arc<Mutex<Vec<Store>>>,
    /// When the workload runs next; `None` until it is started.
    next_tick: Option<u64>,
    rng: Rng,
}

impl Discovery {
    pub(super) fn new(seed: u64) -> Self {
        let rng = Rng::new(seed ^ 0xd15c_0e41);
        Self {
            states: BTreeMap::new(),
            acknowledgements: BTreeMap::new(),
            probes: Vec::new(),
            watchers: Watchers::default(),
            deployers: Vec::new(),
            applications: None,
            revocation: None,
            revoked: None,
            missing: Differences::default(),
            withdrawn: Differences::default(),
            misjudged: Differences::default(),
            conditions: BTreeMap::new(),
            last_restore: None,
            restores_only_data: false,
            former_data: Arc::default(),
            next_tick: None,
            rng,
        }
    }

    pub(super) fn published(&mut self, now: u64, view: &View) {
        let store = &view.store;
        if self.next_tick.is_some() {
            if self.states.last_key_value().is_none_or(|(index, _)| *index < store.index()) {
                self.watchers.published(now, store);
            }
            self.states.entry(store.index()).or_insert_with(|| (now, store.clone()));
            if view.leading {
                self.acknowledgements.entry(store.index()).or_insert(now);
            }
        }
    }

    /// When a leader first had everything that any server had published by `time`.
    pub(super) fn acknowledged_at(&self, time: u64) -> Option<u64> {
        let (index, _) = self.states.iter().rfind(|(_, (published, _))| *published <= time)?;
        self.acknowledgements.range(index..).map(|(_, at)| *at).min()
    }

    pub(super) fn has_restored(&self) -> bool {
        let last = self.states.last_key_value();
        self.restores_only_data || last.is_some_and(|(_, (_, store))| store.last_restore().is_some())
    }

    /// The successive values that `read` returns for the catalog's states, each with its period, oldest first.
    pub(super) fn timeline<T: PartialEq>(&self, read: impl Fn(&Store) -> T) -> Vec<Period<T>> {
        let mut periods: Vec<Period<T>> = Vec::new();
        let mut replaced = u64::MAX;
        for (published, store) in self.states.values().rev() {
            let value = read(store);
            let from = replaced.min(*published);
            match periods.last_mut().filter(|later| later.value == value) {
                Some(later) => later.from = from,
                None => periods.push(Period { value, from, until: replaced }),
            }
            replaced = from;
        }
        periods.reverse();
        periods
    }

    fn random_below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap_or(0)
    }
}

/// A value, and the time for which it was the newest.
pub(super) struct Period<T> {
    pub(super) value: T,
    pub(super) from: u64,
    pub(super) until: u64,
}

impl World {
    pub(super) fn start_discovery(&mut self) {
        self.discovery.next_tick = Some(self.now);
        for process in self.nodes.iter().filter(|node| node.server).filter_map(|node| node.process.as_ref()) {
            self.discovery.published(self.now, &process.view);
        }
    }

    /// Runs one step of the workload, if it is due.
    pub(super) fn tick_discovery(&mut self) {
        if self.discovery.next_tick.is_none_or(|due| self.now < due) {
            return;
        }
        self.discovery.next_tick = Some(self.now + INTERVAL);
        self.observe_conditions();
        self.observe_differences();
        self.tick_deploys();
        self.tick_applications();
        self.tick_revocation();
        for ((node, _), conditions) in self.discovery.conditions.clone() {
            self.observe_watchers(node, conditions.faultless);
        }
        let client = self.setup.servers + self.discovery.random_below(self.setup.clients);
        let server = self.discovery.random_below(self.setup.servers);
        let (service, _) = SERVICES[self.discovery.random_below(SERVICES.len())];
        // Without its token, DNS has no answers that could be compared with the catalog.
        if self.discovery.revoked.as_ref().is_none_or(|revoked| revoked.token != Token::Dns) {
            self.probe_dns(client, service);
            self.probe_dns(server, service);
        }
        if self.production {
            let node = self.discovery.random_below(self.nodes.len());
            let token = Token::Temporary(self.discovery.random_below(TEMPORARY_TOKENS));
            match self.discovery.random_below(80) {
                0 => self.administer(node, call(Method::Put, "/v1/acl/token", &token.definition(json!({})))),
                1 => self.administer(node, call(Method::Delete, &format!("/v1/acl/token/{}", token.accessor()), "")),
                2..40 => self.probe_token(node, token, "/v1/agent/checks"),
                _ => self.probe_token(node, token, "/v1/catalog/services?stale"),
            }
        }
    }

    pub(super) fn is_awake(&self, node: &Node) -> bool {
        node.process.is_some() && node.paused_until <= self.now
    }

    pub(super) fn administer(&mut self, node: usize, request: Call) {
        if self.is_awake(&self.nodes[node]) {
            let request = Call { token: Token::Management.secret(), ..request };
            self.spawn_own(node, async move |host| dispatch::serve(&*host, &request).await);
        }
    }

    fn begin_probe(&mut self, node: usize) -> Option<usize> {
        let life = self.nodes.get(node).filter(|node| self.is_awake(node))?.life;
        let process = self.process(node)?;
        let config = &process.facts.config;
        let has_fallback = if config.server { process.view.caught_up } else { config.acl.down != DownPolicy::Deny };
        self.discovery.probes.push(Probe {
            node,
            node_name: self.nodes[node].name.clone(),
            life,
            begun: self.now,
            has_fallback,
            ended: None,
            conditions: Conditions::default(),
        });
        Some(self.discovery.probes.len() - 1)
    }

    fn probe_dns(&mut self, node: usize, service: &'static str) {
        let Some(config) = self.process(node).map(|process| &process.facts.config) else {
            return;
        };
        let max_age = Staleness::of(&config.dns_config).max_age();
        let Some(number) = self.begin_probe(node) else { return };
        // Only some agents resolve targets, so that the others meet an outage with none in their cache.
        let follows_targets = node <= self.setup.servers && number % TARGET_PROBE_PERIOD < 2;
        self.spawn(node, Origin::Own, async move |host| {
            let name = format!("{service}.service.consul.");
            let resolution = dns::resolve(Arc::clone(&host), &name).await;
            let unresolved = match resolution.as_ref().filter(|found| follows_targets || found.basis != Basis::Current)
            {
                Some(resolution) => dns::unresolved_target(host, &name, resolution).await,
                None => None,
            };
            TaskOutput::Probe(number, ProbeResult::Lookup { service, max_age, resolution, unresolved })
        });
    }

    fn probe_token(&mut self, node: usize, token: Token, target: &'static str) {
        let Some(number) = self.begin_probe(node) else { return };
        let request = Call { token: token.secret(), ..call(Method::Get, target, "") };
        self.spawn(node, Origin::Own, async move |host| {
            let (reply, _) = dispatch::serve(&*host, &request).await;
            let is_empty = reply.body.trim_ascii() == b"{}";
            TaskOutput::Probe(number, ProbeResult::Token { token, target, status: reply.status, is_empty })
        });
    }

    pub(super) fn probe_ended(&mut self, number: usize, result: ProbeResult) {
        // A fault may have begun since the last step.
        if self.discovery.probes[number].begun < self.now {
            self.observe_conditions();
        }
        let probe = &mut self.discovery.probes[number];
        probe.ended = Some((self.now, result));
        probe.conditions = self.discovery.conditions.get(&(probe.node, probe.life)).copied().unwrap_or_default();
    }

    /// Whether gossip at `node` shows `other` alive, under its current name and address.
    /// Without gossip, an agent needs only that no predecessor holds its name or ID.
    fn sees(&self, node: usize, other: usize) -> bool {
        let other = &self.nodes[other];
        if let Some(Process { view, .. }) = self.process(node)
            && !other.gossips
        {
            let mut rows = view.store.node(&other.name).into_iter().chain(view.store.node_by_id(other.id));
            return rows.all(|row| row.id == Some(other.id) && *row.name == *other.name);
        }
        let member =
            self.process(node).and_then(|process| process.local.members.iter().find(|member| member.id == other.id));
        member.is_some_and(|member| {
            member.status == MemberStatus::Alive && member.address.ip() == other.ip && *member.name == *other.name
        })
    }

    pub(super) fn subscribed_server(&self, client: usize) -> Option<usize> {
        let host = &self.process(client)?.host;
        let server = host.state.servers().lock().subscribed_server()?;
        let key = ConnectionKey { server, kind: ConnectionKind::Shared };
        self.node_at(host.pool.server_of(key).unwrap_or(server).ip())
    }

    /// Updates the conditions of all agents.
    fn observe_conditions(&mut self) {
        let leader = self.leader().filter(|leader| {
            let node = &self.nodes[*leader];
            let leased =
                self.process(*leader).is_some_and(|process| process.view.age(node.local_now(self.now)).is_zero());
            leased && self.is_awake(node) && self.net.loss == 0
        });
        let before = std::mem::take(&mut self.discovery.conditions);
        let Some(leader) = leader else { return };
        let restore = self.process(leader).and_then(|process| process.view.store.last_restore());
        let restored = std::mem::replace(&mut self.discovery.last_restore, restore) != restore;
        // A snapshot from the leader occupies the disk for seconds, during which the server applies no entries.
        let is_installing = |node: &Node| node.process.as_ref().is_some_and(|process| process.is_installing());
        let has_disk = |node: &Node| !node.disk.is_full() && node.disk.slowness() == 0 && !is_installing(node);
        let is_healthy =
            |node: &Node| !node.wanted || (self.is_awake(node) && has_disk(node) && !node.has_lost_address());
        let is_connected = self.net.cut.is_empty() && self.firewalled.is_empty();
        let is_faultless = !restored && is_connected && self.net.delay.1 <= MS && self.nodes.iter().all(is_healthy);
        let mut servers = self.nodes.iter().filter(|node| node.server && node.wanted);
        let all_servers_respond = is_connected && servers.all(|server| self.is_awake(server));
        let agents = self.nodes.iter().enumerate().filter(|(_, node)| node.wanted && self.is_awake(node));
        let conditions = agents.map(|(at, node)| {
            let before = before.get(&(at, node.life)).copied().unwrap_or_default();
            let since = |holds: bool, since: Option<u64>| holds.then(|| since.unwrap_or(self.now));
            // A server reaches the leader through consensus, of which it must be a member.
            let member = !node.server || self.process(at).is_some_and(|process| process.view.leader.is_some());
            let connected =
                member && self.net.reaches(at, leader) && self.net.reaches(leader, at) && self.sees(at, leader);
            // A load balancer may lead a request to a silent server, and the agent has no other address to try.
            let chooses_server = node.gossips || !node.is_behind_balancer || all_servers_respond;
            let reaches_leader = since(connected && chooses_server && self.trusts(leader, at), before.reaches_leader);
            // After a start, a server may have to be added and sent a snapshot.
            let starting = node.server && self.process(at).is_some_and(|process| !process.view.caught_up);
            // A leaving server gets no more entries, but keeps its subscribers until it exits, so their data is stale.
            let is_home_leaving =
                self.subscribed_server(at).is_some_and(|home| !self.nodes[home].wanted && self.process(home).is_some());
            // An agent whose token is revoked also loses its certificate, which is bound to the token.
            let is_revoked = self.discovery.revoked.as_ref().is_some_and(|revoked| revoked.token == Token::Agent(at));
            let is_settled = !starting && !is_revoked && !is_home_leaving && self.sees(leader, at);
            let faultless = since(connected && is_faultless && is_settled, before.faultless);
            ((at, node.life), Conditions { reaches_leader, faultless })
        });
        self.discovery.conditions = conditions.collect();
    }

    fn observe_differences(&mut self) {
        let discovery = &mut self.discovery;
        let Some((_, (_, catalog))) = discovery.states.last_key_value() else { return };
        let mut missing = Vec::new();
        let mut withdrawn = Vec::new();
        for (&(node, _), _) in discovery.conditions.iter().filter(|(_, conditions)| conditions.faultless.is_some()) {
            let Node { name, process: Some(process), .. } = &self.nodes[node] else { continue };
            let served = Vec::from_iter(deploys::available(catalog, name).map(|service| &*service.id));
            let is_excused =
                discovery.revocation.as_mut().is_some_and(|revocation| revocation.excuses_absence(catalog, name));
            let is_missing = |id: &str| match catalog.service(name, id) {
                Some(_) => !served.contains(&id) && deploys::is_available_locally(&process.local, id),
                None => !(is_excused && id == revocation::SERVICE),
            };
            missing.extend(process.local.services.keys().filter(|id| is_missing(id)).map(|id| (node, id.to_string())));
            let extra =
                served.into_iter().filter(|id| *id != "consul" && !deploys::is_available_locally(&process.local, id));
            withdrawn.extend(extra.map(|id| (node, id.to_owned())));
        }
        let is_faultless = |node: usize| {
            discovery.conditions.get(&(node, self.nodes[node].life)).is_some_and(|known| known.faultless.is_some())
        };
        let mut servers = (0..self.nodes.len()).filter(|node| self.nodes[*node].server && self.nodes[*node].wanted);
        let applications = discovery.applications.as_ref().filter(|_| servers.all(is_faultless));
        let misjudged = applications.into_iter().flat_map(|applications| applications.differences(catalog));
        discovery.misjudged.observe(self.now, misjudged.map(|id| (0, id)).collect());
        discovery.missing.observe(self.now, missing);
        discovery.withdrawn.observe(self.now, withdrawn);
    }
}
