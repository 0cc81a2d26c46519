//! Partial stores: the rows that one name needs, for an agent that holds no catalog of its own.
//!
//! A part answers every query about what it covers exactly as the whole store would, index included.

use super::delta::{digest, mix};
use super::prepared::Prepared;
use super::{NodeRange, Store, Watch};
use crate::acl::Authorizer;
use crate::command::MESH_LEVEL;
use crate::model::{Index, Node, NodeCoordinate, PreparedQuery, Service, Template, folded};
use crate::query::{self, Origin};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// What a partial store covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Scope {
    /// A service: its instances, their nodes, and the checks of both.
    Service(String),
    /// A node and everything on it; without such a node, one whose name lies below this one, if there is any.
    Node(String),
    /// The nodes, and the instances with their nodes, that have this address.
    Address(IpAddr),
    /// The prepared query that this name or id refers to, and the instances that it selects.
    Prepared(String),
    /// The servers: the service `consul`.
    Servers,
    /// The proxies, native instances and terminating gateways of a service. Servers know this scope and the following
    /// ones from the mesh's feature level on.
    Connect(String),
    /// The ingress gateways of a service.
    Ingress(String),
    /// The virtual address of a service.
    Virtual(String),
}

impl Scope {
    /// The one form of equal scopes.
    fn canonical(&self) -> Self {
        match self {
            Self::Service(name) => Self::Service(folded(name).into_owned()),
            Self::Node(name) => Self::Node(folded(name).into_owned()),
            Self::Address(address) => Self::Address(address.to_canonical()),
            Self::Prepared(name) => Self::Prepared(folded(name).into_owned()),
            Self::Servers => Self::Service("consul".to_owned()),
            Self::Connect(name) => Self::Connect(folded(name).into_owned()),
            Self::Ingress(name) => Self::Ingress(folded(name).into_owned()),
            Self::Virtual(name) => Self::Virtual(folded(name).into_owned()),
        }
    }

    /// For a scope of the mesh, the service that it is about.
    #[must_use]
    fn mesh_service(&self) -> Option<&str> {
        match self {
            Self::Connect(name) | Self::Ingress(name) | Self::Virtual(name) => Some(name),
            Self::Service(_) | Self::Node(_) | Self::Address(_) | Self::Prepared(_) | Self::Servers => None,
        }
    }

    /// The things of which one is touched whenever this part of `store` changes; `None` if that cannot be said.
    #[must_use]
    pub fn watches(&self, store: &Store) -> Option<Vec<Watch>> {
        let watches = match self.canonical() {
            Self::Service(name) => vec![Watch::Service(name.into())],
            Self::Node(name) if store.node(&name).is_some() => vec![Watch::Node(name.into())],
            // Any other node may have a name below it.
            Self::Node(name) => vec![Watch::Node(name.into()), Watch::Nodes],
            Self::Prepared(name) => {
                let service = query::resolve(store, &name).map(|query| match query.service.connect {
                    true => query::endpoint_watches(&query.service.service),
                    false => vec![Watch::Service(folded(&query.service.service).into())],
                });
                std::iter::once(Watch::Prepared).chain(service.into_iter().flatten()).collect()
            }
            Self::Connect(name) | Self::Ingress(name) => query::endpoint_watches(&name),
            Self::Virtual(_) => vec![Watch::ConfigEntries],
            Self::Address(_) | Self::Servers => return None,
        };
        Some(watches)
    }
}

impl Store {
    /// Only the rows that `scope` needs, with their indexes.
    #[must_use]
    pub fn part(&self, scope: &Scope) -> Self {
        self.part_within(scope, &[NodeRange::ALL])
    }

    /// As [`Self::part`]. Where an answer needs only the first of many rows, it has the first that this reader may see.
    /// [`Self::seen_by`] must still be applied.
    #[doc(hidden)]
    #[must_use]
    pub fn part_for(&self, scope: &Scope, may: &dyn Authorizer) -> Self {
        let owners = match scope {
            Scope::Address(address) => query::first_at_address(self, *address, may),
            Scope::Node(name) if self.node(name).is_none() => {
                (Vec::from_iter(query::node_below(self, name, may).cloned()), Vec::new())
            }
            _ => return self.part(scope),
        };
        let mut part = Self { scope: Some(scope.canonical()), ..self.without_rows() };
        part.take_owners(self, owners);
        part
    }

    /// The part that another datacenter's prepared query selects here, under the `name` by which it was asked for.
    #[must_use]
    pub fn part_for_query(&self, name: &str, query: PreparedQuery) -> Self {
        let mut store = self.clone();
        store.prepared = Prepared::default();
        let query = PreparedQuery { name: name.to_owned(), template: Template::default(), session: None, ..query };
        store.prepared.insert(Arc::new(query));
        store.part(&Scope::Prepared(name.to_owned()))
    }

    /// The part of a service or a prepared query, with the instances on these nodes only.
    pub(super) fn part_on(&self, scope: &Scope, nodes: &[Arc<str>]) -> Self {
        self.part_within(scope, &nodes.iter().map(|node| NodeRange::only(node)).collect::<Vec<_>>())
    }

    fn part_within(&self, scope: &Scope, ranges: &[NodeRange<'_>]) -> Self {
        let scope = scope.canonical();
        let mut part = Self { scope: Some(scope.clone()), ..self.without_rows() };
        match scope {
            Scope::Service(name) => part.take_instances(self, &name, ranges),
            Scope::Node(name) => part.take_node(self, &name),
            Scope::Address(address) => part.take_owners(self, query::at_address(self, address)),
            Scope::Prepared(name) => part.take_prepared(self, &name, ranges),
            Scope::Servers => {}
            Scope::Connect(name) => part.take_endpoints(self, self.endpoints(&name, Origin::Mesh)),
            Scope::Ingress(name) => part.take_endpoints(self, self.endpoints(&name, Origin::Ingress)),
            Scope::Virtual(name) => {
                let row = self.mesh.addresses.get_key_value(&*name);
                part.mesh.addresses.extend(row.map(|(name, offset)| (Arc::clone(name), *offset)));
            }
        }
        if part.holds_only_endpoints() {
            // Endpoints change with the entries of gateways too, which a part does not have.
            part.services.index = part.services.index.max(self.mesh.entries.index).max(self.restore_index);
        }
        part
    }

    /// This part without what may not be seen: it answers every query as if the rest were not there. Prepared queries stay,
    /// as running one takes no right, but without their tokens and sessions.
    #[must_use]
    pub fn seen_by(&self, may: &dyn Authorizer) -> Self {
        if self.scope.as_ref().and_then(Scope::mesh_service).is_some_and(|name| !may.service_read(name)) {
            return self.without_rows();
        }
        // Most readers see all or nearly all, so the tables are shared and the hidden rows removed.
        let (nodes, services, checks) = (self.nodes.clone(), self.services.clone(), self.checks.clone());
        let mut seen = Self { nodes, services, checks, ..self.without_rows() };
        seen.take_addresses(self);
        for (key, row) in self.nodes.rows() {
            if may.node_read(&row.node.name) {
                seen.take_coordinate(self, key);
            } else {
                seen.nodes.remove(key);
            }
        }
        for service in self.services.iter().filter(|row| !(may.node_read(&row.node) && may.service_read(&row.name))) {
            seen.services.remove(&folded(&service.node), &folded(&service.id));
        }
        seen.services.remove_unused_names();
        for check in self.checks.iter() {
            if !query::may_read(may, check) {
                seen.checks.remove(&folded(&check.node), &folded(&check.id));
            } else if let Some(redacted) = query::redacted_check(check, may) {
                seen.checks.insert(redacted);
            }
        }
        for query in self.prepared.rows().values() {
            seen.prepared.insert(Arc::new(PreparedQuery { token: String::new(), session: None, ..(**query).clone() }));
        }
        seen.take_near(self);
        seen
    }

    /// What has changed in this part after `since`, for [`Store::take_changes`]. Rows that are gone are not told: then the
    /// fingerprints differ. Coordinates change without notice.
    #[must_use]
    pub fn changes(&self, since: Index) -> Self {
        let mut changes = self.without_rows();
        // The index of a node also rises with what is on it, which matters where the node is what was asked for.
        let whole = matches!(self.scope, Some(Scope::Node(_)));
        for node in self.nodes().filter(|node| whole || node.modify_index > since) {
            changes.take_node_row(self, &folded(&node.name));
        }
        for check in self.checks.iter().filter(|check| check.modify_index > since) {
            changes.checks.insert(Arc::clone(check));
        }
        for service in self.services.iter().filter(|service| service.modify_index > since) {
            // It may be new here, and then so is what belongs to it, however old that is.
            changes.take_instance(self, service);
        }
        for query in self.prepared.rows().values().filter(|query| query.modify_index > since) {
            changes.prepared.insert(Arc::clone(query));
        }
        changes.take_addresses(self);
        changes.copy_name_indexes(self);
        changes.take_near(self);
        changes
    }

    /// Adds the changes of another store of the same part to this one.
    pub fn take_changes(&mut self, changes: &Self) {
        let rows = std::mem::replace(self, changes.without_rows());
        (self.nodes, self.services, self.checks) = (rows.nodes, rows.services, rows.checks);
        (self.coordinates, self.prepared) = (rows.coordinates, rows.prepared);
        self.copy_indexes(changes);
        self.take_addresses(changes);
        changes.nodes().for_each(|node| self.take_node_row(changes, &folded(&node.name)));
        changes.services.iter().for_each(|service| drop(self.services.insert(Arc::clone(service))));
        changes.checks.iter().for_each(|check| self.checks.insert(Arc::clone(check)));
        changes.prepared.rows().values().for_each(|query| self.prepared.insert(Arc::clone(query)));
        changes.coordinates.rows().values().for_each(|row| self.coordinates.insert(Arc::clone(row)));
        changes.services.names().iter().for_each(|(name, row)| self.services.bump(name, row.index));
    }

    /// The index of the last change of a row in this part.
    #[must_use]
    pub fn last_change(&self) -> Index {
        self.changes_of_rows().max().unwrap_or_default()
    }

    fn changes_of_rows(&self) -> impl Iterator<Item = Index> {
        let nodes = self.nodes().map(|row| row.modify_index);
        let services = self.services.iter().map(|row| row.modify_index);
        let checks = self.checks.iter().map(|row| row.modify_index);
        let queries = self.prepared.rows().values().map(|row| row.modify_index);
        nodes.chain(services).chain(checks).chain(queries)
    }

    /// Says where a node is, whose row this part may lack.
    pub fn place(&mut self, coordinate: NodeCoordinate) {
        self.coordinates.insert(Arc::new(coordinate));
    }

    /// This part with the virtual addresses of its instances.
    #[doc(hidden)]
    #[must_use]
    pub fn with_virtual_addresses(mut self, whole: &Self) -> Self {
        for name in self.services.iter().filter_map(|service| service.mesh_name()) {
            let row = whole.mesh.addresses.get_key_value(&*folded(&name));
            self.mesh.addresses.extend(row.map(|(name, offset)| (Arc::clone(name), *offset)));
        }
        self
    }

    /// As [`Store::fingerprint`], but it also tells rows apart that were written together.
    #[doc(hidden)]
    #[must_use]
    pub fn digest(&self) -> u64 {
        let nodes = self.nodes.rows().keys().filter_map(|node| digest(self, node));
        nodes.fold(self.fingerprint().unwrap_or_default(), mix)
    }

    /// Changes with the index of every row of this part; `None` for a whole store.
    #[must_use]
    pub fn fingerprint(&self) -> Option<u64> {
        self.scope.as_ref()?;
        let addresses = self.mesh.addresses.values().map(|offset| u64::from(*offset));
        Some(self.changes_of_rows().map(|index| index.0).chain(addresses).fold(self.feature_level.into(), mix))
    }

    /// Whether this store answers for `scope` as the whole catalog would.
    #[must_use]
    pub fn covers(&self, scope: &Scope) -> bool {
        self.scope.as_ref().is_none_or(|held| *held == scope.canonical())
    }

    /// Whether the server that made this part has selected its instances as endpoints already.
    pub(crate) fn holds_only_endpoints(&self) -> bool {
        match &self.scope {
            Some(Scope::Connect(_) | Scope::Ingress(_)) => true,
            Some(Scope::Prepared(name)) => self.feature_level >= MESH_LEVEL && self.selects_endpoints(name),
            _ => false,
        }
    }

    /// Whether the prepared query with this name is for the mesh.
    pub(crate) fn selects_endpoints(&self, query: &str) -> bool {
        self.prepared.resolve(query).is_some_and(|query| query.service.connect)
    }

    fn take_endpoints<'a>(&mut self, whole: &Self, endpoints: impl IntoIterator<Item = &'a Arc<Service>>) {
        for service in endpoints {
            self.take_instance(whole, service);
            self.take_name_index(whole, &folded(&service.name));
        }
    }

    fn take_addresses(&mut self, part: &Self) {
        if part.scope.is_some() {
            self.mesh.addresses = part.mesh.addresses.clone();
        }
    }

    fn without_rows(&self) -> Self {
        let mut bare = Self {
            index: self.index,
            time_ms: self.time_ms,
            feature_level: self.feature_level,
            scope: self.scope.clone(),
            ..Self::default()
        };
        bare.copy_indexes(self);
        bare
    }

    fn copy_indexes(&mut self, whole: &Self) {
        self.nodes.index = whole.nodes.index;
        self.services.index = whole.services.index;
        self.services.list_index = whole.services.list_index;
        self.services.extinct = whole.services.extinct;
        self.checks.index = whole.checks.index;
        self.coordinates.index = whole.coordinates.index;
        self.kv.index = whole.kv.index;
        self.kv.tombstones_index = whole.kv.tombstones_index;
        self.prepared.index = whole.prepared.index;
    }

    pub(super) fn copy_name_indexes(&mut self, part: &Self) {
        for (name, row) in part.services.names() {
            self.services.set_name_index(Arc::clone(name), row.index);
        }
    }

    fn take_instances(&mut self, whole: &Self, name: &str, ranges: &[NodeRange<'_>]) {
        for service in ranges.iter().flat_map(|range| whole.services.within(name, *range)) {
            self.take_instance(whole, service);
        }
        self.take_name_index(whole, name);
    }

    fn take_instance(&mut self, whole: &Self, service: &Arc<Service>) {
        let (node, id) = (folded(&service.node), folded(&service.id));
        self.take_node_row(whole, &node);
        self.services.insert(Arc::clone(service));
        for check in whole
            .checks
            .of_instance(&node, &id)
            .iter()
            .chain(whole.checks.of_instance(&node, ""))
            .chain(&whole.marker(service))
        {
            self.checks.insert(check.published());
        }
    }

    fn take_node(&mut self, whole: &Self, name: &str) {
        match whole.node(name) {
            Some(_) => self.take_node_row(whole, name),
            None => {
                if let Some(below) = whole.nodes.below(name).next() {
                    self.take_node_row(whole, &folded(&below.name));
                }
            }
        }
        for service in whole.services.of_node(name) {
            self.services.insert(Arc::clone(service));
            self.take_name_index(whole, &folded(&service.name));
        }
        for check in whole.checks.of_node(name) {
            self.checks.insert(check.published());
        }
    }

    fn take_owners(&mut self, whole: &Self, (nodes, services): (Vec<Arc<Node>>, Vec<Arc<Service>>)) {
        for node in nodes {
            self.take_node_row(whole, &folded(&node.name));
        }
        for service in services {
            self.take_node_row(whole, &folded(&service.node));
            self.take_name_index(whole, &folded(&service.name));
            self.services.insert(service);
        }
    }

    fn take_prepared(&mut self, whole: &Self, name: &str, ranges: &[NodeRange<'_>]) {
        let Some(row) = whole.prepared.resolve(name) else { return };
        self.prepared.insert(Arc::clone(row));
        if let Some(query) = query::resolve(whole, name) {
            let name = folded(&query.service.service);
            // The query's own token must not reveal the instances that the query leaves out.
            let is_selected = |service: &&Arc<Service>| query.service.selects(whole, service);
            if query.service.connect {
                self.take_endpoints(whole, whole.endpoints(&name, Origin::Mesh).into_iter().filter(is_selected));
            } else {
                let instances = ranges.iter().flat_map(|range| whole.services.within(&name, *range));
                instances.filter(is_selected).for_each(|service| self.take_instance(whole, service));
                self.take_name_index(whole, &name);
            }
        }
        self.take_near(whole);
    }

    /// Where the node is from which a prepared query measures distances: it may have nothing to do with the service.
    fn take_near(&mut self, whole: &Self) {
        let Some(Scope::Prepared(name)) = &self.scope else { return };
        if let Some(query) = query::resolve(whole, name) {
            self.take_coordinate(whole, &folded(&query.service.near));
        }
    }

    fn take_node_row(&mut self, whole: &Self, key: &str) {
        if let Some(row) = whole.nodes.get(key) {
            self.insert_node(row.clone());
        }
        self.take_coordinate(whole, key);
    }

    fn take_coordinate(&mut self, whole: &Self, key: &str) {
        if let Some(row) = whole.coordinates.get(key) {
            self.coordinates.insert(Arc::clone(row));
        }
    }

    fn take_name_index(&mut self, whole: &Self, name: &str) {
        if let Some((key, row)) = whole.services.names().get_key_value(name) {
            self.services.set_name_index(Arc::clone(key), row.index.max(whole.restore_index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Level, Resource, Rights, Rule};
    use crate::{Check, Command, Entry, Register};

    fn store() -> Store {
        let mut store = Store::default();
        for (index, (node, service)) in (1..).zip([("N1", "Web"), ("N1", "Db"), ("N2", "Web")]) {
            let register = Register {
                node: Node { name: node.into(), ..Node::default() },
                service: Some(Service { name: service.into(), tags: vec![node.to_owned()], ..Service::default() }),
                checks: vec![Check { id: service.into(), service_id: service.into(), ..Check::default() }],
                skip_node_update: false,
            };
            store.apply(Index(index), &Entry { time_ms: 0, id: 0, command: Command::Register(Box::new(register)) });
        }
        store
    }

    fn denied(resource: Resource, name: &str) -> Rights {
        Rights::new(true, &[Rule { resource, name: name.to_owned(), prefix: false, level: Level::Deny }])
    }

    /// The numbers of nodes, instances, checks, service names and tags.
    fn counts(part: &Store) -> [usize; 5] {
        let services = &part.services;
        [part.nodes.len(), services.len(), part.checks.len(), services.names().len(), services.tags().count()]
    }

    #[test]
    fn hidden_rows_leave_no_trace() {
        let (web, node) =
            (store().part(&Scope::Service("web".to_owned())), store().part(&Scope::Node("n1".to_owned())));
        assert_eq!(web.seen_by(&denied(Resource::Service, "Db")), web);
        assert_eq!(counts(&web.seen_by(&denied(Resource::Node, "N2"))), [1; 5]);
        assert_eq!(counts(&node.seen_by(&denied(Resource::Service, "Db"))), [1; 5]);
        assert_eq!(counts(&node.seen_by(&denied(Resource::Node, "N1"))), [0; 5]);
        let only_the_name = store().part_on(&Scope::Service("web".to_owned()), &[]);
        assert_eq!(counts(&only_the_name.seen_by(&denied(Resource::Service, "Web"))), [0; 5]);
    }
}
