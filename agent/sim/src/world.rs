//! The simulated cluster: its clock, its queue of events, and the turns of each node's agent.

use super::bug::{self, Bug};
use super::chat::Chat;
use super::clock::Clock;
use super::connection::BALANCER;
use super::cpu::Costs;
use super::discovery::Discovery;
use super::disk::ByteDisk;
use super::history::{Observation, Op, Seen};
use super::hub::Message;
use super::logs::Logs;
use super::net::Net;
use super::node::{Node, Process};
use super::roster::Roster;
use super::rpc::{Request, Requester};
use super::stream::Pipe;
use super::task::Origin;
use super::trace::Trace;
use super::traffic::Traffic;
use bytes::Bytes;
use lictor_api::call::Method;
use lictor_api::rpc::transport::{RpcError, RpcResponse};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_consensus as consensus;
use lictor_consensus::Algorithm;
use lictor_core::agent::TURN_INTERVAL_MAX;
use lictor_core::effect::Effect;
use lictor_core::event::{Event, Lane};
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

pub const MS: u64 = 1_000_000;
pub const SECOND: u64 = 1_000 * MS;
/// The name by which agents without gossip find their servers, wherever those are now.
pub(super) const SERVERS_NAME: &str = "servers.test";
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// The parameters of a world.
#[derive(Clone, Debug)]
pub struct Setup {
    pub seed: u64,
    pub servers: usize,
    pub clients: usize,
    pub algorithm: Algorithm,
    /// Configuration of each server's engine.
    pub consensus: consensus::Config,
    /// Maximum error of the clocks' rates, in parts per billion.
    pub drift: u64,
    /// States are hashed whenever the index is a multiple of this.
    pub hash_every: u64,
    /// Whether sessions end after their TTL. Otherwise they may live twice as long.
    pub session_ttl_exact: bool,
    /// A known bug to inject into every node.
    pub bug: Option<Bug>,
}

impl Setup {
    pub fn new(algorithm: Algorithm, seed: u64, servers: usize, clients: usize) -> Self {
        Self {
            seed,
            servers,
            clients,
            algorithm,
            consensus: consensus::Config { log_bytes_max: 1 << 20, ..consensus::Config::default() },
            drift: 5_000_000,
            hash_every: 4,
            session_ttl_exact: false,
            bug: None,
        }
    }
}

/// An event in the simulated world, for one node.
pub(super) enum SimEvent {
    /// An event reaches the agent's mailbox.
    Deliver(Lane, Box<Event>),
    /// The agent's thread checks its mailbox and its clock.
    Turn,
    /// The disk finishes its transaction, or tries again.
    Disk,
    /// Records of local state reach the disk.
    Files(Option<lictor_local::Ticket>, Vec<lictor_local::Write>),
    Hub(Message),
    HubTimer,
    /// A request arrives at the server port.
    Request {
        requester: Requester,
        request: Request,
    },
    /// The response to a request arrives, or its failure.
    Response {
        id: u64,
        answer: Result<RpcResponse, RpcError>,
    },
    /// A response that was delayed by a partition.
    ResendResponse {
        requester: Requester,
        response: Result<Bytes, RpcError>,
    },
    /// A request fails, unless its response is arriving.
    Timeout {
        id: u64,
    },
    /// The agent that sent the request no longer waits.
    Abandoned(Requester),
    /// Checks whether the connection of a call is still alive.
    KeepAlive {
        id: u64,
        /// Whether the previous ping met a partition.
        unanswered: bool,
    },
    /// TCP repeats a request that a partition has held up.
    ResendRequest {
        id: u64,
        request: Request,
    },
    /// The deadline of a task's request has passed.
    Deadline {
        id: u64,
    },
    /// A gossip request arrives over TCP.
    GossipRequest {
        from: usize,
        life: u64,
        dial: u64,
        body: Bytes,
    },
    /// A frame of a stream arrives.
    Frame {
        from: usize,
        pipe: Pipe,
    },
    /// An unreachable peer may be tried again.
    BackoffEnded(consensus::EngineId),
    /// Starts a process if none is running then.
    Start,
    /// A server's core may be free for the next job.
    Cpu,
    /// The task with this number is polled.
    Poll(u64),
    /// A server is charged for its connections.
    Upkeep,
    /// The roster is updated.
    Roster,
    /// An agent receives the roster's list.
    Members(Arc<[Member]>),
}

/// A whole simulated cluster.
pub struct World {
    pub now: u64,
    pub nodes: Vec<Node>,
    pub net: Net,
    pub rng: Rng,
    pub trace: Trace,
    /// All operations of clients, in the order in which they began.
    pub history: Vec<Op>,
    /// Observations of the nodes, for the invariants.
    pub seen: Vec<Seen>,
    pub logs: Logs,
    /// Whether an agent that stops by itself is restarted.
    pub supervised: bool,
    /// Shortest and longest duration of a sync, in ns.
    pub sync_time: (u64, u64),
    /// Maximum time to install a state sent by the leader, in ns.
    pub install_time: u64,
    /// The `mass_failure_brake` setting of the agents that start from now on.
    pub mass_failure_brake: bool,
    pub(super) setup: Setup,
    /// Whether ACLs and certificates are in use.
    pub(super) production: bool,
    pub(super) discovery: Discovery,
    /// The receiver of the servers' notifications, if they have a `notify` block.
    pub(super) chat: Option<Arc<Mutex<Chat>>>,
    pub(super) traffic: Traffic,
    pub(super) links: super::federation::Links,
    /// Nodes behind a firewall that admits only the answers to their own TCP requests.
    pub(super) firewalled: BTreeSet<usize>,
    /// Nodes that cannot gossip with the others, but reach the server port.
    pub(super) gossip_minority: BTreeSet<usize>,
    /// The cheaper stand-in for gossip, if this world uses it.
    pub(super) roster: Option<Roster>,
    /// How servers are charged for CPU time. With `None`, work takes no time.
    pub(super) costs: Option<Costs>,
    /// The DNS records of the simulated name server, with which agents resolve `retry_join`.
    pub(super) hosts: BTreeMap<String, Vec<SocketAddr>>,
    /// Breaks ties between events of the same time, so that they run in the order in which they were scheduled.
    sequence: u64,
    /// By time and sequence number: the node, its `life` (0 for any process), and the event.
    queue: BTreeMap<(u64, u64), (usize, u64, SimEvent)>,
    pub(super) leaders_seen: BTreeSet<(usize, u64, u64)>,
    /// Number of published views.
    pub(super) publications: u64,
}

impl World {
    /// A cluster whose machines are all off.
    pub fn new(setup: Setup) -> Self {
        let mut rng = Rng::new(setup.seed);
        let mut nodes = Vec::new();
        for at in 0..setup.servers + setup.clients {
            let server = at < setup.servers;
            let expect = if server { setup.servers } else { 0 };
            nodes.push(new_node(&setup, at, server, expect, &mut rng));
        }
        Self {
            now: 0,
            nodes,
            net: Net::default(),
            rng,
            trace: Trace::default(),
            history: Vec::new(),
            seen: Vec::new(),
            logs: Logs::default(),
            supervised: false,
            sync_time: (MS / 2, 4 * MS),
            install_time: 0,
            mass_failure_brake: false,
            production: false,
            discovery: Discovery::new(setup.seed),
            chat: None,
            traffic: Traffic::default(),
            links: super::federation::Links::default(),
            firewalled: BTreeSet::new(),
            gossip_minority: BTreeSet::new(),
            roster: None,
            costs: None,
            setup,
            hosts: BTreeMap::new(),
            sequence: 0,
            queue: BTreeMap::new(),
            leaders_seen: BTreeSet::new(),
            publications: 0,
        }
    }

    /// A cluster whose machines have just been started.
    pub fn started(setup: Setup) -> Self {
        let mut world = Self::new(setup);
        world.start_all();
        world
    }

    pub fn start_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.start(node);
        }
    }

    /// Schedules an event for the node's current process. It is dropped if that process ends first.
    pub(super) fn schedule(&mut self, when: u64, node: usize, event: SimEvent) {
        let life = self.nodes[node].life;
        self.sequence += 1;
        self.queue.insert((when.max(self.now), self.sequence), (node, life, event));
    }

    /// Schedules an event for any process that runs on the node then.
    pub(super) fn schedule_for_node(&mut self, when: u64, node: usize, event: SimEvent) {
        self.sequence += 1;
        self.queue.insert((when.max(self.now), self.sequence), (node, 0, event));
    }

    /// Schedules an event for one process only.
    pub(super) fn schedule_for_process(&mut self, when: u64, node: usize, life: u64, event: SimEvent) {
        self.sequence += 1;
        self.queue.insert((when.max(self.now), self.sequence), (node, life, event));
    }

    pub(super) fn observe(&mut self, node: usize, sight: Observation) {
        self.seen.push(Seen { at: self.now, node, sight });
    }

    /// The node that has this address now.
    pub(super) fn node_at(&self, ip: IpAddr) -> Option<usize> {
        let unmoved = initial_node_at(ip).filter(|at| self.nodes.get(*at).is_some_and(|node| node.ip == ip));
        unmoved.or_else(|| self.nodes.iter().position(|node| node.ip == ip))
    }

    pub(super) fn gossip_reaches(&self, from: usize, to: usize) -> bool {
        let is_same_side = self.gossip_minority.contains(&from) == self.gossip_minority.contains(&to);
        is_same_side && !self.firewalled.contains(&to) && self.nodes[to].gossips
    }

    pub(super) fn process_mut(&mut self, node: usize) -> Option<&mut Process> {
        self.nodes[node].process.as_mut()
    }

    /// Runs until this time, in ns.
    pub(crate) fn run_to(&mut self, until: u64) {
        while let Some(entry) = self.queue.first_entry() {
            let (when, _) = *entry.key();
            if when > until {
                break;
            }
            let (node, life, event) = entry.remove();
            self.now = self.now.max(when);
            let target = &self.nodes[node];
            if life != 0 && target.life != life {
                continue;
            }
            // A paused process loses nothing: its events wait until it resumes.
            if target.paused_until > self.now {
                let resume = target.paused_until;
                self.schedule_for_process(resume, node, life, event);
                continue;
            }
            self.enqueue(node, event);
            self.tick_discovery();
        }
        self.now = self.now.max(until);
    }

    pub fn run(&mut self, span: u64) {
        self.run_to(self.now + span);
    }

    /// Runs in steps of 10 ms until the condition holds, at most `timeout` ns. Returns whether it holds.
    pub fn run_until(&mut self, timeout: u64, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now + timeout;
        while !condition(self) {
            if self.now >= end {
                return false;
            }
            self.run(10 * MS);
        }
        true
    }

    pub(super) fn handle_event(&mut self, node: usize, event: SimEvent) {
        self.trace.mix(&[self.now, node as u64, event.number()]);
        self.count_arrival(node, &event);
        match event {
            SimEvent::Start => {
                if self.nodes[node].process.is_none() && self.nodes[node].wanted {
                    self.start(node);
                }
            }
            SimEvent::Roster => self.update_roster(),
            event if self.nodes[node].process.is_none() => self.handle_without_process(node, event),
            SimEvent::Deliver(lane, event) => self.deliver(node, lane, *event),
            SimEvent::Turn => self.run_turn(node),
            SimEvent::Disk => self.finish_disk_write(node),
            SimEvent::Files(ticket, writes) => self.finish_file_writes(node, ticket, writes),
            SimEvent::Hub(message) => self.handle_hub_message(node, message),
            SimEvent::HubTimer => self.hub_timer(node),
            SimEvent::Request { requester, request } => self.handle_request(node, requester, request),
            SimEvent::Response { id, answer } => self.handle_response(node, id, answer),
            SimEvent::ResendResponse { requester, response } => self.respond(node, requester, response),
            SimEvent::KeepAlive { id, unanswered } => self.keep_alive(node, id, unanswered),
            SimEvent::ResendRequest { id, request } => self.resend(node, id, request),
            SimEvent::Abandoned(requester) => self.abandon(node, Origin::Remote(requester)),
            SimEvent::Timeout { id } => self.time_out(node, id),
            SimEvent::Deadline { id } => self.handle_deadline(node, id),
            SimEvent::GossipRequest { from, life, dial, body } => self.handle_dial(node, from, life, dial, body),
            SimEvent::Frame { from, pipe } => self.deliver_frame(node, from, pipe),
            SimEvent::BackoffEnded(peer) => self.allow_retry(node, peer),
            SimEvent::Cpu => self.run_job(node),
            SimEvent::Poll(task) => self.poll_queued(node, task),
            SimEvent::Upkeep => self.charge_upkeep(node),
            SimEvent::Members(members) => self.set_members(node, members),
        }
    }

    /// Passes an event to the agent, whose turn follows shortly.
    pub(super) fn deliver(&mut self, node: usize, lane: Lane, event: Event) {
        let wait = self.rng.below(MS / 10);
        let Some(process) = self.process_mut(node) else { return };
        process.push(lane, event);
        self.request_turn(node, self.now + wait);
    }

    /// Schedules a turn, unless an earlier one is due.
    pub(super) fn request_turn(&mut self, node: usize, when: u64) {
        let Some(process) = self.process_mut(node) else { return };
        if process.turn_at.is_none_or(|turn| turn > when) {
            process.turn_at = Some(when);
            self.schedule(when, node, SimEvent::Turn);
        }
    }

    /// Runs one turn of the agent's event loop: handles its mailbox and timers, and carries out the effects.
    fn run_turn(&mut self, node: usize) {
        let now = self.nodes[node].local_now(self.now);
        let world_now = self.now;
        let Some(process) = self.process_mut(node) else { return };
        // An earlier turn replaced this one, which stayed in the queue.
        if process.turn_at.is_none_or(|turn| turn > world_now) {
            return;
        }
        process.turn_at = None;
        let _span = tracing::info_span!("turn", node, ms = world_now / MS).entered();
        let mut effects = Vec::new();
        for lane in 0..process.inbox.len() {
            while let Some(event) = process.inbox[lane].pop_front() {
                process.agent.step(now, event, &mut effects);
            }
        }
        process.agent.finish(now, &mut effects);
        for effect in effects {
            if self.nodes[node].process.is_none() {
                return;
            }
            self.charge_effect(node, &effect);
            self.apply_effect(node, effect);
        }
        self.record_election(node);
        self.schedule_turn(node);
    }

    fn schedule_turn(&mut self, node: usize) {
        let now = self.nodes[node].local_now(self.now);
        let clock = self.nodes[node].clock;
        let earliest = self.now + 1;
        let Some(process) = self.process_mut(node) else { return };
        let deadline = process.agent.deadline().unwrap_or(now + TURN_INTERVAL_MAX).min(now + TURN_INTERVAL_MAX);
        self.request_turn(node, clock.when(deadline).max(earliest));
    }

    /// Starts a machine.
    pub fn start(&mut self, node: usize) {
        let rng = self.rng.split();
        let now = self.now;
        if self.nodes[node].process.is_some() {
            return;
        }
        self.trace.mix(&[now, node as u64, 100]);
        let mut facts = self.nodes[node].facts(node, self.production);
        facts.config.join.retry_join =
            self.nodes[node].retry_join.clone().unwrap_or_else(|| self.default_retry_join(node));
        facts.config.mass_failure_brake = self.mass_failure_brake;
        facts.config.notify.extend(self.chat().map(|chat| chat.block.clone()));
        if let Err(problem) = self.nodes[node].start(facts, now, rng, &mut self.logs, node) {
            self.trace.text(&problem);
            self.observe(node, Observation::Dead(problem));
            if self.supervised {
                self.start_later(node, 2 * SECOND);
            }
            return;
        }
        if let Some(cluster) = self.nodes[node].process.as_ref().and_then(|process| process.hello.cluster) {
            self.observe(node, Observation::Cluster(cluster));
        }
        if let Some(process) = self.process(node).filter(|_| self.costs.is_some()) {
            process.host.is_charged.store(true, Ordering::Relaxed);
            self.charge_upkeep(node);
        }
        if let Some((process, chat)) = self.process(node).zip(self.chat.clone()) {
            process.host.chat.get_or_init(|| chat);
        }
        self.schedule_turn(node);
        self.start_wan_tasks(node);
        self.start_tasks(node);
        if let Some(lineage) = self.nodes[node].lineage.filter(|_| !self.nodes[node].peers.is_empty()) {
            self.set_cluster(node, lineage);
        }
    }

    /// Kills a process. `power` makes it a power failure, in which a random part of the unsynced data is lost.
    pub fn crash(&mut self, node: usize, power: bool) {
        self.trace.mix(&[self.now, node as u64, 101, u64::from(power)]);
        let mut process = self.nodes[node].process.take();
        if let Some(process) = &mut process {
            self.fail_requests_to(node, process);
            if power && !process.writing.is_empty() {
                // The power fails in the middle of a transaction.
                self.nodes[node].disk.doom(self.rng.below(24));
                let _ = super::effects::write(process);
            }
            self.nodes[node].life += 1;
            if !power {
                self.nodes[node].disk.kill();
            }
        }
        if power {
            let mut rng = self.rng.split();
            self.nodes[node].disk.crash(&mut rng);
            self.nodes[node].boots.push(self.now);
        }
        let outbox = process.as_ref().filter(|_| !power).map(|process| Arc::clone(&process.host.outbox));
        // Drop the process only after the disk has failed: closing a log store normally writes and syncs once more.
        drop(process);
        // The kernel closes the streams of a killed process.
        if let Some(outbox) = outbox {
            self.send_frames(node, &outbox);
        }
        self.nodes[node].paused_until = 0;
    }

    /// Starts a machine again after a while.
    pub fn start_later(&mut self, node: usize, wait: u64) {
        self.schedule_for_node(self.now + wait, node, SimEvent::Start);
    }

    /// Empties the log of a dead server; its identity and registrations stay.
    pub fn wipe_log(&mut self, node: usize) {
        self.nodes[node].disk.wipe();
    }

    /// Empties the whole directory of a dead machine: it comes back as another node with the same name.
    pub fn wipe(&mut self, node: usize) {
        let id = self.rng.uuid();
        let node = &mut self.nodes[node];
        node.disk.wipe();
        node.records.clear();
        node.peers.clear();
        node.wan_peers.clear();
        node.hold = None;
        node.cache_file = Arc::default();
        node.boot_file = Arc::default();
        node.id = id;
        node.starts = 0;
    }

    /// Renames a dead machine. Its directory stays, as with a container that has a volume.
    pub fn rename(&mut self, node: usize, name: &str) {
        let node = &mut self.nodes[node];
        node.formerly.push(std::mem::replace(&mut node.name, name.to_owned()));
    }

    /// Adds a machine, which joins the existing cluster.
    pub fn add(&mut self, server: bool) -> usize {
        let at = self.nodes.len();
        let node = new_node(&self.setup, at, server, 0, &mut self.rng);
        self.nodes.push(node);
        self.start(at);
        at
    }

    /// Has an agent read its files again.
    pub(super) fn reload(&mut self, node: usize) {
        let config = self.nodes[node].facts(node, self.production).config;
        // The wall-clock offset can be 0, since a reload ignores it.
        let owned = Box::new(self.nodes[node].owned_settings(&config, 0));
        self.deliver(node, Lane::Disk, Event::Configure { ticket: u64::MAX, owned, shown: config.debug });
    }

    /// Asks an agent to leave; it is not started again.
    pub fn leave(&mut self, node: usize) {
        self.nodes[node].wanted = false;
        self.call(node, Method::Put, "/v1/agent/leave", "");
    }

    /// A node's default `retry_join`: the other servers, or without gossip their DNS name or the load balancer.
    fn default_retry_join(&self, node: usize) -> Vec<String> {
        if !self.nodes[node].gossips {
            let is_direct = !self.nodes[node].is_behind_balancer;
            return vec![if is_direct { SERVERS_NAME.to_owned() } else { BALANCER.to_string() }];
        }
        self.other_servers(node).map(|server| server.gossip_address().to_string()).collect()
    }

    /// The servers that ought to run in the datacenter of a node.
    pub(super) fn other_servers(&self, node: usize) -> impl Iterator<Item = &Node> {
        let others =
            self.nodes.iter().enumerate().filter(move |(at, other)| *at != node && other.server && other.wanted);
        others.map(|(_, other)| other).filter(move |other| other.datacenter == self.nodes[node].datacenter)
    }

    /// Moves a dead machine to another address.
    pub fn move_to(&mut self, node: usize, ip: IpAddr) {
        self.nodes[node].ip = ip;
    }

    /// Blocks or admits the datagrams and new gossip connections that are sent to a client agent.
    pub fn block_inbound(&mut self, node: usize, blocked: bool) {
        if blocked {
            self.firewalled.insert(node);
        } else {
            self.firewalled.remove(&node);
        }
    }

    /// Stops a process for a while, as SIGSTOP does.
    pub fn pause(&mut self, node: usize, span: u64) {
        self.trace.mix(&[self.now, node as u64, 102, span]);
        self.nodes[node].paused_until = self.now + span;
    }

    /// The process of a node, if it is running.
    pub fn process(&self, node: usize) -> Option<&Process> {
        self.nodes[node].process.as_ref()
    }

    /// The server that considers itself the ready leader of the newest epoch.
    pub fn leader(&self) -> Option<usize> {
        let leading = self.nodes.iter().enumerate().filter_map(|(at, node)| {
            let view = &node.process.as_ref()?.view;
            view.leading.then_some((view.epoch, at))
        });
        leading.max().map(|(_, at)| at)
    }

    /// Handles an agent that exits by itself.
    pub(super) fn handle_exit(&mut self, node: usize, why: String) {
        self.observe(node, Observation::Ended(why));
        self.stop_tasks(node);
        self.crash(node, false);
        if self.supervised {
            self.start_later(node, 2 * SECOND);
        }
    }
}

pub(super) fn new_node(setup: &Setup, at: usize, server: bool, expect: usize, rng: &mut Rng) -> Node {
    let drift_range = 2 * setup.drift + 1;
    let drift = i64::try_from(rng.below(drift_range)).unwrap_or(0) - i64::try_from(setup.drift).unwrap_or(0);
    Node {
        name: if server { format!("server-{at}") } else { format!("client-{at}") },
        formerly: Vec::new(),
        id: rng.uuid(),
        ip: ip(at),
        server,
        expect: u32::try_from(expect).unwrap_or(0),
        algorithm: setup.algorithm,
        consensus: setup.consensus.clone(),
        session_ttl_exact: setup.session_ttl_exact,
        disk: ByteDisk::default(),
        records: BTreeMap::new(),
        starts: 0,
        peers: Vec::new(),
        clock: Clock {
            start: Instant::BOOT.0 + SECOND + rng.below(3_600 * SECOND),
            drift: bug::drift(setup.bug, drift),
        },
        life: 0,
        paused_until: 0,
        wanted: true,
        process: None,
        varies_dns: true,
        gossips: true,
        is_behind_balancer: false,
        boots: Vec::new(),
        boot_file: Arc::default(),
        services: Vec::new(),
        datacenter: None,
        primary: 0,
        wan_peers: Vec::new(),
        lineage: None,
        history: lictor_gossip::ClusterHistory::default(),
        hold: None,
        level: None,
        date_error_ms: drift % 200,
        reconnect_timeout: std::time::Duration::from_secs(72 * 3600),
        invitation: None,
        gossip_keys: Vec::new(),
        retry_join: None,
        join_rounds: Vec::new(),
        bug: setup.bug,
        cache_file: Arc::default(),
    }
}

/// The initial address of the machine with this number.
fn ip(at: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from_bits(FIRST_IP.to_bits().saturating_add(u32::try_from(at).unwrap_or(u32::MAX))))
}

/// The inverse of [`ip`].
fn initial_node_at(ip: IpAddr) -> Option<usize> {
    let IpAddr::V4(ip) = ip else { return None };
    usize::try_from(ip.to_bits().checked_sub(FIRST_IP.to_bits())?).ok()
}

impl SimEvent {
    /// The number of this kind of event, for the trace.
    const fn number(&self) -> u64 {
        match self {
            Self::Deliver(..) => 1,
            Self::Turn => 2,
            Self::Disk => 3,
            Self::Files(..) => 4,
            Self::Hub(_) => 5,
            Self::HubTimer => 6,
            Self::Request { .. } => 7,
            Self::Response { .. } | Self::Timeout { .. } => 8,
            Self::KeepAlive { .. } => 9,
            Self::Deadline { .. } => 10,
            Self::Abandoned(_) => 11,
            Self::GossipRequest { .. } => 12,
            Self::BackoffEnded(_) => 16,
            Self::Start => 17,
            Self::ResendResponse { .. } => 18,
            Self::Frame { .. } => 19,
            Self::ResendRequest { .. } => 20,
            Self::Cpu => 21,
            Self::Poll(_) => 22,
            Self::Upkeep => 23,
            Self::Roster => 24,
            Self::Members(_) => 25,
        }
    }
}

/// The number of an effect's kind, for the trace.
pub(super) const fn effect_number(effect: &Effect) -> u64 {
    match effect {
        Effect::Packet { .. } => 1,
        Effect::Dial { .. } => 2,
        Effect::GossipAnswer { .. } => 3,
        Effect::Envelope { .. } => 4,
        Effect::Bootstrap { .. } => 5,
        Effect::Cluster(_) => 6,
        Effect::Store(_) => 7,
        Effect::Probe { .. } => 8,
        Effect::StopProbe { .. } => 9,
        Effect::Persist { .. } => 10,
        Effect::Publish { .. } => 11,
        Effect::PublishLocal(_) => 12,
        Effect::Answer { .. } => 13,
        Effect::Fetch { .. } => 14,
        Effect::Push { .. } => 15,
        Effect::Exit(_) => 16,
        Effect::Retire(_) => 17,
        Effect::Told { .. } => 18,
        Effect::KeepKeys(_) => 19,
        Effect::ConfirmServer(_) => 20,
        Effect::Conditions(_) => 21,
        Effect::Wan(_) => 22,
        Effect::Report { .. } => 23,
        Effect::Digest(_) => 24,
        Effect::Lineage(_) => 25,
        Effect::KeepHistory(_) => 26,
        Effect::KeepHold(_) => 27,
        Effect::MarkDuplicate(_) => 28,
        Effect::ListJob(_) => 29,
        Effect::ServersChanged => 30,
        Effect::PublishDenied(_) => 31,
        Effect::PublishWithdrawn(_) => 32,
        Effect::SaveReplaced(_) => 33,
    }
}
