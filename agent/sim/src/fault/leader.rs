//! Faults of the leader in an otherwise healthy cluster, each with the requests that would expose a wrong reaction.

use crate::simulation::Corruption;
use crate::{MS, Observation, ReadMode, SECOND, Simulation, World};
use lictor_api::call::Method;

/// The highest `raft_multiplier` in a simulation: Consul's default.
pub(super) const MULTIPLIER_MAX: u32 = 5;

/// Repairs network and disks. Returns the leader and a follower if the cluster is healthy then.
fn repair(sim: &mut Simulation) -> Option<(usize, usize)> {
    sim.heal();
    // A server does not vote for one election timeout after its start.
    let slowest = sim.wanted().map(|(_, node)| node.consensus.multiplier).max()?;
    if !sim.is_healthy() {
        return None;
    }
    sim.world.run(u64::from(slowest) * 600 * MS);
    let leader = sim.world.leader()?;
    // This write consumes any sync failure left by an earlier fault, and gives the key an index of its own.
    put(&mut sim.world, leader, "watched");
    sim.world.run(SECOND / 2);
    let mut followers = sim.machines(true);
    followers.retain(|server| *server != leader);
    let follower = sim.pick(&followers)?;
    let status = sim.world.process(leader)?.agent.role()?.replica()?.status();
    let level = status.leading && status.progress.values().all(|index| *index >= status.committed);
    (level && followers.len() >= 2 && sim.is_healthy()).then_some((leader, follower))
}

fn put(world: &mut World, node: usize, key: &str) -> usize {
    world.put(node, key, &format!("v{}", world.history.len()))
}

/// Fills the leader's disk under a write and a blocking query at each server. See `invariant/failover.rs`.
pub(super) fn full_disk(sim: &mut Simulation) -> bool {
    let Some((leader, follower)) = repair(sim) else { return false };
    sim.note(format!("all is repaired, then the disk of leader {leader} is full"));
    let servers = sim.machines(true);
    let world = &mut sim.world;
    let first = world.history.len();
    let index = world.process(leader).map_or(1, |process| process.view.applied.0);
    for server in servers {
        world.wait(server, "watched", index, 60_000);
    }
    world.nodes[leader].disk.fill(true);
    put(world, follower, "probe");
    world.run(SECOND);
    let last = put(world, follower, "watched");
    world.observe(leader, Observation::LeaderDiskFull { operations: first..=last });
    world.run_until(4 * SECOND, |world| world.history[first..].iter().all(|op| op.ended.is_some()));
    true
}

/// Makes a server with a high `raft_multiplier` the leader, cuts it off, and reads there what the others overwrite.
pub(super) fn isolate_slow(sim: &mut Simulation) -> bool {
    let Some((leader, slow)) = repair(sim) else { return false };
    sim.note(format!("all is repaired, then server {slow} restarts with a high multiplier, leads and is cut off"));
    let mut others = sim.machines(true);
    others.retain(|server| *server != slow);
    let world = &mut sim.world;
    world.crash(slow, false);
    world.nodes[slow].consensus.multiplier = MULTIPLIER_MAX;
    world.start(slow);
    world.run_until(3 * SECOND, |world| world.process(slow).is_some_and(|process| process.view.caught_up));
    let transfer = format!("/v1/operator/raft/transfer-leader?id={}", world.nodes[slow].id);
    world.call(leader, Method::Post, &transfer, "");
    world.run(SECOND / 2);
    world.net.partition(&[&[slow], &others]);
    world.run_until(2 * SECOND, |world| world.leader() != Some(slow));
    put(world, world.leader().unwrap_or(leader), "leased");
    world.run(100 * MS);
    world.get(slow, "leased", ReadMode::Default);
    true
}

/// Leaves some writes on a bare majority, damages them on one follower, and restarts the servers without them first.
pub(super) fn damage_log_end(sim: &mut Simulation) -> bool {
    let Some((leader, damaged)) = repair(sim).filter(|_| sim.is_intact()) else { return false };
    let cut = (sim.below(2) == 0).then(|| sim.below(400));
    sim.note(format!("all is repaired, then all servers restart, {damaged} with a damaged log (cut: {cut:?})"));
    let servers = sim.machines(true);
    let others = servers.iter().copied().filter(|server| ![leader, damaged].contains(server));
    let behind: Vec<usize> = others.take((servers.len() - 1) / 2).collect();
    let world = &mut sim.world;
    for &server in &behind {
        world.crash(server, false);
    }
    for _ in 0..3 {
        let write = put(world, leader, "key-0");
        world.run_until(SECOND, |world| world.history[write].ended.is_some());
    }
    for server in servers {
        world.crash(server, false);
        world.start_later(server, if server == damaged || behind.contains(&server) { MS } else { 3 * SECOND });
    }
    world.nodes[damaged].disk.damage_log_end(cut);
    sim.corruptions.push(Corruption { node: damaged, since: world.now, emptied: None });
    true
}

/// A planned restart, in whatever state the cluster is.
pub(super) fn stop(sim: &mut Simulation) -> bool {
    let Some(leader) = sim.world.leader() else { return false };
    sim.note(format!("leader {leader} hands over and restarts"));
    sim.world.stop(leader);
    sim.world.start_later(leader, SECOND);
    true
}
