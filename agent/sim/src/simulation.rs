//! A simulation run has four phases. Random faults are injected while clients send requests. Then the faults end, and
//! the cluster must recover. Then one fault is held (`held`). Last, the notifications must become current (`chat`).

use super::applications::Applications;
use super::bug::Bug;
use super::fault::FAULTS;
use super::held::survey::Survey;
use super::history::{Observation, OpKind, OpResult, ReadMode, Seen};
use super::invariant;
use super::node::Node;
use super::revocation::Revocation;
use super::world::{MS, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_catalog::Status;
use lictor_catalog::model::SERF_HEALTH;
use lictor_consensus::{Algorithm, Config};
use lictor_gossip::{Member, MemberStatus};
use std::collections::BTreeMap;

const KEYS: u64 = 12;
/// The recovery phase lasts from `RECOVERY_MIN` to `RECOVERY_MAX` ns. It ends when the cluster has converged.
const RECOVERY_MAX: u64 = 180 * SECOND;
const RECOVERY_MIN: u64 = 35 * SECOND;
/// Maximum time until a node that a fault has stopped is restarted, in ns.
const RESTART_DELAY_MAX: u64 = 10 * SECOND;
/// How long token revocations continue after the other faults, in ns, since some invariants apply only without faults.
const REVOCATION_EXTENSION: u64 = 15 * SECOND;
/// Maximum size of the log, in bytes. It is small, so that servers that lag behind are sent a snapshot.
const LOG_BYTES_MAX: usize = 8 << 10;
/// Maximum time to install a snapshot, in ns: as long as for a large one on a busy disk.
const INSTALL_TIME: u64 = 5 * SECOND;

/// The parameters of a simulation run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub algorithm: Algorithm,
    pub seed: u64,
    pub servers: usize,
    pub clients: usize,
    /// Duration of the fault phase, in ns.
    pub rage: u64,
    /// A known bug to inject into every node.
    pub bug: Option<Bug>,
}

impl Plan {
    /// The plan of a seed. Every tenth seed has 5 servers and 20 client agents, the others are smaller.
    pub fn of(algorithm: Algorithm, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x0091_a27e);
        let (servers, clients) = match seed % 10 {
            0 => (5, 20),
            _ => ([3, 3, 3, 4, 5][usize::try_from(rng.below(5)).unwrap_or(0)], 1 + rng.below(5)),
        };
        Self { algorithm, seed, servers, clients: usize::try_from(clients).unwrap_or(1), rage: 40 * SECOND, bug: None }
    }

    /// Executes the simulation run.
    pub fn run(self) -> Simulation {
        let setup = Setup::new(self.algorithm, self.seed, self.servers, self.clients);
        let session_ttl_exact = self.seed.is_multiple_of(2);
        // With half of the seeds, servers that lag behind are sent a snapshot at once.
        let trailing_entries = if self.seed.is_multiple_of(2) { 0 } else { Config::default().trailing_entries };
        let consensus = Config { log_bytes_max: LOG_BYTES_MAX, trailing_entries, ..setup.consensus };
        let mut world = World::new(Setup { bug: self.bug, consensus, session_ttl_exact, ..setup });
        // Turn the brake on in half of the clusters that are large enough for a mass failure.
        world.mass_failure_brake = self.seed.is_multiple_of(20);
        world.add_unreliable_chat();
        // Three of eleven client agents have no gossip, and half of those are behind a load balancer.
        for (number, node) in (0..).zip(&mut world.nodes) {
            node.gossips = node.server || (self.seed % 11 + 4 * number) % 11 >= 3;
            node.is_behind_balancer = (self.seed / 11 + number).is_multiple_of(2);
        }
        // Four seeds of seven use ACLs and certificates. The modulus is coprime to the others here, so all combinations
        // occur.
        if self.seed % 7 >= 3 {
            world.start_production();
        } else {
            world.start_all();
        }
        world.supervised = true;
        world.install_time = if self.seed.is_multiple_of(3) { 0 } else { INSTALL_TIME };
        let mut sim = Simulation::new(self.seed, world, Vec::new());
        sim.world.run_until(30 * SECOND, |world| world.leader().is_some());
        if sim.world.production {
            // Client agents get their certificates.
            sim.world.run(2 * SECOND);
        }
        sim.world.start_deploys();
        sim.world.discovery.applications = Some(Applications::new(self.seed));
        for node in 0..self.servers + self.clients {
            sim.register(node);
        }
        sim.world.run(2 * SECOND);
        if sim.world.production {
            let end = sim.world.now + self.rage + REVOCATION_EXTENSION;
            sim.world.discovery.revocation = Some(Revocation::new(self.seed, end));
        }
        sim.run_faults(self.rage);
        sim.run_recovery();
        sim.run_held_fault();
        sim.run_quiet_phase();
        sim
    }
}

/// The death of one node in a healthy cluster.
#[derive(Clone, Copy, Debug)]
pub struct Death {
    pub node: usize,
    pub died: u64,
    /// When the leader's catalog first showed it as critical.
    pub critical: Option<u64>,
}

/// A log store that was damaged while its server was down.
pub(super) struct Corruption {
    pub(super) node: usize,
    pub(super) since: u64,
    /// When the operator wiped the log store, if the server refused to start with the damage.
    pub(super) emptied: Option<u64>,
}

/// A finished simulation run, with its final state.
pub struct Simulation {
    pub seed: u64,
    pub world: World,
    /// A timestamped description of each injected fault.
    pub plan: Vec<String>,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// When the recovery phase began, in ns.
    pub calm: u64,
    pub death: Option<Death>,
    pub(super) rng: Rng,
    /// RNG of the clients that lock keys. It is separate, so that the other clients and the faults do not depend on
    /// them.
    pub(super) lock_rng: Rng,
    pub(super) corruptions: Vec<Corruption>,
    /// Members that the operator forced to leave, and when last.
    forced_to_leave: BTreeMap<String, u64>,
    /// Number of machines that moved to another address.
    pub(super) moves: u8,
    /// The agents' DNS answers and troubles before, during and after the fault of the last phase.
    pub(super) surveys: Vec<Survey>,
}

impl Simulation {
    fn new(seed: u64, world: World, plan: Vec<String>) -> Self {
        let rng = Rng::new(seed ^ 0x5707_3a11);
        let lock_rng = Rng::new(seed ^ 0x10c4_e125);
        let faults = BTreeMap::new();
        let forced_to_leave = BTreeMap::new();
        Self {
            seed,
            world,
            plan,
            faults,
            calm: 0,
            death: None,
            rng,
            lock_rng,
            corruptions: Vec::new(),
            forced_to_leave,
            moves: 0,
            surveys: Vec::new(),
        }
    }

    /// Runs only the recovery phase, for `calm` ns, on a `world` whose faults are described in `plan`.
    pub fn over(seed: u64, world: World, plan: Vec<String>, calm: u64) -> Self {
        let mut sim = Self::new(seed, world, plan);
        sim.end_faults();
        sim.world.run(calm);
        sim
    }

    /// The nodes that are meant to run, whether or not they are running now.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.world.nodes.iter().enumerate().filter(|(_, node)| node.wanted)
    }

    /// Whether an observation was made on a server with a damaged log store.
    pub(crate) fn damaged(&self, seen: &Seen) -> bool {
        let is_during = |corruption: &Corruption| {
            corruption.since <= seen.at && corruption.emptied.is_none_or(|emptied| seen.at <= emptied)
        };
        self.corruptions.iter().any(|corruption| corruption.node == seen.node && is_during(corruption))
    }

    /// Records a fault in the trace and in the run's description.
    pub(super) fn note(&mut self, description: String) {
        self.world.trace.text(&description);
        self.plan.push(format!("{:>8.3} s  {description}", self.world.now as f64 / SECOND as f64));
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap_or(0)
    }

    /// Registers a service with a passing check on a node.
    fn register(&mut self, node: usize) {
        let body = format!(r#"{{"Name":"web","ID":"web-{node}","Port":80,"Check":{{"TTL":"1h","Status":"passing"}}}}"#);
        self.world.put_as("web", node, "/v1/agent/service/register", &body);
    }

    /// The fault phase: client operations every few ms, and a fault every few seconds.
    fn run_faults(&mut self, span: u64) {
        let end = self.world.now + span;
        let mut next_fault = self.world.now + self.rng.below(2 * SECOND);
        while self.world.now < end {
            self.client_operation();
            if self.lock_rng.below(3) == 0 {
                self.lock_operation();
            }
            if self.world.now >= next_fault {
                self.inject_fault();
                next_fault = self.world.now + SECOND + self.rng.below(4 * SECOND);
            }
            self.wipe_unrecoverable_log();
            let pause = 5 * MS + self.rng.below(60 * MS);
            self.world.run(pause);
        }
    }

    /// Injects one fault, chosen by weight. If it is impossible now, heals the cluster instead.
    fn inject_fault(&mut self) {
        let mut choice = self.rng.below(FAULTS.iter().map(|fault| fault.weight).sum());
        for fault in FAULTS {
            if choice < fault.weight {
                let is_injected = (fault.inject)(self);
                let name = if is_injected { fault.name } else { "heal" };
                if !is_injected {
                    self.note("the network heals and disks have room".to_owned());
                    self.heal();
                }
                *self.faults.entry(name).or_default() += 1;
                return;
            }
            choice -= fault.weight;
        }
    }

    /// Does one random operation of a client, through any node.
    fn client_operation(&mut self) {
        let node = self.below(self.world.nodes.len());
        let key = format!("key-{}", self.rng.below(KEYS));
        let value = format!("v{}", self.world.history.len());
        match self.rng.below(24) {
            0..7 => self.world.put(node, &key, &value),
            7 => self.world.delete(node, &key),
            8..11 => {
                let index = self.last_modify_index(&key);
                self.world.cas(node, &key, &value, index)
            }
            11..15 => self.world.get(node, &key, ReadMode::Default),
            15 | 16 => self.world.get(node, &key, ReadMode::Consistent),
            17 | 18 => self.world.get(node, &key, ReadMode::Stale),
            19 | 20 => self.service_operation(node),
            _ => {
                let seen = self.world.process(node).map_or(1, |process| process.view.store.index().0.max(1));
                self.world.wait(node, &key, seen, 1_000 + self.rng.below(120_000))
            }
        };
    }

    /// The `ModifyIndex` in the last response about this key; 0 if there was none, or no value.
    fn last_modify_index(&self, key: &str) -> u64 {
        let mut indexes = self.world.history.iter().rev().take(200).filter_map(|op| match (&op.kind, &op.ended) {
            (OpKind::Get { key: theirs, .. }, Some((_, OpResult::Found { modified, .. }))) if theirs == key => {
                Some(*modified)
            }
            _ => None,
        });
        indexes.next().unwrap_or(0)
    }

    pub(super) fn service_operation(&mut self, node: usize) -> usize {
        let extra = self.rng.below(3);
        let (target, body) = match self.rng.below(6) {
            0 | 1 => {
                let port = 1_000 + self.rng.below(9_000);
                let body = format!(r#"{{"Name":"extra","ID":"extra-{extra}","Port":{port}}}"#);
                ("/v1/agent/service/register".to_owned(), body)
            }
            2 => (format!("/v1/agent/service/deregister/extra-{extra}"), String::new()),
            3 => (format!("/v1/agent/check/pass/service:web-{node}"), String::new()),
            4 => (format!("/v1/agent/check/warn/service:web-{node}"), String::new()),
            _ => (format!("/v1/agent/check/fail/service:web-{node}"), String::new()),
        };
        self.world.put_as(if target.contains("/check/") { "web" } else { "extra" }, node, &target, &body)
    }

    /// Empties the log store of a server that refuses to run with the damage, as an operator would.
    fn wipe_unrecoverable_log(&mut self) {
        let refuses = |corruption: &Corruption| {
            let dead = |seen: &Seen| {
                seen.node == corruption.node
                    && seen.at >= corruption.since
                    && matches!(seen.sight, Observation::Dead(_))
            };
            corruption.emptied.is_none()
                && self.world.nodes[corruption.node].process.is_none()
                && self.world.seen.iter().rev().take(64).any(dead)
        };
        let Some(position) = self.corruptions.iter().position(refuses) else { return };
        let node = self.corruptions[position].node;
        self.corruptions[position].emptied = Some(self.world.now);
        self.note(format!("server {node} does not go on with what rotted: it is emptied"));
        self.world.wipe_log(node);
        *self.faults.entry("rot-refused").or_default() += 1;
    }

    pub(super) fn heal(&mut self) {
        self.world.net.heal();
        for node in &self.world.nodes {
            node.disk.fill(false);
            node.disk.slow_down(0);
        }
    }

    fn end_faults(&mut self) {
        self.note("calm".to_owned());
        self.heal();
        self.world.discovery.deployers.clear();
        if let Some(mut chat) = self.world.chat() {
            chat.failures = 0;
            chat.ambiguous = 0;
        }
        if let Some(applications) = &mut self.world.discovery.applications {
            applications.are_replaced = false;
        }
        self.calm = self.world.now;
        for node in 0..self.world.nodes.len() {
            self.world.start_later(node, SECOND);
        }
    }

    /// The recovery phase: ends all faults, waits for convergence, tests failure detection, and reads all keys.
    fn run_recovery(&mut self) {
        self.end_faults();
        self.world.run(5 * SECOND);
        if self.await_convergence(RECOVERY_MAX) {
            self.crash_one_node();
            self.await_convergence(RECOVERY_MAX);
        }
        let rest = (self.calm + RECOVERY_MIN).saturating_sub(self.world.now);
        self.world.run(rest);
        self.final_reads();
    }

    /// Forces members to leave that are gone for good, as an operator would.
    fn force_leave_gone(&mut self) {
        let Some(leader) = self.world.leader() else { return };
        let gone: Vec<String> = self.world.process(leader).map_or_else(Vec::new, |process| {
            let unwanted = |name: &str| self.world.nodes.iter().any(|node| !node.wanted && node.name == name);
            let is_recent =
                |name: &str| self.forced_to_leave.get(name).is_some_and(|at| self.world.now < at + 10 * SECOND);
            // Do not force out a member whose address was reused: it must leave the catalog by itself.
            let is_replaced = |member: &Member| {
                let has_address = |node: &Node| node.gossips && node.gossip_address() == member.address;
                self.wanted().any(|(_, node)| has_address(node))
            };
            let members = process.local.members.iter();
            let dead = members.filter(|member| member.status == MemberStatus::Dead && !is_replaced(member));
            dead.map(|member| member.name.to_string()).filter(|name| unwanted(name) && !is_recent(name)).collect()
        });
        for name in gone {
            self.note(format!("{name} is sent away"));
            self.world.call(leader, Method::Put, &format!("/v1/agent/force-leave/{name}"), "");
            self.forced_to_leave.insert(name, self.world.now);
        }
    }

    /// Runs until the cluster has converged, for at most `timeout` ns. Returns whether it has.
    pub(super) fn await_convergence(&mut self, timeout: u64) -> bool {
        let end = self.world.now + timeout;
        while !invariant::has_converged(self) {
            if self.world.now >= end {
                return false;
            }
            self.wipe_unrecoverable_log();
            self.force_leave_gone();
            self.world.run(SECOND / 2);
        }
        true
    }

    /// Crashes one node of the healthy cluster, measures how long detection takes, and restarts it.
    fn crash_one_node(&mut self) {
        // Wait until all restarts scheduled by the last faults are done, so that none of them restarts the node.
        self.world.run_to(self.calm + RESTART_DELAY_MAX);
        let leader = self.world.leader();
        let candidates: Vec<usize> = self.wanted().map(|(at, _)| at).filter(|at| Some(*at) != leader).collect();
        let node = candidates[self.below(candidates.len())];
        self.note(format!("node {node} dies in the calm"));
        self.world.crash(node, true);
        let died = self.world.now;
        let name = self.world.nodes[node].name.clone();
        let critical = |world: &World| {
            let process = world.leader().and_then(|leader| world.process(leader));
            let health =
                process.and_then(|process| process.view.store.check(&name, SERF_HEALTH).map(|check| check.status));
            health == Some(Status::Critical)
        };
        let is_detected = self.world.run_until(60 * SECOND, critical);
        self.death = Some(Death { node, died, critical: is_detected.then_some(self.world.now) });
        self.world.start(node);
    }

    /// Reads every key once more, on two nodes.
    fn final_reads(&mut self) {
        for number in 0..KEYS {
            let wanted: Vec<usize> = self.wanted().map(|(at, _)| at).collect();
            let first = wanted[self.below(wanted.len())];
            let second = wanted[self.below(wanted.len())];
            let key = format!("key-{number}");
            self.world.get(first, &key, ReadMode::Consistent);
            self.world.get(second, &key, ReadMode::Default);
        }
        let all_ended = |world: &World| world.history.iter().rev().take(64).all(|op| op.ended.is_some());
        self.world.run_until(20 * SECOND, all_ended);
        self.await_convergence(30 * SECOND);
    }
}
