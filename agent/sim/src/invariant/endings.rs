//! An agent stops or refuses to start only for a reason that an operator can act on: it was asked to leave, or its disk
//! failed, was full or was damaged.

use crate::{Observation, Simulation};

/// Errors of the disk itself: a failed sync while running or at the start, and a full disk.
const DISK: [&str; 3] = ["the disk cannot be trusted", "input/output error", "no space left on the disk"];

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let disk = |why: &str| DISK.iter().any(|reason| why.contains(reason));
    for seen in &sim.world.seen {
        match &seen.sight {
            Observation::Ended(why) if why != "left" && !disk(why) => {
                return Err(format!("node {} ended: {why}", seen.node));
            }
            Observation::Dead(why) if !disk(why) && !sim.damaged(seen) => {
                return Err(format!("node {} did not start: {why}", seen.node));
            }
            _ => {}
        }
    }
    Ok(())
}
