//! The table of instances, and the list of service names.

use super::key::{Key, Parts, at, from, under};
use super::secondary::{SecondaryIndex, parse_ip};
use super::{NodeRange, Watch};
use crate::model::{Index, Service, ServiceKind, ServiceName};
use imbl::OrdMap;
use std::net::IpAddr;
use std::sync::Arc;

/// What is known of a service as long as it has an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct NameRow {
    /// Last change to an instance, its checks, its node or that node's checks.
    pub(crate) index: Index,
    pub(crate) instances: u32,
}

/// Instances by node and id, and by service.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Services {
    /// By node, id.
    rows: OrdMap<Key<2>, Arc<Service>>,
    /// By service name, node, id.
    instances: OrdMap<Key<3>, Arc<Service>>,
    /// Those with an address of their own.
    by_address: SecondaryIndex<IpAddr, Key<2>, Arc<Service>>,
    names: OrdMap<Arc<str>, NameRow>,
    /// The number of uses of each tag, by service name, the name as instances spell it, and the tag as they spell it.
    /// An instance without tags counts under the empty one.
    tags: OrdMap<Key<3>, u32>,
    /// Proxies and native instances, by the service that they serve, node, id.
    in_mesh: OrdMap<Key<3>, Arc<Service>>,
    /// The number of instances by service name, and by the watch of the mesh that a change of them touches.
    mesh_watches: OrdMap<(Arc<str>, Watch), u32>,
    /// Last change of any instance's own row.
    pub(crate) index: Index,
    /// Last time an instance came or went or changed its name or tags. Only earlier releases read it, from snapshots.
    pub(crate) list_index: Index,
    /// Last time a service lost its last instance.
    pub(crate) extinct: Index,
}

impl super::Store {
    /// The last change of any instance, or of the node that gives one its address. Gateways such as APISIX watch only the
    /// list of services, and read all instances again when its index moves.
    #[doc(hidden)]
    pub fn instances_index(&self) -> Index {
        if self.nodes.index <= self.services.index {
            return self.services.index;
        }
        let changed = self.nodes().filter(|node| node.modify_index > self.services.index);
        let with_instances = changed.filter(|node| self.services_of(&node.name).next().is_some());
        with_instances.map(|node| node.modify_index).max().unwrap_or(self.services.index)
    }
}

impl Services {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, node: &str, id: &str) -> Option<&Arc<Service>> {
        at(&self.rows, &[node, id])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.rows.values()
    }

    pub(crate) fn rows(&self) -> &OrdMap<Key<2>, Arc<Service>> {
        &self.rows
    }

    pub(crate) fn names(&self) -> &OrdMap<Arc<str>, NameRow> {
        &self.names
    }

    pub(crate) fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        under(&self.rows, [node])
    }

    /// The instances on these nodes, each with the folded name of its node.
    pub(crate) fn on_nodes<'a>(&'a self, range: NodeRange<'a>) -> impl Iterator<Item = (&'a str, &'a Arc<Service>)> {
        let rows = from(&self.rows, [range.start, ""]).map(|(key, service)| (&*key.0[0], service));
        rows.take_while(move |(node, _)| range.reaches(node))
    }

    pub(crate) fn of_name(&self, name: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        under(&self.instances, [name])
    }

    pub(crate) fn at_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Service>> {
        self.by_address.get(address.to_canonical()).map(|(_, row)| row)
    }

    /// As [`Self::of_name`], on these nodes only.
    pub(crate) fn within<'a>(&'a self, name: &'a str, range: NodeRange<'a>) -> impl Iterator<Item = &'a Arc<Service>> {
        let rows = from(&self.instances, [name, range.start, ""]);
        rows.take_while(move |(key, _)| &*key.0[0] == name && range.reaches(&key.0[1])).map(|(_, service)| service)
    }

    /// The proxies and native instances of the service with this folded name.
    pub(crate) fn in_mesh(&self, name: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        under(&self.in_mesh, [name])
    }

    /// As [`Self::in_mesh`], on one node.
    pub(crate) fn in_mesh_on(&self, name: &str, node: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        under(&self.in_mesh, [name, node])
    }

    /// Every proxy and native instance, with the folded name of the service that it serves.
    pub(crate) fn all_in_mesh(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Service>)> {
        self.in_mesh.iter().map(|(key, row)| (&key.0[0], row))
    }

    /// One proxy or native instance of each service that has any.
    pub(crate) fn first_of_each_in_mesh(&self) -> impl Iterator<Item = &Arc<Service>> {
        let mut last = None;
        self.all_in_mesh().filter(move |(name, _)| last.replace(*name) != Some(*name)).map(|(_, row)| row)
    }

    /// What a change of the service with this folded name touches in the mesh.
    pub(crate) fn mesh_watches(&self, name: &Arc<str>) -> impl Iterator<Item = Watch> {
        let range = self.mesh_watches.range((Arc::clone(name), Watch::Nodes)..);
        range.take_while(move |((of, _), _)| of == name).map(|((_, watch), _)| watch.clone())
    }

    /// The folded name, a spelling of it, and a tag of instances with that spelling or the empty one; in this order.
    pub(crate) fn tags(&self) -> impl ExactSizeIterator<Item = [&str; 3]> {
        self.tags.keys().map(Parts::parts)
    }

    /// Every instance, by name, node and id.
    pub(crate) fn by_name(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.instances.values()
    }

    pub(crate) fn name(&self, name: &str) -> Option<&NameRow> {
        self.names.get(name)
    }

    /// Folded names of the services on a node, each once.
    pub(crate) fn names_of(&self, node: &str) -> Vec<Arc<str>> {
        let mut names: Vec<_> = self.of_node(node).map(|service| service.name.folded()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The same name, shared with the table where the spelling allows: a thousand instances keep one copy.
    pub(crate) fn shared(&self, name: &ServiceName) -> ServiceName {
        match self.names.get_key_value(name.as_str()) {
            Some((key, _)) => ServiceName::from(Arc::clone(key)),
            None => name.clone(),
        }
    }

    /// Puts an instance in place of whatever had its node and id. The service it leaves, if it leaves one, is returned
    /// with whether that was its last instance.
    pub(crate) fn insert(&mut self, service: Arc<Service>) -> Option<(Arc<str>, bool)> {
        let (node, id, name) = (service.node.folded(), service.id.folded(), service.name.folded());
        let key = Key([Arc::clone(&node), Arc::clone(&id)]);
        let old = self.rows.insert(key.clone(), Arc::clone(&service));
        if let Some(old) = old.as_ref().filter(|old| old.address != service.address) {
            self.by_address.remove(parse_ip(&old.address), &key);
        }
        self.by_address.insert(parse_ip(&service.address), &key, &service);
        if old.as_ref().is_none_or(|old| old.name != service.name || old.tags != service.tags) {
            self.count_tags(&name, &service);
            old.iter().for_each(|old| self.uncount_tags(old));
        }
        old.iter().for_each(|old| self.leave_mesh(old));
        self.join_mesh(&service);
        let old_name = old.map(|old| old.name.folded());
        let left = match old_name {
            Some(old_name) if old_name == name => None,
            other => {
                self.names.entry(Arc::clone(&name)).or_default().instances += 1;
                other.map(|old_name| {
                    let last = self.leave(&old_name, &node, &id);
                    (old_name, last)
                })
            }
        };
        self.instances.insert(Key([name, node, id]), service);
        left
    }

    /// The removed instance, and whether it was the last of its service.
    pub(crate) fn remove(&mut self, node: &str, id: &str) -> Option<(Arc<Service>, bool)> {
        let (key, service) = self.rows.remove_with_key(&[node, id] as &dyn Parts<2>)?;
        self.by_address.remove(parse_ip(&service.address), &key);
        self.uncount_tags(&service);
        self.leave_mesh(&service);
        let last = self.leave(&service.name.folded(), node, id);
        Some((service, last))
    }

    /// Something that readers of the service see has changed. Unknown services are left alone.
    pub(crate) fn bump(&mut self, name: &str, index: Index) {
        if let Some(row) = self.names.get_mut(name) {
            row.index = index;
        }
    }

    /// For restoring: the index of a service, before or after its instances come.
    pub(crate) fn set_name_index(&mut self, name: Arc<str>, index: Index) {
        self.names.entry(name).or_default().index = index;
    }

    /// Removes the names that have an index but no instance.
    pub(crate) fn remove_unused_names(&mut self) {
        for (name, _) in self.names.clone().iter().filter(|(_, row)| row.instances == 0) {
            self.names.remove(name);
        }
    }

    fn join_mesh(&mut self, service: &Arc<Service>) {
        let Some(watch) = mesh_watch(service) else { return };
        if let Watch::Endpoints(served) = &watch {
            self.in_mesh
                .insert(Key([Arc::clone(served), service.node.folded(), service.id.folded()]), Arc::clone(service));
        }
        *self.mesh_watches.entry((service.name.folded(), watch)).or_default() += 1;
    }

    fn leave_mesh(&mut self, service: &Service) {
        let Some(watch) = mesh_watch(service) else { return };
        if let Watch::Endpoints(served) = &watch {
            self.in_mesh.remove(&Key([Arc::clone(served), service.node.folded(), service.id.folded()]));
        }
        let key = (service.name.folded(), watch);
        match self.mesh_watches.get_mut(&key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.mesh_watches.remove(&key)),
        }
    }

    fn count_tags(&mut self, name: &Arc<str>, service: &Service) {
        let spelling = service.name.as_str();
        for tag in counted_tags(service) {
            if let Some(count) = self.tags.get_mut(&[name, spelling, tag] as &dyn Parts<3>) {
                *count += 1;
            } else {
                let spelling = if spelling == &**name { Arc::clone(name) } else { spelling.into() };
                self.tags.insert(Key([Arc::clone(name), spelling, tag.into()]), 1);
            }
        }
    }

    fn uncount_tags(&mut self, service: &Service) {
        let name = service.name.folded();
        for tag in counted_tags(service) {
            let key: &dyn Parts<3> = &[&*name, service.name.as_str(), tag];
            match self.tags.get_mut(key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.tags.remove(key)),
            }
        }
    }

    fn leave(&mut self, name: &str, node: &str, id: &str) -> bool {
        self.instances.remove(&[name, node, id] as &dyn Parts<3>);
        let Some(row) = self.names.get_mut(name) else { return false };
        row.instances = row.instances.saturating_sub(1);
        let last = row.instances == 0;
        if last {
            self.names.remove(name);
        }
        last
    }
}

/// What a change of this instance touches in the mesh.
pub(super) fn mesh_watch(service: &Service) -> Option<Watch> {
    match service.kind {
        ServiceKind::IngressGateway | ServiceKind::TerminatingGateway => Some(Watch::Gateways),
        _ => service.mesh_name().map(Watch::Endpoints),
    }
}

fn counted_tags(service: &Service) -> impl Iterator<Item = &str> {
    service.tags.iter().map(String::as_str).chain(service.tags.is_empty().then_some(""))
}
