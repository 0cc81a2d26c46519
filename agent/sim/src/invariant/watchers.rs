//! Once changes and faults stop, every blocking query and stream holds the current result within five seconds.

use crate::Storm;

pub(super) fn check(sim: &Storm) -> Result<(), String> {
    sim.world.discovery.watchers.violation.clone().map_or(Ok(()), Err)
}
