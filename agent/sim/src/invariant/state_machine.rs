//! Servers never apply different entries at one index, and have equal states at equal indexes (Raft's paper, figure 3:
//! state machine safety). In the recovery phase all servers reach the same state.

use crate::{Observation, Simulation};
use std::collections::BTreeMap;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut positions = BTreeMap::new();
    for (node, position) in &sim.world.logs.applied {
        let (first, known) = *positions.entry(position.index).or_insert((*node, *position));
        if known != *position {
            return Err(format!("node {first} applied {known:?} where node {node} applied {position:?}"));
        }
    }
    let mut states = BTreeMap::new();
    for seen in &sim.world.seen {
        let Observation::State { applied, hash } = seen.sight else { continue };
        let (node, first) = *states.entry(applied).or_insert((seen.node, hash));
        if first != hash {
            return Err(format!("nodes {node} and {} differ at index {}", seen.node, applied.0));
        }
    }
    ends_equal(sim)
}

pub(super) fn ends_equal(sim: &Simulation) -> Result<(), String> {
    let servers = sim.wanted().filter(|(_, node)| node.server);
    let ends: Vec<_> = servers
        .map(|(at, node)| (at, node.process.as_ref().map(|process| (process.view.applied, process.view.store.hash()))))
        .collect();
    if ends.iter().all(|(_, end)| end.is_some() && *end == ends[0].1) {
        Ok(())
    } else {
        Err(format!("after the calm the servers stand at {ends:?}"))
    }
}
