//! What the catalog is believed to have of this node, and how that differs from the agent's own state.
//!
//! The catalog sets the service name and tags of checks by itself, and keeps the spelling of ids from the first
//! registration; neither counts as a difference.

use crate::state::Key;
use lictor_catalog::command::{Command, Deregister, Register};
use lictor_catalog::model::{Extension, ServiceId, folded};
use lictor_catalog::{Check, Coordinate, Node, Service, Store};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rows of one node.
#[derive(Debug, Default)]
pub(super) struct Remote {
    pub(super) node: Option<Arc<Node>>,
    pub(super) services: BTreeMap<Key, Arc<Service>>,
    /// By service and id; checks of the node are under the empty key.
    pub(super) checks: BTreeMap<(Key, Key), Arc<Check>>,
    /// The service of each check.
    owners: BTreeMap<Key, Key>,
    pub(super) place: Option<Coordinate>,
    /// Whether the catalog takes services with named ports.
    takes_ports: bool,
}

impl Remote {
    pub(super) fn read(store: &Store, node: &str) -> Self {
        Self {
            node: store.node(node).cloned(),
            services: store.services_of(node).map(|row| (row.id.folded(), Arc::clone(row))).collect(),
            checks: store
                .checks_of(node)
                .map(|row| ((row.service_id.folded(), row.id.folded()), Arc::clone(row)))
                .collect(),
            owners: store.checks_of(node).map(|row| (row.id.folded(), row.service_id.folded())).collect(),
            place: store.coordinate(node).map(|row| row.coordinate),
            takes_ports: store.feature_level() >= 2,
        }
    }

    pub(super) fn takes_whole(&self, service: &Service) -> bool {
        self.takes_ports || service.extension.ports.is_empty()
    }

    /// A service as the catalog takes it. Without its named ports, the rest of it and its health are known all the same.
    pub(super) fn taken(&self, service: &Arc<Service>) -> Arc<Service> {
        if self.takes_whole(service) {
            return Arc::clone(service);
        }
        let extension = Extension { ports: Vec::new(), ..service.extension.clone() };
        Arc::new(Service { extension, ..(**service).clone() })
    }

    pub(super) fn checks_of<'a>(&'a self, service: &Key) -> impl Iterator<Item = (&'a Key, &'a Arc<Check>)> + use<'a> {
        let from = (Arc::clone(service), Key::from(""));
        let service = Arc::clone(service);
        self.checks.range(from..).take_while(move |((of, _), _)| *of == service).map(|((_, key), row)| (key, row))
    }

    pub(super) fn owner_of(&self, check: &Key) -> Option<&Key> {
        self.owners.get(check)
    }

    /// Whether the catalog has this node, and not another one of the same name.
    pub(super) fn has_node(&self, ours: &Node) -> bool {
        self.node.as_ref().is_some_and(|theirs| ours.id.zip(theirs.id).is_none_or(|(ours, theirs)| ours == theirs))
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
                let checks: Vec<Key> = self.checks_of(&key).map(|(check, _)| Arc::clone(check)).collect();
                checks.iter().for_each(|check| self.remove_check(check));
            }
            Command::Deregister(Deregister::Check(_, id)) => self.remove_check(&id.folded()),
            Command::Coordinate(placed) => self.place = Some(placed.coordinate),
            // Anti-entropy writes nothing else.
            _ => {}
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
        if let Some(service) = self.owners.remove(check) {
            self.checks.remove(&(service, Arc::clone(check)));
        }
    }
}

/// Whether the catalog's row of the node equals ours. A node without an id here keeps the one in the catalog.
pub(super) fn same_node(ours: &Node, theirs: &Node) -> bool {
    let Node { id, name, address, tagged_addresses, meta, create_index: _, modify_index: _ } = ours;
    (id.is_none() || *id == theirs.id)
        && folded(name) == folded(&theirs.name)
        && *address == theirs.address
        && *tagged_addresses == theirs.tagged_addresses
        && *meta == theirs.meta
}

pub(super) fn same_service(ours: &Service, theirs: &Service) -> bool {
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
    } = ours;
    *name == theirs.name
        && *kind == theirs.kind
        && *tags == theirs.tags
        && *address == theirs.address
        && *port == theirs.port
        && *socket_path == theirs.socket_path
        && *tagged_addresses == theirs.tagged_addresses
        && *meta == theirs.meta
        && *weights == theirs.weights
        && *enable_tag_override == theirs.enable_tag_override
        && *proxy == theirs.proxy
        && *connect == theirs.connect
        && *extension == theirs.extension
}

/// Compares everything but the output, which is compared separately because it may wait.
pub(super) fn same_check_but_output(ours: &Check, theirs: &Check) -> bool {
    let Check {
        node: _,
        id: _,
        name,
        status,
        notes,
        output: _,
        service_id,
        service_name: _,
        service_tags: _,
        kind,
        interval,
        timeout,
        exposed_port,
        definition,
        create_index: _,
        modify_index: _,
    } = ours;
    *name == theirs.name
        && *status == theirs.status
        && *notes == theirs.notes
        && same_id(service_id, &theirs.service_id)
        && *kind == theirs.kind
        && *interval == theirs.interval
        && *timeout == theirs.timeout
        && *exposed_port == theirs.exposed_port
        && *definition == theirs.definition
}

fn same_id(ours: &ServiceId, theirs: &ServiceId) -> bool {
    folded(ours) == folded(theirs)
}

/// Whether the catalog's coordinate of this node is misleading: it is off by more than a quarter of the distance to the
/// origin, which is about the distance to the others, and by more than half a millisecond, which may be noise; or its
/// error is more than twice ours. A coordinate that is itself uncertain, as after a start, never replaces a more
/// certain one.
pub(super) fn is_misplaced(ours: &Coordinate, theirs: Option<&Coordinate>) -> bool {
    let Some(theirs) = theirs else { return true };
    if ours.error() > SURE && theirs.error() <= SURE {
        return false;
    }
    let origin = ours.vector().iter().map(|number| number * number).sum::<f64>().sqrt() + ours.height();
    let heights = ours.height() + theirs.height();
    let apart = ours.raw_distance(theirs) - heights + (ours.height() - theirs.height()).abs();
    let adjusted = (ours.adjustment() - theirs.adjustment()).abs();
    apart + adjusted > (origin / 4.0).max(NOISE) || ours.error() < theirs.error() / 2.0
}

/// Maximum error of a coordinate that counts as certain.
const SURE: f64 = 0.5;
/// Differences up to this many seconds may be noise.
const NOISE: f64 = 0.0005;
