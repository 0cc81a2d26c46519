//! What the catalog is believed to have of this node, and how that differs from the agent's own state.
//!
//! The catalog sets the service name and tags of checks by itself, and keeps the spelling of ids from the first
//! registration; neither counts as a difference.

use crate::state::Key;
use lictor_catalog::command::{Command, Deregister, Register};
use lictor_catalog::model::{CheckId, folded};
use lictor_catalog::{Check, Coordinate, Node, Service, Status, Store};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rows of one node.
#[derive(Debug, Default)]
pub(super) struct RemoteState {
    pub(super) node: Option<Arc<Node>>,
    pub(super) services: BTreeMap<Key, Arc<Service>>,
    /// By service and id; checks of the node are under the empty key.
    pub(super) checks: BTreeMap<(Key, Key), Arc<Check>>,
    /// The service of each check.
    owners: BTreeMap<Key, Key>,
    /// Rows that a write without a result may have changed, each as it was last read or acknowledged. They are written
    /// or removed again.
    pub(super) unconfirmed_services: BTreeMap<Key, Option<Arc<Service>>>,
    pub(super) unconfirmed_checks: BTreeMap<Key, Option<Arc<Check>>>,
    pub(super) coordinate: Option<Coordinate>,
}

impl RemoteState {
    pub(super) fn read(store: &Store, node: &str) -> Self {
        Self {
            node: store.node(node).cloned(),
            services: store.services_of(node).map(|row| (row.id.folded(), Arc::clone(row))).collect(),
            checks: store
                .checks_of(node)
                .map(|row| ((row.service_id.folded(), row.id.folded()), Arc::clone(row)))
                .collect(),
            owners: store.checks_of(node).map(|row| (row.id.folded(), row.service_id.folded())).collect(),
            unconfirmed_services: BTreeMap::new(),
            unconfirmed_checks: BTreeMap::new(),
            coordinate: store.coordinate(node).map(|row| row.coordinate),
        }
    }

    pub(super) fn checks_of<'a>(&'a self, service: &Key) -> impl Iterator<Item = (&'a Key, &'a Arc<Check>)> + use<'a> {
        let from = (Arc::clone(service), Key::from(""));
        let service = Arc::clone(service);
        self.checks.range(from..).take_while(move |((of, _), _)| *of == service).map(|((_, key), row)| (key, row))
    }

    /// Whether the catalog surely has this instance, without a critical check.
    pub(super) fn is_available(&self, service: &Key) -> bool {
        let mut checks = self.checks_of(service);
        self.services.contains_key(service)
            && !self.unconfirmed_services.contains_key(service)
            && checks.all(|(key, check)| check.status != Status::Critical && !self.unconfirmed_checks.contains_key(key))
    }

    /// A service as it was last read or acknowledged.
    pub(super) fn confirmed_service(&self, key: &Key) -> Option<&Arc<Service>> {
        self.unconfirmed_services.get(key).map_or_else(|| self.services.get(key), Option::as_ref)
    }

    /// A check as it was last read or acknowledged.
    pub(super) fn confirmed_check(&self, key: &Key) -> Option<&Arc<Check>> {
        match self.unconfirmed_checks.get(key) {
            Some(confirmed) => confirmed.as_ref(),
            None => self.checks.get(&(Arc::clone(self.owner_of(key)?), Arc::clone(key))),
        }
    }

    pub(super) fn owner_of(&self, check: &Key) -> Option<&Key> {
        self.owners.get(check)
    }

    /// Whether the catalog has this node, and not another one of the same name.
    pub(super) fn has_node(&self, local_row: &Node) -> bool {
        self.node.as_ref().is_some_and(|remote_row| {
            local_row.id.zip(remote_row.id).is_none_or(|(local_row, remote_row)| local_row == remote_row)
        })
    }

    /// The catalog's node, if it has this one's ID.
    pub(super) fn own_node(&self, local_row: &Node) -> Option<&Node> {
        self.node.as_deref().filter(|remote_row| remote_row.id == local_row.id)
    }

    /// Mirrors a write that the catalog has applied.
    pub(super) fn apply(&mut self, command: Command) {
        match command {
            Command::Register(register) => {
                let Register { node, skip_node_update, service, checks } = *register;
                if !skip_node_update {
                    self.node = Some(Arc::new(node));
                }
                if let Some(service) = service {
                    self.unconfirmed_services.remove(&service.id.folded());
                    self.services.insert(service.id.folded(), Arc::new(service));
                }
                for check in checks {
                    self.put_check(check);
                }
            }
            Command::Drain { service_id, reason, .. } => self.put_check(Check::maintenance(&service_id, &reason)),
            Command::Deregister(Deregister::Service(_, id)) => {
                let key = id.folded();
                self.services.remove(&key);
                self.unconfirmed_services.remove(&key);
                let checks: Vec<Key> = self.checks_of(&key).map(|(check, _)| Arc::clone(check)).collect();
                for check in &checks {
                    self.remove_check(check);
                }
            }
            Command::Deregister(Deregister::Check(_, id)) => self.remove_check(&id.folded()),
            Command::Coordinate(update) => self.coordinate = Some(update.coordinate),
            // The removal of the node.
            Command::Txn(_) => self.node = None,
            // Anti-entropy writes nothing else.
            _ => {}
        }
    }

    /// Records a write of a service or its checks that the catalog may have applied. Its rows may exist either way.
    pub(super) fn apply_unconfirmed(&mut self, command: Command) {
        let (service, checks) = match &command {
            Command::Register(register) => {
                let checks = register.checks.iter().map(|check| check.id.folded()).collect();
                (register.service.as_ref().map(|service| service.id.folded()), checks)
            }
            Command::Deregister(Deregister::Service(_, id)) => (Some(id.folded()), Vec::new()),
            Command::Deregister(Deregister::Check(_, id)) => (None, vec![id.folded()]),
            Command::Drain { service_id, .. } => (None, vec![CheckId::maintenance_of(service_id).folded()]),
            _ => return,
        };
        let service = service.map(|key| (Arc::clone(&key), self.confirmed_service(&key).cloned()));
        let checks = Vec::from_iter(checks.iter().map(|key| (Arc::clone(key), self.confirmed_check(key).cloned())));
        if !matches!(command, Command::Deregister(_)) {
            self.apply(command);
        }
        self.unconfirmed_services.extend(service);
        self.unconfirmed_checks.extend(checks);
    }

    /// Takes over the rows that were in doubt before this read, since their writes may still be applied.
    pub(super) fn keep_unconfirmed(&mut self, former: &Self) {
        for key in former.unconfirmed_services.keys() {
            if let Some(row) = former.services.get(key) {
                self.unconfirmed_services.insert(Arc::clone(key), self.confirmed_service(key).cloned());
                self.services.entry(Arc::clone(key)).or_insert_with(|| Arc::clone(row));
            }
        }
        for ((service, key), row) in
            former.checks.iter().filter(|((_, key), _)| former.unconfirmed_checks.contains_key(key))
        {
            // Skip removal requests, which only a read ends, and checks without their service, which would be refused.
            if row.is_removal_request() || !(service.is_empty() || self.services.contains_key(service)) {
                continue;
            }
            let confirmed = self.confirmed_check(key).cloned();
            if self.owner_of(key).is_none() {
                self.put_check(Check::clone(row));
            }
            self.unconfirmed_checks.insert(Arc::clone(key), confirmed);
        }
    }

    fn put_check(&mut self, check: Check) {
        let service = check.service_id.folded();
        let key = check.id.folded();
        self.remove_check(&key);
        self.owners.insert(Arc::clone(&key), Arc::clone(&service));
        self.checks.insert((service, key), Arc::new(check));
    }

    fn remove_check(&mut self, check: &Key) {
        self.unconfirmed_checks.remove(check);
        if let Some(service) = self.owners.remove(check) {
            self.checks.remove(&(service, Arc::clone(check)));
        }
    }
}

/// Whether the catalog's row of the node equals the local one. A local node without an ID matches any ID.
pub(super) fn same_node(local_row: &Node, remote_row: &Node) -> bool {
    let Node { id, name, address, tagged_addresses, meta, create_index: _, modify_index: _ } = local_row;
    (id.is_none() || *id == remote_row.id)
        && folded(name) == folded(&remote_row.name)
        && *address == remote_row.address
        && *tagged_addresses == remote_row.tagged_addresses
        && *meta == remote_row.meta
}

pub(crate) fn same_service(local_row: &Service, remote_row: &Service) -> bool {
    let Service {
        node: _,
        id: _,
        name,
        kind,
        tags,
        address,
        port,
        socket_path,
        tagged_addresses,
        meta,
        weights,
        enable_tag_override,
        proxy,
        connect,
        extension,
        create_index: _,
        modify_index: _,
    } = local_row;
    *name == remote_row.name
        && *kind == remote_row.kind
        && *tags == remote_row.tags
        && *address == remote_row.address
        && *port == remote_row.port
        && *socket_path == remote_row.socket_path
        && *tagged_addresses == remote_row.tagged_addresses
        && *meta == remote_row.meta
        && *weights == remote_row.weights
        && *enable_tag_override == remote_row.enable_tag_override
        && *proxy == remote_row.proxy
        && *connect == remote_row.connect
        && *extension == remote_row.extension
}

/// Whether the catalog's coordinate of this node is misleading: it is off by more than a quarter of the distance to the
/// origin, which is about the distance to the others, and by more than half a millisecond, which may be noise; or its
/// error is more than twice ours. A coordinate that is itself uncertain, as after a start, never replaces a more
/// certain one.
pub(super) fn is_coordinate_outdated(local_row: &Coordinate, remote_row: Option<&Coordinate>) -> bool {
    let Some(remote_row) = remote_row else { return true };
    if local_row.error() > CONFIDENT_ERROR_MAX && remote_row.error() <= CONFIDENT_ERROR_MAX {
        return false;
    }
    let origin = local_row.vector().iter().map(|number| number * number).sum::<f64>().sqrt() + local_row.height();
    let heights = local_row.height() + remote_row.height();
    let apart = local_row.raw_distance(remote_row) - heights + (local_row.height() - remote_row.height()).abs();
    let adjusted = (local_row.adjustment() - remote_row.adjustment()).abs();
    apart + adjusted > (origin / 4.0).max(NOISE_SECONDS) || local_row.error() < remote_row.error() / 2.0
}

/// Maximum error of a coordinate that is considered accurate.
const CONFIDENT_ERROR_MAX: f64 = 0.5;
/// Differences up to this many seconds may be noise.
const NOISE_SECONDS: f64 = 0.0005;
