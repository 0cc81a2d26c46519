//! Reads of checks, and of services with their checks.

use super::endpoints::with_virtual_address;
use super::scan::Scan;
use super::services::{service_index, wanted_rows};
use super::{Instance, Wanted, may_read, meta_match, shows_all_instances};
use crate::acl::Authorizer;
use crate::model::{Check, Index, Node, Service, Status, folded};
use crate::store::Store;
use std::sync::Arc;

pub(super) fn service(
    store: &Store,
    name: &str,
    wanted: &Wanted<'_>,
    only_passing: bool,
    may: &dyn Authorizer,
) -> (Index, Vec<Instance>) {
    let index = service_index(store, name, true);
    let found = wanted_rows(store, &folded(name), wanted, may)
        .map(|(node, service)| instance(store, node, service))
        .filter(|instance| !only_passing || instance.counts_as_passing())
        .map(|instance| with_virtual_address(store, instance))
        .collect();
    (index, found)
}

pub(super) fn checks(
    store: &Store,
    service: &str,
    meta: &[(String, String)],
    scan: Scan<'_>,
    may: &dyn Authorizer,
) -> (Index, Vec<Arc<Check>>) {
    let index = service_index(store, service, true);
    let mut found = Vec::new();
    let wanted = Wanted { native: false, tags: &[], meta, scan };
    for (_, service) in wanted_rows(store, &folded(service), &wanted, may).filter(|(_, service)| !service.id.is_empty())
    {
        found.extend(
            store
                .checks
                .of_instance(&folded(&service.node), &folded(&service.id))
                .iter()
                .filter(|check| !check.is_marker() && scan.keeps_check(check))
                .cloned(),
        );
    }
    // Instances of a node follow each other by service id; Consul orders a node's checks by their own ids.
    found.sort_by(|a, b| (folded(&a.node), folded(&a.id)).cmp(&(folded(&b.node), folded(&b.id))));
    (index, found)
}

pub(super) fn state<'a>(
    store: &'a Store,
    state: Option<Status>,
    meta: &[(String, String)],
    scan: Scan<'a>,
    may: &dyn Authorizer,
) -> (Index, Vec<Arc<Check>>) {
    // The checks of a node follow each other, so it is looked up once.
    let mut last_node = None;
    let mut on_node = |check: &'a Check| match last_node {
        _ if meta.is_empty() => true,
        Some((name, has_meta)) if name == &check.node => has_meta,
        _ => {
            last_node.insert((&check.node, store.node(&check.node).is_some_and(|node| meta_match(&node.meta, meta)))).1
        }
    };
    let shows_all = shows_all_instances(may);
    let seen =
        |check: &&'a Arc<Check>| on_node(check) && (shows_all || may_read(may, check)) && scan.keeps_check(check);
    let checks = scan.ranges.iter().flat_map(|range| store.checks.with_status(state, *range));
    let nodes = if meta.is_empty() { Index(0) } else { store.nodes.index };
    (store.checks.index.max(nodes), checks.filter(seen).cloned().collect())
}

/// An instance with its checks.
pub(super) fn instance(store: &Store, node: &Arc<Node>, service: &Arc<Service>) -> Instance {
    let mut checks = checks_of(store, service).concat();
    if checks.iter().any(|check| check.status != Status::Passing) {
        checks.extend(store.marker(service));
    }
    Instance { node: Arc::clone(node), service: Arc::clone(service), checks }
}

/// The node's checks, and the instance's.
pub(super) fn checks_of<'a>(store: &'a Store, service: &Service) -> [&'a [Arc<Check>]; 2] {
    let (node, id) = (folded(&service.node), folded(&service.id));
    // An instance without an id has no checks of its own: those would be the node's.
    let own = if id.is_empty() { &[] } else { store.checks.of_instance(&node, &id) };
    [store.checks.of_instance(&node, ""), own]
}
