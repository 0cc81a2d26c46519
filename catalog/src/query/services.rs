//! Reads of services without their health.

use super::endpoints::with_virtual_address;
use super::scan::Scan;
use super::{Instance, Wanted, may_read_instance, meta_match};
use crate::acl::{Access, Authorizer, Resource};
use crate::model::{Index, Node, Service, folded};
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) type Names = BTreeMap<String, BTreeSet<String>>;

pub(super) fn names(store: &Store, meta: &[(String, String)], scan: Scan<'_>, may: &dyn Authorizer) -> (Index, Names) {
    let sees_all_nodes = meta.is_empty()
        && (may.shows_all(Resource::Node)
            || store.nodes().all(|node| may.allows(Access::Read, Resource::Node, &node.name)));
    let names = if sees_all_nodes { indexed_names(store, may) } else { scanned_names(store, meta, scan, may) };
    let nodes = if meta.is_empty() { Index(0) } else { store.nodes.index };
    (store.instances_index().max(nodes), names)
}

/// From the index of tags, which does not know nodes.
fn indexed_names(store: &Store, may: &dyn Authorizer) -> Names {
    let mut names = Names::new();
    let mut tags = store.services.tags().filter(|[_, spelling, _]| may.service_read(spelling)).peekable();
    while let Some(&[name, ..]) = tags.peek() {
        let own = std::iter::from_fn(|| tags.next_if(|[next, ..]| *next == name));
        let own = own.filter(|[.., tag]| !tag.is_empty()).map(|[.., tag]| tag.to_owned()).collect();
        names.insert(spelling(store, name), own);
    }
    names
}

fn scanned_names(store: &Store, meta: &[(String, String)], scan: Scan<'_>, may: &dyn Authorizer) -> Names {
    let mut names = Names::new();
    let mut instances = scan.instances_by_name(store).peekable();
    while let Some(first) = instances.next() {
        let name = folded(&first.name);
        let mut tags = None;
        let mut see = |service: &Arc<Service>| {
            let matches = meta.is_empty() || node_of(store, service).is_some_and(|node| meta_match(&node.meta, meta));
            if matches && may_read_instance(may, service) {
                let tags = tags.get_or_insert_with(BTreeSet::new);
                for tag in service.tags.iter().filter(|tag| !tag.is_empty()) {
                    if !tags.contains(tag) {
                        tags.insert(tag.clone());
                    }
                }
            }
        };
        see(first);
        while let Some(service) = instances.next_if(|next| folded(&next.name) == name) {
            see(service);
        }
        if let Some(tags) = tags {
            names.insert(spelling(store, &name), tags);
        }
    }
    names
}

/// A service is listed as its first instance spells it.
fn spelling(store: &Store, name: &str) -> String {
    store.services.of_name(name).next().map_or(name, |first| first.name.as_str()).to_owned()
}

pub(super) fn instances(
    store: &Store,
    name: &str,
    wanted: &Wanted<'_>,
    may: &dyn Authorizer,
) -> (Index, Vec<Instance>) {
    let index = service_index(store, name, false);
    let found = wanted_rows(store, &folded(name), wanted, may)
        .map(|(node, service)| Instance { node: Arc::clone(node), service: Arc::clone(service), checks: Vec::new() })
        .map(|instance| with_virtual_address(store, instance))
        .collect();
    (index, found)
}

pub(super) fn with_id(store: &Store, id: &str, may: &dyn Authorizer) -> (Index, Vec<Instance>) {
    let on_node = |node: &Arc<Node>| {
        let service = store.service(&node.name, id).filter(|service| may_read_instance(may, service))?;
        Some(Instance { node: Arc::clone(node), service: Arc::clone(service), checks: Vec::new() })
    };
    (store.instances_index(), store.nodes().filter_map(on_node).collect())
}

/// Instances of the service with this folded name, with their nodes, by node and id.
pub(super) fn rows<'a>(
    store: &'a Store,
    name: &str,
) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Service>)> + use<'a> {
    store.services.of_name(name).filter_map(|service| Some((node_of(store, service)?, service)))
}

/// As [`rows`], with only those that are wanted and readable.
pub(super) fn wanted_rows<'a>(
    store: &'a Store,
    name: &'a str,
    wanted: &'a Wanted<'a>,
    may: &'a dyn Authorizer,
) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Service>)> {
    wanted.select(store, wanted.scan.ranges.iter().flat_map(|range| store.services.within(name, *range)), may)
}

/// The index of reads of one service. One that is missing has the index of the last time that any service went missing,
/// so that it neither falls when the service goes nor moves with every other service.
pub(super) fn service_index(store: &Store, name: &str, health: bool) -> Index {
    if let Some(row) = store.services.name(&folded(name)) {
        return row.index;
    }
    if store.services.extinct > Index(0) {
        return store.services.extinct;
    }
    let checks = if health { store.checks.index } else { Index(0) };
    store.nodes.index.max(store.services.index).max(checks)
}

fn node_of<'a>(store: &'a Store, service: &Service) -> Option<&'a Arc<Node>> {
    store.node(&service.node)
}
