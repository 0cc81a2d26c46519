//! Once faults end, every local service is in the catalog within 5 s, and is served there if it is healthy.

use crate::discovery::Difference;
use crate::{MS, SECOND, Simulation};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let Difference { node, service, since, duration } = &sim.world.discovery.missing.longest;
    if *duration <= 5 * SECOND {
        return Ok(());
    }
    Err(format!(
        "without a fault, {service} of node {node} was missing for {} ms from {} ms on",
        duration / MS,
        since / MS
    ))
}
