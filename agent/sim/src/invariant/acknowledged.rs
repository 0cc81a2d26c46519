//! Every acknowledged write was committed, and stays committed whatever crashes later. Whether it also stays *visible*
//! is checked by [`super::linearizable`], with reads after the recovery phase.

use crate::{OpKind, OpResult, Simulation};
use lictor_catalog::{Command, KvCommand};
use std::collections::BTreeSet;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let agreed: BTreeSet<(&str, &[u8])> = sim
        .world
        .logs
        .commands
        .iter()
        .filter_map(|agreed| match &agreed.command {
            Command::Kv(KvCommand::Set { key, value, .. } | KvCommand::Cas { key, value, .. }) => {
                Some((key.as_str(), &**value))
            }
            _ => None,
        })
        .collect();
    for (at, op) in sim.world.history.iter().enumerate() {
        let (OpKind::Put { key, value } | OpKind::Cas { key, value, .. }) = &op.kind else { continue };
        let Some((_, OpResult::Acked(true))) = &op.ended else { continue };
        if !agreed.contains(&(key.as_str(), value.as_bytes())) {
            return Err(format!("operation {at} wrote {value:?} to {key} and was told so, but it was never agreed"));
        }
    }
    Ok(())
}
