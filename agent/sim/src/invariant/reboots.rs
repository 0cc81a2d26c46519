//! A session that depends on `serfHealth` does not outlast the reboot of its machine. [`super::locks`] checks that a reboot
//! ends no other.

use crate::history::{Op, OpKind, OpResult};
use crate::{Simulation, World};
use lictor_catalog::model::{SERF_HEALTH, Session};
use uuid::Uuid;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let world = &sim.world;
    let Some(leader) = world.leader().and_then(|leader| world.process(leader)) else { return Ok(()) };
    for (id, op) in opened(world) {
        if let Some(session) = leader.view.store.session(id)
            && is_lost(world, session, op)
        {
            return Err(format!("{session:?} has outlasted a reboot of node {}", op.node));
        }
    }
    Ok(())
}

/// Whether a reboot may end this session. If its client has got no response, its age is not known.
pub(super) fn may_end(world: &World, session: &Session) -> bool {
    opened(world).find(|(id, _)| *id == session.id).is_none_or(|(_, op)| is_lost(world, session, op))
}

fn is_lost(world: &World, session: &Session, op: &Op) -> bool {
    let has_rebooted = world.nodes[op.node].boots.last().is_some_and(|boot| *boot >= op.begun);
    has_rebooted && session.checks().any(|check| check.as_str() == SERF_HEALTH)
}

fn opened(world: &World) -> impl Iterator<Item = (Uuid, &Op)> {
    world.history.iter().filter_map(|op| match (&op.kind, &op.ended) {
        (OpKind::Open, Some((_, OpResult::Given(id)))) => Some((id.parse().ok()?, op)),
        _ => None,
    })
}
