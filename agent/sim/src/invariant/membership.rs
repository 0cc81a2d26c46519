//! After healing, every running agent knows exactly the running agents (SWIM, §4: completeness), there is a leader, and
//! exactly the running servers vote. An agent without gossip knows only the servers, and is no member.

use crate::{Node, Process, Simulation};
use lictor_core::server::replica::Replica;
use lictor_core::server::role::Role;
use lictor_gossip::MemberStatus;
use std::collections::BTreeSet;
use uuid::Uuid;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let world = &sim.world;
    for (at, node) in sim.wanted() {
        let Some(process) = &node.process else {
            return Err(format!("node {at} does not run: {:?}", world.seen.last()));
        };
        let is_listed = |other: &Node| other.server || other.id == node.id || (node.gossips && other.gossips);
        let wanted: BTreeSet<Uuid> =
            sim.wanted().filter(|(_, other)| is_listed(other)).map(|(_, other)| other.id).collect();
        let alive = process.local.members.iter().filter(|member| member.status == MemberStatus::Alive);
        let alive: BTreeSet<Uuid> = alive.map(|member| member.id).collect();
        if alive != wanted {
            let differ = alive.symmetric_difference(&wanted);
            let name = |id: &Uuid| world.nodes.iter().position(|node| node.id == *id);
            let differ: Vec<_> =
                differ.map(|id| name(id).map_or_else(|| id.to_string(), |at| at.to_string())).collect();
            return Err(format!("node {at} is wrong about the life of {differ:?}"));
        }
        if node.server && !process.view.caught_up {
            return Err(format!("server {at} has not caught up"));
        }
    }
    let Some(leader) = world.leader().and_then(|leader| world.process(leader)) else {
        return Err("there is no leader after the calm".to_owned());
    };
    let servers = sim.wanted().filter(|(_, node)| node.server);
    let engines: BTreeSet<_> = servers.filter_map(|(_, node)| node.process.as_ref()?.engine).collect();
    let voting = voters(leader);
    if voting == engines {
        Ok(())
    } else {
        Err(format!("the servers that live are {engines:?}, those that vote {voting:?}"))
    }
}

fn voters(leader: &Process) -> BTreeSet<lictor_consensus::EngineId> {
    let status = leader.agent.role().and_then(Role::replica).map(Replica::status);
    status.into_iter().flat_map(|status| &status.members.voters).map(|voter| voter.engine).collect()
}
