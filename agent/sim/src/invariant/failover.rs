//! Within 5 s after the leader's disk fills in a healthy cluster, the pending write has a response, a new write
//! succeeds, and blocking queries return it.

use crate::{Observation, Op, OpKind, OpResult, SECOND, Simulation};

const BOUND: u64 = 5 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    for seen in &sim.world.seen {
        let Observation::LeaderDiskFull { operations } = &seen.sight else { continue };
        let mut operations = Vec::from_iter(&sim.world.history[operations.clone()]);
        // Ignore the requests of deploys, which go on meanwhile.
        operations.retain(|op| !matches!(op.kind, OpKind::Other));
        let [first, .., Op { kind: OpKind::Put { value: written, .. }, .. }] = operations[..] else { continue };
        let served = |op: &&Op| match (&op.kind, op.ended.as_ref().filter(|(at, _)| *at <= first.begun + BOUND)) {
            (OpKind::Wait { .. }, Some((_, OpResult::Found { value, .. }))) => value.as_ref() == Some(written),
            (OpKind::Put { value, .. }, Some((_, ended))) => value != written || *ended == OpResult::Acked(true),
            _ => false,
        };
        if let Some(op) = operations.into_iter().rev().find(|op| !served(op)) {
            return Err(format!("not served within 5 s after the disk of leader {} filled: {op:?}", seen.node));
        }
    }
    Ok(())
}
