//! Every operation is answered, and enough writes are accepted for a simulation run to be meaningful.

use crate::{OpKind, OpResult, Simulation};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut writes = 0;
    let mut acked = 0;
    for (at, op) in sim.world.history.iter().enumerate() {
        if !matches!(op.kind, OpKind::Put { .. } | OpKind::Cas { .. } | OpKind::Delete { .. } | OpKind::Get { .. }) {
            continue;
        }
        let write = !matches!(op.kind, OpKind::Get { .. });
        writes += usize::from(write);
        match &op.ended {
            None => return Err(format!("operation {at} was never answered: {op:?}")),
            Some((_, OpResult::Acked(_))) => acked += 1,
            Some(_) => {}
        }
    }
    if acked * 10 < writes { Err(format!("only {acked} of {writes} writes were accepted")) } else { Ok(()) }
}
