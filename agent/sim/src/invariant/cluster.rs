//! There is one cluster: all servers that ever took part report the same cluster id.

use crate::{Observation, Simulation};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut first = None;
    for seen in &sim.world.seen {
        let Observation::Cluster(cluster) = seen.sight else { continue };
        let (node, known) = *first.get_or_insert((seen.node, cluster));
        if known != cluster {
            return Err(format!("node {node} is of the cluster {known}, node {} of {cluster}", seen.node));
        }
    }
    if first.is_some() { Ok(()) } else { Err("no cluster was ever made".to_owned()) }
}
