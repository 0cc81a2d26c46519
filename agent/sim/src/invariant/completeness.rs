//! An elected server holds everything that was committed in earlier epochs (Raft's paper, figure 3: leader
//! completeness).

use crate::Simulation;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    for election in &sim.world.logs.elections {
        let Some(agreed) = election.agreed else { continue };
        if election.held != Some(agreed) {
            return Err(format!(
                "node {} was elected for epoch {} with {:?} in its log, where {agreed:?} had been agreed",
                election.node, election.epoch, election.held
            ));
        }
    }
    Ok(())
}
