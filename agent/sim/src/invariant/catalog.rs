//! After healing, the catalog contains exactly what the running agents own, with `serfHealth` passing.

use crate::{Node, Simulation};
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::shared_node::is_shared_node;
use lictor_catalog::{Status, Store};
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let world = &sim.world;
    let Some(leader) = world.leader().and_then(|leader| world.process(leader)) else {
        return Err("there is no leader after the calm".to_owned());
    };
    let store = &leader.view.store;
    let wanted: BTreeSet<&str> = sim.wanted().map(|(_, node)| node.name.as_str()).collect();
    // A dead node that no server remembers, because all were restarted, stays until it is reaped. It must be critical,
    // so that no client is sent to it.
    let dead = |name: &str| store.check(name, SERF_HEALTH).is_some_and(|check| check.status == Status::Critical);
    let mut machines = store.nodes().filter(|node| !is_shared_node(&node.name));
    if let Some(unexpected) = machines.find(|node| !wanted.contains(&*node.name) && !dead(&node.name)) {
        return Err(format!("{} is in the catalog and does not live", unexpected.name));
    }
    let members = &leader.local.members;
    let is_reused = |member: &&Member| members.iter().any(|other| other.is_live() && other.address == member.address);
    let replaced = members.iter().filter(|member| !member.is_live() && !member.is_server()).filter(is_reused);
    let mut nodes = replaced.filter_map(|member| store.node_by_id(member.id).zip(Some(member.address.ip())));
    if let Some((node, _)) = nodes.find(|(node, ip)| node.address == ip.to_string() && !node.is_without_gossip()) {
        return Err(format!("{} is in the catalog, and another machine has its address", node.name));
    }
    sim.wanted().try_for_each(|(_, node)| check_node(store, node))
}

fn check_node(store: &Store, node: &Node) -> Result<(), String> {
    let name = &node.name;
    let Some(process) = &node.process else { return Err(format!("{name} does not run")) };
    match store.node(name) {
        None => return Err(format!("{name} is not in the catalog")),
        Some(in_catalog) if in_catalog.id != Some(node.id) || in_catalog.address != node.ip.to_string() => {
            return Err(format!("{name} is in the catalog as {in_catalog:?}"));
        }
        Some(_) => {}
    }
    let health = store.check(name, SERF_HEALTH).map(|check| check.status);
    if health != Some(Status::Passing) {
        return Err(format!("{name} lives, its serfHealth is {health:?}"));
    }
    let in_catalog: BTreeMap<&str, u16> = store
        .services_of(name)
        .filter(|service| !(node.server && &*service.id == "consul"))
        .map(|service| (&*service.id, service.port))
        .collect();
    let local: BTreeMap<&str, u16> = process.local.services.iter().map(|(id, service)| (&**id, service.port)).collect();
    if in_catalog != local {
        return Err(format!("{name} owns {local:?}, the catalog has {in_catalog:?}"));
    }
    let in_catalog: BTreeMap<&str, Status> = store
        .checks_of(name)
        .filter(|check| &*check.id != SERF_HEALTH)
        .map(|check| (&*check.id, check.status))
        .collect();
    let local: BTreeMap<&str, Status> = process.local.checks.iter().map(|(id, check)| (&**id, check.status)).collect();
    if in_catalog == local {
        Ok(())
    } else {
        Err(format!("{name} has the checks {local:?}, the catalog has {in_catalog:?}"))
    }
}
