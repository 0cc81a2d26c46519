//! A withdrawal never overtakes an earlier addition: no write takes the last available instance from a node that deploys.

use crate::deploys::{SERVICE, available};
use crate::{MS, Simulation};
use lictor_catalog::{Index, Node, Service, Store};
use std::sync::Arc;

fn instances<'a>(store: &'a Store, node: &'a Node) -> impl Iterator<Item = &'a Arc<Service>> {
    available(store, &node.name).filter(|service| *service.name == *SERVICE)
}

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let states = &sim.world.discovery.states;
    // A restore undoes acknowledged additions. So check only the instances that were added after it, and none whose
    // successor it has removed.
    let mut restored = Index(0);
    let mut replaced = &Store::default();
    for ((_, before), (published, after)) in states.values().zip(states.values().skip(1)) {
        if before.last_restore() != after.last_restore() {
            restored = after.index();
            replaced = before;
        }
        for node in after.nodes().filter(|node| instances(after, node).next().is_none()) {
            // An agent that has lost its directory returns with another ID, and without the instances of the former one.
            let is_own = |instance: &&Arc<Service>| {
                let first = states.range(instance.create_index..).next();
                first.and_then(|(_, (_, store))| store.node(&node.name)).is_some_and(|former| former.id == node.id)
            };
            let is_later = |instance: &&Arc<Service>| {
                instance.create_index > restored && instances(replaced, node).all(|former| *former.id <= *instance.id)
            };
            let is_same = |former: &&Arc<Node>| former.create_index == node.create_index;
            if let Some(former) = before.node(&node.name).filter(is_same)
                && let Some(last) = instances(before, former).filter(is_own).find(is_later)
            {
                return Err(format!("at {} ms, {} has lost its last instance {}", published / MS, node.name, last.id));
            }
        }
    }
    Ok(())
}
