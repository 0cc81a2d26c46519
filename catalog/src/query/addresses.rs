//! Look-ups by address, and by the end of a node's name.

use super::may_read_instance;
use crate::acl::Authorizer;
use crate::model::{Node, Service};
use crate::store::Store;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum length of a DNS label, in bytes. A name of this length is short enough wherever its dots are.
const PLAIN_NAME_MAX: usize = 63;

/// The nodes and the instances that are registered with this address, for a reverse DNS look-up.
#[must_use]
pub fn at_address(store: &Store, address: IpAddr) -> (Vec<Arc<Node>>, Vec<Arc<Service>>) {
    (store.nodes.at_address(address).cloned().collect(), store.services.at_address(address).cloned().collect())
}

/// As [`at_address`], but only the readable rows up to the first with a valid DNS name. Thousands of rows may share an
/// address, and DNS uses only the first valid name.
pub fn first_at_address(
    store: &Store,
    address: IpAddr,
    permissions: &dyn Authorizer,
) -> (Vec<Arc<Node>>, Vec<Arc<Service>>) {
    let nodes = store.nodes.at_address(address).filter(|node| permissions.node_read(&node.name));
    let services = store.services.at_address(address).filter(|service| may_read_instance(permissions, service));
    (
        until_valid_name(nodes, |node| &node.name, is_host_label),
        until_valid_name(services, |service| &service.name, |label| !label.is_empty()),
    )
}

fn is_host_label(label: &str) -> bool {
    let is_edge = |letter: char| letter.is_ascii_alphanumeric();
    let is_inner = |letter: char| is_edge(letter) || matches!(letter, '-' | '_');
    label.starts_with(is_edge) && label.ends_with(is_edge) && label.chars().all(is_inner)
}

/// The rows up to the first one whose name is surely valid in DNS.
fn until_valid_name<'a, T: 'a>(
    rows: impl Iterator<Item = &'a Arc<T>>,
    name: fn(&T) -> &str,
    is_label: impl Fn(&str) -> bool,
) -> Vec<Arc<T>> {
    let mut first = Vec::new();
    for row in rows {
        first.push(Arc::clone(row));
        if name(row).len() <= PLAIN_NAME_MAX && name(row).split('.').all(&is_label) {
            break;
        }
    }
    first
}

/// The node that has the client's address (`near=_ip`).
#[must_use]
pub fn node_at(store: &Store, address: IpAddr) -> Option<&Arc<Node>> {
    store.nodes.at_address(address).next()
}

/// A readable node whose name lies below this one, as `db.east` does below `east`.
pub fn node_below<'a>(store: &'a Store, name: &str, permissions: &dyn Authorizer) -> Option<&'a Arc<Node>> {
    store.nodes.below(name).find(|node| permissions.node_read(&node.name))
}
