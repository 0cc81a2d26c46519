//! What must hold after a scenario. Each check names the first thing that does not.

use super::cluster::Cluster;
use crate::{Node, Process, dns};
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Command, Scope, Status, Store, TxnOp, TxnPut};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// The agents that ought to run.
fn running(cluster: &Cluster) -> impl Iterator<Item = (usize, &Node, &Process)> {
    let nodes = cluster.world.nodes.iter().enumerate().filter(|(_, node)| node.wanted);
    nodes.filter_map(|(at, node)| Some((at, node, node.process.as_ref()?)))
}

/// The agents that were stopped for good.
fn stopped(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.world.nodes.iter().filter(|node| !node.wanted && node.starts > 0)
}

fn leader_store(cluster: &Cluster) -> Result<&Store, String> {
    let leader = cluster.world.leader().and_then(|leader| cluster.world.process(leader));
    leader.map(|leader| &leader.view.store).ok_or_else(|| "there is no leader".to_owned())
}

/// At every server, the running agents and their services are passing, and the stopped agents are critical.
pub(super) fn catalogs(cluster: &Cluster) -> Result<(), String> {
    leader_store(cluster)?;
    if let Some(node) = cluster.world.nodes.iter().find(|node| node.wanted && node.process.is_none()) {
        return Err(format!("{} does not run", node.name));
    }
    for (_, server, process) in running(cluster).filter(|(_, node, _)| node.server) {
        let status = |node: &Node, check: &str| process.view.store.check(&node.name, check).map(|check| check.status);
        let is_passing = |at, node: &Node| {
            status(node, SERF_HEALTH) == Some(Status::Passing)
                && (node.server || status(node, &format!("service:{}", cluster.service(at))) == Some(Status::Passing))
        };
        let wrong = stopped(cluster).find(|node| status(node, SERF_HEALTH) != Some(Status::Critical));
        let wrong =
            wrong.or_else(|| running(cluster).find(|(at, node, _)| !is_passing(*at, node)).map(|found| found.1));
        if let Some(node) = wrong {
            return Err(format!("the catalog of {} is wrong about {}", server.name, node.name));
        }
        if !process.view.caught_up {
            return Err(format!("{} has not caught up", server.name));
        }
    }
    Ok(())
}

/// The number of running client agents that the leader's catalog does not show as passing.
pub(super) fn failed_clients(cluster: &Cluster) -> usize {
    let Ok(store) = leader_store(cluster) else { return 0 };
    let has_failed =
        |node: &Node| store.check(&node.name, SERF_HEALTH).is_none_or(|check| check.status != Status::Passing);
    running(cluster).filter(|(_, node, _)| !node.server && has_failed(node)).count()
}

/// Checks that the catalogs are right, and that every client agent has a cached view of its upstream that a leader
/// confirmed after `since`.
pub(super) fn served(cluster: &Cluster, since: u64) -> Result<(), String> {
    catalogs(cluster)?;
    let store = leader_store(cluster)?;
    let now = cluster.world.now;
    for (at, node, process) in running(cluster).filter(|(_, node, _)| !node.server) {
        let upstream = cluster.upstream(at);
        let held = process.host.state.cache().lock().without_fetch(
            &Scope::Service(upstream.clone()),
            false,
            node.local_now(now),
        );
        let held = held.filter(|held| held.age < Duration::from_nanos(now - since));
        if held.is_none_or(|held| dns::expected(&held.store, &upstream) != dns::expected(store, &upstream)) {
            return Err(format!("{} has no current view of {upstream}", node.name));
        }
    }
    Ok(())
}

/// As [`served`], and every agent lists exactly the running agents as alive.
pub(super) fn complete(cluster: &Cluster, since: u64) -> Result<(), String> {
    let count = running(cluster).count();
    let stopped: BTreeSet<Uuid> = stopped(cluster).map(|node| node.id).collect();
    for (_, node, process) in running(cluster) {
        let live = || process.local.members.iter().filter(|member| member.is_live());
        if live().count() != count || live().any(|member| stopped.contains(&member.id)) {
            return Err(format!("{} lists {} live members of {count}", node.name, live().count()));
        }
    }
    served(cluster, since)
}

/// No log entry from the `first` on marks a running agent as failed, and no agent has seen more failures than there
/// were.
pub(super) fn no_false_failure(cluster: &Cluster, first: usize) -> Result<(), String> {
    let stopped: BTreeSet<&str> = stopped(cluster).map(|node| node.name.as_str()).collect();
    for agreed in &cluster.world.logs.commands[first..] {
        let Command::Txn(txn) = &agreed.command else { continue };
        for op in &txn.ops {
            if let TxnOp::Put(TxnPut::Check(check), _) = op
                && check.status == Status::Critical
                && !stopped.contains(&*check.node)
            {
                return Err(format!("the catalog marked {} as failed", check.node));
            }
        }
    }
    for (_, node, process) in running(cluster) {
        let failures = process.agent.counts().failed;
        if failures > stopped.len() as u64 {
            return Err(format!("{} saw {failures} failures, but there were {}", node.name, stopped.len()));
        }
    }
    Ok(())
}
