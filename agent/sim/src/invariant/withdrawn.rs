//! Once faults end, an instance that its agent has taken out leaves the catalog's answers within 5 s, also if a late write
//! has put it back.

use crate::discovery::Difference;
use crate::{MS, SECOND, Simulation};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let Difference { node, service, since, duration } = &sim.world.discovery.withdrawn.longest;
    if *duration <= 5 * SECOND {
        return Ok(());
    }
    Err(format!(
        "node {node} had withdrawn {service}, which was served for {} ms from {} ms on",
        duration / MS,
        since / MS
    ))
}
