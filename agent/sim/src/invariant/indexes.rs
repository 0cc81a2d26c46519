//! On one server, indexes never go back without a restore, and no response has index 0 (Consul: "Blocking queries", the
//! implementation notes).

use crate::{Observation, OpResult, Simulation};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    for seen in &sim.world.seen {
        if let Observation::WentBack { from, to } = seen.sight {
            return Err(format!("node {} showed the index {} after {}", seen.node, to.0, from.0));
        }
    }
    for (at, op) in sim.world.history.iter().enumerate() {
        if let Some((_, OpResult::Found { index: 0, .. })) = op.ended {
            return Err(format!("operation {at} was answered with index 0"));
        }
    }
    Ok(())
}
