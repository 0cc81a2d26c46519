//! No write is applied twice, and no refused write is applied at all: a write is retried only if it was certainly not
//! proposed. Every value is written by one operation.

use crate::{OpKind, OpResult, Simulation};
use lictor_catalog::{Command, KvCommand};
use std::collections::BTreeMap;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut applied: BTreeMap<(&str, &[u8]), u64> = BTreeMap::new();
    for agreed in &sim.world.logs.commands {
        let Command::Kv(KvCommand::Set { key, value, .. } | KvCommand::Cas { key, value, .. }) = &agreed.command else {
            continue;
        };
        if let Some(first) = applied.insert((key, value), agreed.index) {
            return Err(format!("{value:?} was written to {key} at index {first} and again at {}", agreed.index));
        }
    }
    for (at, op) in sim.world.history.iter().enumerate() {
        let (OpKind::Put { key, value } | OpKind::Cas { key, value, .. }) = &op.kind else { continue };
        let Some((_, OpResult::Failed(why))) = &op.ended else { continue };
        if let Some(index) = applied.get(&(key.as_str(), value.as_bytes())) {
            return Err(format!("operation {at} was refused ({why}), and yet {value:?} was written at index {index}"));
        }
    }
    Ok(())
}
