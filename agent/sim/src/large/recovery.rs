//! Whether a cluster whose servers have little time to spare recovers from a fault by itself.
//!
//! The servers are charged for their work, and are slowed until the busiest is at 70 % load before the fault. Besides
//! its service and its look-ups, each client agent has an application with a session, reads and a watch.

use super::application::Application;
use super::cluster::{Cluster, SERVERS};
use super::convergence;
use crate::SECOND;
use crate::cpu::Costs;
use lictor_base::sync::lock;
use lictor_consensus::Algorithm;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The load of the busiest server before the fault, in percent.
const LOAD: u64 = 70;
/// Maximum factor on the servers' CPU costs, in percent; more would make single messages take as long as timeouts. A
/// small cluster gets the rest of its load from outside the simulation.
const COST_PERCENT_MAX: u64 = 2000;
/// Maximum number of agents that run real gossip. A larger cluster uses the cheaper `Roster`.
const GOSSIPING_MAX: usize = 200;
/// The time within which the client agents start: one interval of their heartbeats.
const START: u64 = 2 * SECOND;
/// How long the load is measured.
const SAMPLE: u64 = 15 * SECOND;
/// How long all checks must pass for the cluster to count as recovered, in ns. It covers a renewal of every session.
const STABLE: u64 = 16 * SECOND;
/// Maximum time from the end of the fault until all checks pass, in ns.
const RECOVERY_MAX: u64 = 180 * SECOND;
/// Maximum age of a client cache.
const CACHE_AGE_MAX: u64 = 10 * SECOND;
const OUTAGE: u64 = 600 * SECOND;
/// How long gossip is lost: longer than a session lives without renewals.
const GOSSIP_LOSS: u64 = 90 * SECOND;

/// What the cluster must recover from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The leader is killed, and stays away.
    LeaderDeath,
    /// All servers are killed, and start again after ten minutes.
    ServerOutage,
    /// A third of the client agents cannot gossip with the others for a while. The brake on mass failures must keep all
    /// services and sessions.
    GossipLoss,
    /// As [`Self::ServerOutage`], but the client agents have `disable_gossip`.
    ServerOutageWithoutGossip,
}

/// What a fault did to a cluster.
#[derive(Clone, Debug)]
pub struct Report {
    /// The factor by which the servers' measured CPU costs were scaled, in percent.
    pub cost_percent: u64,
    /// The load of the busiest server before the fault, in percent.
    pub load: u64,
    /// The time from the end of the fault until the catalogs, the caches and all applications were well for good, or
    /// what was still wrong after three minutes.
    pub recovery: Result<Duration, String>,
    /// The most instances that the leader's catalog showed as failed at once. All of them run.
    pub instances_lost: usize,
    pub sessions_lost: u64,
    pub elections: usize,
    pub handshakes: u64,
    /// Most requests that the servers took in one second.
    pub peak_requests: u64,
    pub queue_delay_max: Duration,
}

struct Trial {
    cluster: Cluster,
    /// The applications, each with its node.
    applications: Vec<(usize, Arc<Mutex<Application>>)>,
    instances_lost: usize,
}

/// Injects a fault into a loaded cluster of `agents` agents, servers included.
///
/// # Errors
/// When the cluster is not well before the fault.
pub fn run(algorithm: Algorithm, seed: u64, agents: usize, fault: Fault) -> Result<Report, String> {
    let mut trial = Trial::start(algorithm, seed, agents, fault)?;
    let percent_needed = LOAD * SAMPLE / trial.busiest_time().max(1);
    let cost_percent = percent_needed.min(COST_PERCENT_MAX);
    let other_load = LOAD - LOAD * cost_percent / percent_needed.max(1);
    trial.cluster.world.costs = Some(Costs { percent: cost_percent, other_load, ..Costs::MEASURED });
    let load = 100 * trial.busiest_time() / SAMPLE;
    trial.check().map_err(|problem| format!("at {load} % load, {problem}"))?;

    trial.instances_lost = 0;
    trial.cluster.world.traffic.clear();
    let leaders = trial.cluster.world.leaders_seen.len();
    trial.inject(fault)?;
    let recovery = trial.await_recovery();
    let world = &trial.cluster.world;
    let costs = world.costs.unwrap_or(Costs::MEASURED);
    Ok(Report {
        cost_percent,
        load,
        recovery,
        instances_lost: trial.instances_lost,
        sessions_lost: trial.applications.iter().map(|(_, application)| lock(application).sessions_lost).sum(),
        elections: world.leaders_seen.len() - leaders,
        handshakes: costs.handshakes,
        peak_requests: world.peak_requests(),
        queue_delay_max: Duration::from_nanos(costs.delay_max),
    })
}

impl Trial {
    /// Starts a cluster, and waits until it is steady. Its servers then have the measured CPU costs.
    fn start(algorithm: Algorithm, seed: u64, agents: usize, fault: Fault) -> Result<Self, String> {
        let mut world = Cluster::world(algorithm, seed, agents.saturating_sub(SERVERS));
        // The start is not under test, so the servers are fast until it is over.
        world.costs = Some(Costs { percent: 10, ..Costs::MEASURED });
        world.mass_failure_brake = fault == Fault::GossipLoss;
        if fault == Fault::ServerOutageWithoutGossip {
            world.nodes.iter_mut().for_each(|node| node.gossips = node.server);
        } else if agents > GOSSIPING_MAX {
            world.use_roster();
        }
        let mut trial = Self { cluster: Cluster::start(world)?, applications: Vec::new(), instances_lost: 0 };
        for client in SERVERS..agents {
            trial.cluster.start_client(client);
            let upstream = trial.cluster.upstream(client);
            trial.applications.push((client, Application::start(&mut trial.cluster.world, client, upstream)));
            trial.cluster.world.run(START / agents as u64);
        }
        trial.await_recovery().map_err(|problem| format!("after the start, {problem}"))?;
        trial.cluster.world.costs = Some(Costs::MEASURED);
        Ok(trial)
    }

    /// Runs for [`SAMPLE`], and returns the time that the busiest server has used.
    fn busiest_time(&mut self) -> u64 {
        let world = &mut self.cluster.world;
        for process in world.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.cpu.used = 0;
        }
        world.run(SAMPLE);
        (0..SERVERS).filter_map(|server| world.process(server)).map(|process| process.cpu.used).max().unwrap_or(0)
    }

    fn inject(&mut self, fault: Fault) -> Result<(), String> {
        let world = &mut self.cluster.world;
        match fault {
            Fault::LeaderDeath => self.cluster.kill_leader()?,
            Fault::ServerOutage | Fault::ServerOutageWithoutGossip => {
                (0..SERVERS).for_each(|server| world.crash(server, false));
                world.run(OUTAGE);
                (0..SERVERS).for_each(|server| world.start(server));
            }
            Fault::GossipLoss => {
                world.gossip_minority = (SERVERS..world.nodes.len()).step_by(3).collect();
                (0..GOSSIP_LOSS / SECOND).for_each(|_| self.run_second());
                self.cluster.world.gossip_minority.clear();
            }
        }
        Ok(())
    }

    fn run_second(&mut self) {
        self.cluster.world.run(SECOND);
        self.instances_lost = self.instances_lost.max(convergence::failed_clients(&self.cluster));
    }

    fn await_recovery(&mut self) -> Result<Duration, String> {
        let begun = self.cluster.world.now;
        let mut well_since = begun;
        while self.cluster.world.now < well_since + STABLE {
            self.run_second();
            if let Err(problem) = self.check() {
                well_since = self.cluster.world.now;
                if well_since >= begun + RECOVERY_MAX {
                    return Err(problem);
                }
            }
        }
        Ok(Duration::from_nanos(well_since - begun))
    }

    /// Checks the catalogs, the applications and the caches, and describes the first problem.
    fn check(&self) -> Result<(), String> {
        let world = &self.cluster.world;
        convergence::catalogs(&self.cluster)?;
        let mut problems = self
            .applications
            .iter()
            .filter_map(|(client, application)| lock(application).problem(world.nodes[*client].local_now(world.now)));
        if let Some(problem) = problems.next() {
            return Err(format!("{} applications fail; the first cannot {problem}", 1 + problems.count()));
        }
        convergence::served(&self.cluster, world.now.saturating_sub(CACHE_AGE_MAX))
    }
}
