//! A node that dies in a healthy cluster becomes critical within the bound, which covers SWIM's detection and one write
//! of the leader. That it passes again when it is back is checked by [`super::catalog`].

use crate::{MS, SECOND, Simulation};

/// Maximum time for detection, the longest suspicion in a cluster of this size, and the leader's write.
const BOUND: u64 = 20 * SECOND;
/// As `BOUND`, for an agent without gossip.
const SILENCE_BOUND: u64 = 35 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let Some(death) = sim.death else { return Ok(()) };
    let bound = if sim.world.nodes[death.node].gossips { BOUND } else { SILENCE_BOUND };
    match death.critical {
        Some(at) if at - death.died <= bound => Ok(()),
        Some(at) => {
            Err(format!("node {} was dead for {} ms before it was critical", death.node, (at - death.died) / MS))
        }
        None => Err(format!("node {} is dead and not critical", death.node)),
    }
}
