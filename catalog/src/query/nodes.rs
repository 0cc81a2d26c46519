//! Reads of nodes.

use super::endpoints::service_with_virtual_address;
use super::meta_match;
use super::scan::Scan;
use crate::acl::{Authorizer, Resource};
use crate::model::{Check, Index, Node, Service, Transition, folded};
use crate::store::Store;
use std::sync::Arc;

pub(super) fn nodes(
    store: &Store,
    meta: &[(String, String)],
    scan: Scan<'_>,
    may: &dyn Authorizer,
) -> (Index, Vec<Arc<Node>>) {
    let shows_all = may.shows_all(Resource::Node);
    let seen = |node: &&Arc<Node>| {
        meta_match(&node.meta, meta) && (shows_all || may.node_read(&node.name)) && scan.keeps_node(node)
    };
    (store.nodes.index, scan.nodes(store).filter(seen).cloned().collect())
}

type NodeAndServices = Option<(Arc<Node>, Vec<Arc<Service>>)>;

pub(super) fn node(store: &Store, name: &str, may: &dyn Authorizer) -> (Index, NodeAndServices) {
    let key = folded(name);
    let Some(row) = store.nodes.get(&key) else {
        return (store.nodes.index.max(store.services.index), None);
    };
    if !may.node_read(&row.node.name) {
        return (row.index, None);
    }
    let services = store.services.of_node(&key).filter(|service| may.service_read(&service.name));
    let services = services.map(|service| service_with_virtual_address(store, Arc::clone(service))).collect();
    (row.index, Some((Arc::clone(&row.node), services)))
}

pub(super) fn checks(store: &Store, name: &str, may: &dyn Authorizer) -> (Index, Vec<Arc<Check>>) {
    let key = folded(name);
    let Some(row) = store.nodes.get(&key) else {
        return (store.nodes.index.max(store.checks.index), Vec::new());
    };
    let seen = |check: &&Arc<Check>| super::may_read(may, check);
    (row.index, store.checks.of_node(&key).filter(seen).cloned().collect())
}

pub(super) fn history(
    store: &Store,
    node: &str,
    check: &str,
    may: &dyn Authorizer,
) -> (Index, Option<Vec<Transition>>) {
    let (index, checks) = checks(store, node, may);
    let check = checks.iter().find(|row| folded(&row.id) == folded(check));
    (index, check.map(|row| store.history.of(&folded(&row.node), &folded(&row.id)).to_vec()))
}
