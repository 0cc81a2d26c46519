//! Once changes and faults stop, every blocking query and stream holds the current result within five seconds.

use crate::Simulation;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    sim.world.discovery.watchers.violation.clone().map_or(Ok(()), Err)
}
