//! If two logs have a record of the same epoch at the same index, they are equal up to there (Raft's paper, figure 3:
//! log matching).

use crate::Simulation;
use std::collections::BTreeMap;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut chains = BTreeMap::new();
    for (node, position) in &sim.world.logs.appended {
        let (first, chain) = *chains.entry((position.term, position.index)).or_insert((*node, position.chain));
        if chain != position.chain {
            let index = position.index;
            let term = position.term;
            return Err(format!(
                "the logs of nodes {first} and {node} differ below their record {index} of epoch {term}"
            ));
        }
    }
    if chains.is_empty() { Err("nothing was ever written to a log".to_owned()) } else { Ok(()) }
}
