//! Computes the writes that make a mirrored node equal to its original in the other cluster.

use super::plan::Cluster;
use crate::SERVERS_SERVICE;
use crate::snapshot::without_zeros;
use lictor_api::http::bridge::service_json;
use lictor_catalog::bridge::MIRROR;
use lictor_catalog::model::{CheckId, SERF_HEALTH};
use lictor_catalog::{Check, Command, Deregister, Index, Node, Register, Service, Status, Store};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A tagged address that each cluster assigns by itself.
const VIRTUAL_ADDRESS: &str = "consul-virtual";

/// The rows that a node should have.
pub(super) struct Rows {
    node: Node,
    services: Vec<Arc<Service>>,
    checks: Vec<Arc<Check>>,
}

impl Rows {
    /// The rows of a node with the check of its agent renamed, and without the servers' own service.
    fn renamed(store: &Store, node: &Node, from: &str, to: &str) -> Self {
        let checks =
            store.checks_of(&node.name).filter(|check| *check.id != *to && *check.service_id != *SERVERS_SERVICE);
        let rename = |check: &Arc<Check>| match *check.id == *from {
            true => Arc::new(Check { id: CheckId::from(to), ..Check::clone(check) }),
            false => Arc::clone(check),
        };
        let services =
            store.services_of(&node.name).filter(|service| *service.id != *SERVERS_SERVICE).cloned().collect();
        Self { node: node.clone(), services, checks: checks.map(rename).collect() }
    }

    /// A node's rows as a mirror in the other cluster. `serfHealth` is renamed, since a cluster removes a node that has
    /// this check and is not in its gossip.
    pub(super) fn mirror(store: &Store, node: &Node, is_alive: bool) -> Self {
        let mut rows = Self::renamed(store, node, SERF_HEALTH, MIRROR);
        rows.node.meta.insert(MIRROR.to_owned(), "true".to_owned());
        // Add the liveness check for a live agent: Consul can take a minute to restore `serfHealth`.
        if is_alive && store.check(&node.name, SERF_HEALTH).is_none() {
            let id = CheckId::from(MIRROR);
            let name = "Serf Health Status".to_owned();
            rows.checks.push(Arc::new(Check {
                node: node.name.clone(),
                id,
                name,
                status: Status::Passing,
                ..Check::default()
            }));
        }
        rows
    }

    /// A mirror's rows, converted to an ordinary node of the cluster that holds it.
    pub(super) fn adopted(store: &Store, node: &Node) -> Self {
        let mut rows = Self::renamed(store, node, MIRROR, SERF_HEALTH);
        rows.node.meta.remove(MIRROR);
        rows
    }

    /// The writes that give `target` these rows. An instance comes with its checks and those of its node, so that it
    /// never passes without them. Removals come last.
    pub(super) fn writes(&self, target: &Store, cluster: Cluster) -> Vec<Command> {
        let Self { node, services, checks } = self;
        let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut changed = BTreeSet::new();
        for check in checks {
            let stored = target.check(&node.name, &check.id).filter(|stored| is_same_check(check, stored, cluster));
            by_service.entry(check.service_id.folded()).or_default().push(stored.unwrap_or(check));
            if stored.is_none() {
                changed.insert(check.service_id.folded());
            }
        }
        let rows = |id: &str| Vec::from_iter(by_service.get(id).into_iter().flatten().map(|check| Check::clone(check)));

        let mut writes = Vec::new();
        if changed.contains("") || target.node(&node.name).is_none_or(|stored| !is_same_node(node, stored)) {
            writes.push(register(node, None, rows("")));
        }
        for service in services {
            let id = service.id.folded();
            let stored = target.service(&node.name, &id);
            let checks = || [rows(""), rows(&id)].concat();
            if stored.is_none_or(|stored| comparable(stored) != comparable(service)) {
                let service = Service { proxy: service.proxy.clone(), ..comparable(service) };
                writes.push(register(node, Some(service), checks()));
            }
            // The checks are also written separately, in case Consul refuses the new version of the service.
            if stored.is_some() && changed.contains(&id) {
                writes.push(register(node, None, checks()));
            }
        }

        let services: BTreeSet<_> = services.iter().map(|service| service.id.folded()).chain(["".into()]).collect();
        let checks: BTreeSet<_> = checks.iter().map(|check| check.id.folded()).collect();
        for service in target.services_of(&node.name).filter(|service| !services.contains(&service.id.folded())) {
            writes.push(Command::Deregister(Deregister::Service(node.name.clone(), service.id.clone())));
        }
        for check in target.checks_of(&node.name).filter(|check| services.contains(&check.service_id.folded())) {
            // lictor's monitors and callers add checks of their own.
            let is_own = cluster == Cluster::Lictor && check.is_verdict();
            if !checks.contains(&check.id.folded()) && !is_own {
                writes.push(Command::Deregister(Deregister::Check(node.name.clone(), check.id.clone())));
            }
        }
        writes
    }
}

pub(super) fn register(node: &Node, service: Option<Service>, checks: Vec<Check>) -> Command {
    Command::Register(Box::new(Register { node: node.clone(), skip_node_update: false, service, checks }))
}

pub(super) fn removal(node: &Node) -> Vec<Command> {
    vec![Command::Deregister(Deregister::Node(node.name.clone()))]
}

/// The writes that turn a mirror into an ordinary node. The mirror's check stays until the node has `serfHealth`.
pub(super) fn mirror_mark_removals(store: &Store, node: &Node) -> Vec<Command> {
    let mut writes = Vec::new();
    if node.is_mirror() {
        let mut node = node.clone();
        node.meta.remove(MIRROR);
        writes.push(register(&node, None, Vec::new()));
    }
    if [MIRROR, SERF_HEALTH].iter().all(|id| store.check(&node.name, id).is_some()) {
        writes.push(Command::Deregister(Deregister::Check(node.name.clone(), MIRROR.into())));
    }
    writes
}

fn is_same_node(wanted: &Node, stored: &Node) -> bool {
    (wanted.id.or(stored.id), &wanted.address, &wanted.tagged_addresses, &wanted.meta)
        == (stored.id, &stored.address, &stored.tagged_addresses, &stored.meta)
}

/// Whether a mirrored check is current. Outputs are ignored. Definitions count only in lictor, which needs them later.
fn is_same_check(wanted: &Check, stored: &Check, cluster: Cluster) -> bool {
    (wanted.status, &wanted.name, &wanted.notes, wanted.service_id.folded())
        == (stored.status, &stored.name, &stored.notes, stored.service_id.folded())
        && (cluster == Cluster::Consul || wanted.plain_definition() == stored.plain_definition())
}

/// The service without the fields that differ between the clusters for the same registration.
fn comparable(service: &Service) -> Service {
    let proxy = serde_json::from_str(&service.proxy).ok().and_then(|proxy| without_zeros(&proxy));
    let proxy = proxy.map(|proxy| proxy.to_string()).unwrap_or_default();
    let mut service =
        Service { node: "".into(), proxy, create_index: Index(0), modify_index: Index(0), ..service.clone() };
    service.tagged_addresses.retain(|name, _| !name.starts_with(VIRTUAL_ADDRESS));
    service
}

/// The path and the body of a write to Consul.
pub(super) fn request(write: &Command) -> Option<(&'static str, Value)> {
    let Register { node, service, checks, .. } = match write {
        Command::Register(register) => &**register,
        Command::Deregister(what) => {
            let body = match what {
                Deregister::Node(node) => json!({"Node": **node}),
                Deregister::Service(node, id) => json!({"Node": **node, "ServiceID": **id}),
                Deregister::Check(node, id) => json!({"Node": **node, "CheckID": **id}),
            };
            return Some(("catalog/deregister", body));
        }
        _ => return None,
    };

    // Older releases refuse the fields of later ones, even empty.
    let service = service.as_ref().and_then(|service| {
        let mut row = without_zeros(&service_json(service))?;
        row["Meta"] = json!(service.meta);
        row["Tags"] = json!(service.tags);
        if !service.extension.ports.is_empty() {
            row["Port"] = Value::Null;
        }
        Some(row)
    });

    let check = |Check { id, name, status, notes, output, service_id, kind, .. }: &Check| json!({"CheckID": **id, "Name": name, "Status": status.as_str(), "Notes": notes, "Output": output, "ServiceID": **service_id, "Type": kind});
    let body = json!({
        "ID": node.id, "Node": *node.name, "Address": node.address, "TaggedAddresses": node.tagged_addresses,
        "NodeMeta": node.meta, "Service": service, "Checks": Vec::from_iter(checks.iter().map(check)),
    });
    Some(("catalog/register", body))
}
