//! The faults of a simulation run, one function each. Every combination is survivable: a log or a voter is permanently
//! lost only while the cluster is healthy.

mod leader;
mod restore;

use super::simulation::{Corruption, Simulation};
use super::world::{MS, SECOND};
use lictor_core::server::replica::Replica;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// A kind of fault.
pub(super) struct Fault {
    pub(super) name: &'static str,
    pub(super) weight: u64,
    /// Injects the fault. `false` if that is impossible now; then everything is repaired instead.
    pub(super) inject: fn(&mut Simulation) -> bool,
}

const fn fault(name: &'static str, weight: u64, inject: fn(&mut Simulation) -> bool) -> Fault {
    Fault { name, weight, inject }
}

pub(super) static FAULTS: &[Fault] = &[
    fault("crash", 4, crash),
    fault("crash-leader", 4, crash_leader),
    fault("blackout", 2, blackout),
    fault("isolate", 4, isolate),
    fault("split", 2, split),
    fault("one-way", 3, one_way),
    fault("pause", 4, pause),
    fault("bad-network", 3, bad_network),
    fault("full-disk", 2, full_disk),
    fault("full-leader-disk", 3, leader::full_disk),
    fault("multiplier", 2, multiplier),
    fault("isolate-slow-leader", 2, leader::isolate_slow),
    fault("slow-disk", 3, slow_disk),
    fault("failed-sync", 2, failed_sync),
    fault("move", 3, move_away),
    fault("reuse-address", 3, reuse_address),
    fault("rename", 2, rename),
    fault("timeouts", 3, timeouts),
    fault("client-leaves", 2, client_leaves),
    fault("client-returns", 3, client_returns),
    fault("client-restarts", 4, client_restarts),
    fault("outdated-server", 3, outdated_server),
    fault("restore", 6, restore::restore),
    fault("client-wiped", 1, client_wiped),
    fault("server-joins", 2, server_joins),
    fault("server-leaves", 3, server_leaves),
    fault("server-wiped", 4, server_wiped),
    fault("rot", 4, corrupt_disk),
    fault("damaged-log-end", 4, leader::damage_log_end),
    fault("stop-leader", 2, leader::stop),
    fault("heal", 5, |_| false),
];

/// The names of all kinds of faults.
pub fn names() -> impl Iterator<Item = &'static str> {
    FAULTS.iter().map(|fault| fault.name)
}

impl Simulation {
    fn pick(&mut self, from: &[usize]) -> Option<usize> {
        let at = self.below(from.len());
        from.get(at).copied()
    }

    fn machines(&self, server: bool) -> Vec<usize> {
        self.wanted().filter(|(_, node)| node.server == server).map(|(at, _)| at).collect()
    }

    fn random_node(&mut self) -> Option<usize> {
        let all: Vec<usize> = self.wanted().map(|(at, _)| at).collect();
        self.pick(&all)
    }

    fn random_server(&mut self) -> Option<usize> {
        let all = self.machines(true);
        self.pick(&all)
    }

    fn random_running(&mut self, server: bool) -> Option<usize> {
        let mut all = self.machines(server);
        all.retain(|at| self.world.nodes[*at].process.is_some());
        self.pick(&all)
    }

    fn random_downtime(&mut self) -> u64 {
        SECOND / 2 + self.rng.below(6 * SECOND)
    }

    /// Whether the cluster is healthy and no damaged disk is still undetected, since that may turn out to be a lost
    /// log.
    fn is_intact(&self) -> bool {
        self.is_healthy() && self.corruptions.iter().all(|corruption| corruption.emptied.is_some())
    }

    /// Whether nothing is broken, and the voters are exactly the running servers with their current logs.
    fn is_healthy(&self) -> bool {
        let world = &self.world;
        let is_awake = |(_, node): (usize, &super::Node)| node.process.is_some() && node.paused_until <= world.now;
        if !world.net.cut.is_empty() || world.net.loss > 0 || !self.wanted().all(is_awake) {
            return false;
        }
        let leader = world.leader().and_then(|leader| world.process(leader));
        let Some(status) = leader.and_then(|leader| leader.agent.role()?.replica()).map(Replica::status) else {
            return false;
        };
        let servers = self.wanted().filter(|(_, node)| node.server);
        let engines: BTreeSet<_> = servers.filter_map(|(_, node)| node.process.as_ref()?.engine).collect();
        let votes: BTreeSet<_> = status.members.voters.iter().map(|voter| voter.engine).collect();
        let is_caught_up = |engine| status.progress.get(engine).is_some_and(|held| held.0 + 20 >= status.committed.0);
        votes == engines && status.members.learners.is_empty() && votes.iter().all(is_caught_up)
    }

    fn unused_address(&mut self) -> IpAddr {
        self.moves += 1;
        IpAddr::V4(Ipv4Addr::new(10, 0, 1, self.moves))
    }

    /// Kills a node or cuts its power, and schedules its restart.
    fn crash_and_restart(&mut self, node: usize, role: &str) {
        let power = self.rng.below(2) == 0;
        let wait = self.random_downtime();
        let how = if power { "loses power" } else { "is killed" };
        self.note(format!("{role} {node} {how}, back after {} ms", wait / MS));
        self.world.crash(node, power);
        self.world.start_later(node, wait);
    }
}

fn crash(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_node() else { return false };
    sim.crash_and_restart(node, "node");
    true
}

/// All clients that wait for a response of one agent give up at once.
fn timeouts(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_node() else { return false };
    let waits = |(_, op): &(usize, &super::Op)| op.node == node && op.ended.is_none();
    let waiting: Vec<usize> = sim.world.history.iter().enumerate().filter(waits).map(|(op, _)| op).collect();
    sim.note(format!("{} clients of node {node} give up", waiting.len()));
    for op in waiting {
        sim.world.give_up(op);
    }
    true
}

fn crash_leader(sim: &mut Simulation) -> bool {
    let Some(leader) = sim.world.leader() else { return false };
    sim.crash_and_restart(leader, "leader");
    true
}

fn blackout(sim: &mut Simulation) -> bool {
    sim.note("every server loses power".to_owned());
    for node in sim.machines(true) {
        sim.world.crash(node, true);
        let wait = sim.rng.below(2 * SECOND);
        sim.world.start_later(node, wait);
    }
    true
}

fn isolate(sim: &mut Simulation) -> bool {
    let Some(server) = sim.random_server() else { return false };
    let others: Vec<usize> = sim.machines(true).into_iter().filter(|other| *other != server).collect();
    sim.note(format!("server {server} is cut off from the other servers"));
    sim.world.net.partition(&[&[server], &others]);
    true
}

fn split(sim: &mut Simulation) -> bool {
    let mut left = Vec::new();
    let mut right = Vec::new();
    for node in 0..sim.world.nodes.len() {
        if sim.rng.below(2) == 0 { left.push(node) } else { right.push(node) }
    }
    sim.note(format!("the nodes {left:?} and {right:?} do not hear each other"));
    sim.world.net.partition(&[&left, &right]);
    true
}

fn one_way(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_node() else { return false };
    let is_inbound = sim.rng.below(2) == 0;
    sim.note(format!("nothing {} node {node}", if is_inbound { "reaches" } else { "leaves" }));
    let others = (0..sim.world.nodes.len()).filter(|other| *other != node);
    sim.world.net.cut.extend(others.map(|other| if is_inbound { (other, node) } else { (node, other) }));
    true
}

fn pause(sim: &mut Simulation) -> bool {
    let node = if sim.rng.below(2) == 0 { sim.world.leader() } else { sim.random_node() };
    let Some(node) = node else { return false };
    let span = sim.random_downtime();
    sim.note(format!("node {node} stops for {} ms", span / MS));
    sim.world.pause(node, span);
    true
}

fn bad_network(sim: &mut Simulation) -> bool {
    sim.world.net.loss = sim.rng.below(30);
    sim.world.net.twice = sim.rng.below(10);
    sim.world.net.delay = (MS, MS + sim.rng.below(120 * MS));
    let net = &sim.world.net;
    let text = format!("{} % lost, {} % doubled, {} ms at most", net.loss, net.twice, net.delay.1 / MS);
    sim.note(format!("the network is bad: {text}"));
    true
}

fn full_disk(sim: &mut Simulation) -> bool {
    let servers = sim.machines(true);
    let full = servers.iter().filter(|server| sim.world.nodes[**server].disk.is_full()).count();
    if full * 2 > servers.len() {
        // Writes already fail, and a whole run in that state would test nothing more.
        return false;
    }
    let Some(server) = sim.random_server() else { return false };
    if sim.below(2) == 0 {
        sim.note(format!("the disk of server {server} is full"));
        sim.world.nodes[server].disk.fill(true);
    } else {
        sim.note(format!("the files of server {server} cannot grow"));
        sim.world.nodes[server].disk.exhaust();
    }
    true
}

fn multiplier(sim: &mut Simulation) -> bool {
    let Some(server) = sim.random_server() else { return false };
    let multiplier = [1, 2, leader::MULTIPLIER_MAX][sim.below(3)];
    sim.note(format!("server {server} restarts with raft_multiplier = {multiplier}"));
    sim.world.crash(server, false);
    sim.world.nodes[server].consensus.multiplier = multiplier;
    sim.world.start(server);
    true
}

fn slow_disk(sim: &mut Simulation) -> bool {
    let Some(server) = sim.random_server() else { return false };
    let by = 50 * MS + sim.rng.below(600 * MS);
    sim.note(format!("each sync of server {server} takes {} ms longer", by / MS));
    sim.world.nodes[server].disk.slow_down(by);
    true
}

fn failed_sync(sim: &mut Simulation) -> bool {
    let Some(server) = sim.random_server() else { return false };
    sim.note(format!("the next sync of server {server} fails"));
    sim.world.nodes[server].disk.fail_sync();
    true
}

fn move_away(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_node() else { return false };
    let wait = sim.random_downtime();
    let to = sim.unused_address();
    sim.note(format!("node {node} is killed and comes back at {to} after {} ms", wait / MS));
    sim.world.crash(node, false);
    sim.world.move_to(node, to);
    sim.world.start_later(node, wait);
    true
}

/// A client machine is switched off, and another one gets its address. The first may return at a new one.
fn reuse_address(sim: &mut Simulation) -> bool {
    let Some(lost) = sim.random_running(false) else { return false };
    let mut others = sim.machines(false);
    others.retain(|other| *other != lost);
    let Some(successor) = sim.pick(&others) else { return false };
    let wait = sim.random_downtime();
    sim.note(format!("client {lost} is switched off, and {successor} reboots at its address after {} ms", wait / MS));
    let address = sim.world.nodes[lost].ip;
    let unused = sim.unused_address();
    sim.world.nodes[lost].wanted = false;
    for (node, to) in [(lost, unused), (successor, address)] {
        sim.world.crash(node, true);
        sim.world.move_to(node, to);
    }
    sim.world.start_later(successor, wait);
    true
}

fn rename(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_node() else { return false };
    let wait = sim.random_downtime();
    let name = format!("node-{node}-{}", sim.world.nodes[node].formerly.len());
    sim.note(format!("node {node} is killed and comes back as {name} after {} ms", wait / MS));
    sim.world.crash(node, false);
    sim.world.rename(node, &name);
    sim.world.start_later(node, wait);
    true
}

fn client_leaves(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_running(false) else { return false };
    sim.note(format!("client agent {node} leaves"));
    sim.world.nodes[node].wanted = false;
    sim.world.terminate(node);
    true
}

fn client_returns(sim: &mut Simulation) -> bool {
    let gone = |(_, node): &(usize, &super::Node)| !node.server && !node.wanted && node.process.is_none();
    let gone: Vec<usize> = sim.world.nodes.iter().enumerate().filter(gone).map(|(at, _)| at).collect();
    let Some(node) = sim.pick(&gone) else { return false };
    sim.note(format!("client agent {node} returns"));
    sim.world.nodes[node].wanted = true;
    sim.world.start(node);
    true
}

/// A restart by SIGTERM: the agent leaves, so its node is removed from the catalog, and its supervisor starts it again.
fn client_restarts(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_running(false) else { return false };
    sim.note(format!("client agent {node} leaves and starts again"));
    sim.world.terminate(node);
    true
}

/// Leaves the client agents with only a server that has missed changes.
fn outdated_server(sim: &mut Simulation) -> bool {
    let Some(server) = sim.random_server() else { return false };
    let others: Vec<usize> = sim.machines(true).into_iter().filter(|other| *other != server).collect();
    let clients = sim.machines(false);
    sim.note(format!("all is repaired, server {server} is cut off, and 6 s later client agents reach no other"));
    sim.heal();
    sim.world.net.partition(&[&[server], &others]);
    for _ in 0..12 {
        if let Some(node) = sim.random_node() {
            sim.service_operation(node);
        }
        sim.world.run(SECOND / 2);
    }
    sim.world.net.partition(&[&clients, &others]);
    true
}

fn client_wiped(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_running(false) else { return false };
    let wait = sim.random_downtime();
    sim.note(format!("client agent {node} is killed and comes back with an empty directory after {} ms", wait / MS));
    sim.world.crash(node, true);
    sim.world.wipe(node);
    sim.world.start_later(node, wait);
    true
}

fn server_joins(sim: &mut Simulation) -> bool {
    if sim.machines(true).len() >= 6 || !sim.is_healthy() {
        return false;
    }
    let node = sim.world.add(true);
    sim.note(format!("server {node} joins"));
    true
}

fn server_leaves(sim: &mut Simulation) -> bool {
    if sim.machines(true).len() < 4 || !sim.is_healthy() {
        return false;
    }
    let Some(node) = sim.random_running(true) else { return false };
    sim.note(format!("server {node} leaves"));
    sim.world.nodes[node].wanted = false;
    sim.world.terminate(node);
    true
}

fn server_wiped(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_running(true).filter(|_| sim.is_intact()) else { return false };
    let whole = sim.rng.below(2) == 0;
    let wait = sim.random_downtime();
    let what = if whole { "directory" } else { "log" };
    sim.note(format!("server {node} is killed and comes back with an empty {what} after {} ms", wait / MS));
    sim.world.crash(node, true);
    if whole {
        sim.world.wipe(node);
    } else {
        sim.world.wipe_log(node);
    }
    sim.world.start_later(node, wait);
    true
}

fn corrupt_disk(sim: &mut Simulation) -> bool {
    let Some(node) = sim.random_running(true).filter(|_| sim.is_intact()) else { return false };
    let wait = sim.random_downtime();
    sim.world.crash(node, false);
    let sectors: Vec<usize> = {
        let count = 1 + sim.below(8);
        let disk = sim.world.nodes[node].disk.clone();
        (0..count).map(|_| disk.rot(&mut sim.rng)).collect()
    };
    sim.note(format!("server {node} is killed, its sectors {sectors:?} rot, back after {} ms", wait / MS));
    sim.corruptions.push(Corruption { node, since: sim.world.now, emptied: None });
    sim.world.start_later(node, wait);
    true
}
