//! A blocking read never misses a change that it waits for, and never waits past its deadline.

use crate::{OpKind, OpResult, SECOND, Simulation};
use lictor_catalog::{Command, KvCommand};
use std::collections::BTreeMap;

/// Maximum time after the start of the recovery phase until every due read is answered.
const BOUND: u64 = 30 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    // The last unconditional write of each key has certainly changed it.
    let sets: BTreeMap<&str, (u64, u64)> = sim
        .world
        .logs
        .commands
        .iter()
        .filter_map(|agreed| match &agreed.command {
            Command::Kv(KvCommand::Set { key, .. }) => Some((key.as_str(), (agreed.index, agreed.at))),
            _ => None,
        })
        .collect();
    for (at, op) in sim.world.history.iter().enumerate() {
        let OpKind::Wait { key, index, wait_ms } = &op.kind else { continue };
        let ended = op.ended.as_ref().map(|(end, _)| *end);
        // The client of a process that died got an error or an unknown outcome.
        if matches!(op.ended, Some((_, OpResult::Unknown | OpResult::Failed(_)))) {
            continue;
        }
        let due = sim.calm + BOUND;
        // Allows for jitter of a sixteenth, and for forwarding and holding.
        let latest = (op.begun + wait_ms * 17 / 16 * 1_000_000 + 20 * SECOND).max(due);
        if ended.is_none_or(|end| end > latest) && sim.world.now > latest {
            return Err(format!("operation {at} overslept its own deadline: {op:?}"));
        }
        let Some((changed, applied)) = sets.get(key.as_str()).filter(|(changed, _)| changed > index) else { continue };
        let due = due.max(applied + BOUND);
        if ended.is_none_or(|end| end > due) && sim.world.now > due {
            return Err(format!("operation {at} ({op:?}) sleeps though {key} changed at index {changed}"));
        }
    }
    Ok(())
}
