//! Large clusters: what a join wave, a rolling restart and failures cost the servers.
//!
//! Three servers and many client agents. Each client agent has one instance of a service with an HTTP check, and an
//! application that looks up another service in DNS, so the agent subscribes to that one. [`run`] takes one cluster
//! through every [`Scenario`], checks each, and reports its [`Measurement`].

mod application;
mod cluster;
mod convergence;
pub mod recovery;

use crate::SECOND;
use cluster::{Cluster, SERVERS};
use lictor_catalog::Command;
use lictor_consensus::Algorithm;

/// One in this many client agents is restarted or lost at once.
const SHARE: usize = 20;
/// The time within which all client agents of the join wave start.
const WAVE: u64 = 10 * SECOND;
/// How long the steady cluster is observed.
const STEADY: u64 = 60 * SECOND;
/// The time between two scenarios, in which gossip's retransmissions end.
const REST: u64 = 20 * SECOND;

/// What happens to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// All client agents start within ten seconds and register their services.
    JoinWave,
    /// Nothing happens for a minute.
    Steady,
    /// The client agents leave and start again, 5 % at a time; then the servers restart one by one.
    RollingRestart,
    /// 5 % of the client agents' machines stop answering.
    MassFailure,
    /// The leader is killed, and the client agents turn to the other servers.
    ServerDeath,
}

impl Scenario {
    /// In the order in which they run.
    pub const ALL: [Self; 5] =
        [Self::JoinWave, Self::Steady, Self::RollingRestart, Self::MassFailure, Self::ServerDeath];

    fn play(self, cluster: &mut Cluster) -> Result<(), String> {
        let clients: Vec<usize> = (SERVERS..cluster.world.nodes.len()).collect();
        match self {
            Self::JoinWave => {
                for &client in &clients {
                    cluster.start_client(client);
                    cluster.world.run(WAVE / clients.len() as u64);
                }
            }
            Self::Steady => cluster.world.run(STEADY),
            Self::RollingRestart => {
                // Each batch takes at most one instance of a service.
                for batch in 0..SHARE {
                    cluster.restart_clients(clients.iter().copied().skip(batch).step_by(SHARE).collect())?;
                }
                (0..SERVERS).try_for_each(|server| cluster.restart_server(server))?;
            }
            Self::MassFailure => {
                for client in clients.into_iter().step_by(SHARE) {
                    cluster.lose(client);
                }
            }
            Self::ServerDeath => cluster.kill_leader()?,
        }
        Ok(())
    }
}

/// The servers' work from the start of a scenario until the cluster has converged.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub scenario: Scenario,
    /// Log entries, without those of network coordinates.
    pub entries: u64,
    /// The most requests in one second.
    pub peak_requests: u64,
}

/// Runs all scenarios on a cluster of `agents` agents, servers included, and passes each measurement to `report`.
///
/// # Errors
/// When the cluster does not converge, a healthy agent is marked failed, or the steady cluster writes.
pub fn run(algorithm: Algorithm, seed: u64, agents: usize, mut report: impl FnMut(Measurement)) -> Result<(), String> {
    if agents < SERVERS + SHARE {
        return Err(format!("a large cluster has at least {} agents", SERVERS + SHARE));
    }
    let mut cluster = Cluster::start(Cluster::world(algorithm, seed, agents - SERVERS))?;
    for scenario in Scenario::ALL {
        let context = |problem| format!("{scenario:?}, {agents} agents, seed {seed}: {problem}");
        report(measure(&mut cluster, scenario).map_err(context)?);
    }
    Ok(())
}

fn measure(cluster: &mut Cluster, scenario: Scenario) -> Result<Measurement, String> {
    cluster.world.run_to(cluster.world.now.next_multiple_of(SECOND));
    cluster.world.traffic.clear();
    let begun = cluster.world.now;
    let first = cluster.world.logs.commands.len();
    scenario.play(cluster)?;
    cluster.wait(|cluster| convergence::served(cluster, begun))?;
    cluster.wait(|cluster| convergence::complete(cluster, begun))?;

    let written = cluster.world.logs.commands[first..].iter().map(|agreed| &agreed.command);
    let written = Vec::from_iter(written.filter(|command| !matches!(command, Command::Coordinate(_))));
    if let (Scenario::Steady, Some(command)) = (scenario, written.first()) {
        return Err(format!("a steady cluster wrote {command:?}"));
    }
    let entries = written.len() as u64;
    let measurement = Measurement { scenario, entries, peak_requests: cluster.world.peak_requests() };

    cluster.world.run(REST);
    convergence::no_false_failure(cluster, first)?;
    Ok(measurement)
}
