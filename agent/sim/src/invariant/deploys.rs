//! A withdrawal never overtakes an earlier addition: no write takes the last available instance from a node that deploys.

use crate::deploys::{SERVICE, available};
use crate::{MS, Simulation};
use lictor_catalog::{Index, Node, Service, Store};
use std::sync::Arc;

fn instances<'a>(store: &'a Store, node: &'a Node) -> impl Iterator<Item = &'a Arc<Service>> {
    available(store, &node.name).filter(|service| *service.name == *SERVICE)
}

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let states = sim.world.discovery.states.values();
    // A restore undoes additions that were acknowledged, so only instances from after it count.
    let mut restored = Index(0);
    for ((_, before), (published, after)) in states.clone().zip(states.skip(1)) {
        if before.last_restore() != after.last_restore() {
            restored = after.index();
        }
        for node in after.nodes().filter(|node| instances(after, node).next().is_none()) {
            let is_same = |former: &&Arc<Node>| former.id == node.id && former.create_index == node.create_index;
            if let Some(former) = before.node(&node.name).filter(is_same)
                && let Some(last) = instances(before, former).find(|instance| instance.create_index > restored)
            {
                return Err(format!("at {} ms, {} has lost its last instance {}", published / MS, node.name, last.id));
            }
        }
    }
    Ok(())
}
