//! To an operator, a service and its proxies are one service. This module pairs each proxy with its instance, so that
//! troubles judge them together. Consul's routes and DNS do not use it.

use super::Store;
use crate::mesh::Proxy;
use crate::model::{Check, Service, ServiceKind, ServiceName, folded};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An instance with its proxies. In a service that has only proxies, each of them is an instance.
pub(crate) struct ProxiedInstance<'a> {
    pub(crate) instance: &'a Arc<Service>,
    pub(crate) proxies: Vec<&'a Arc<Service>>,
}

impl<'a> ProxiedInstance<'a> {
    /// Whether `has_state` holds for the instance, or else for all of its proxies (if it has any).
    pub(super) fn is_in_state(&self, has_state: impl Fn(&Service) -> bool) -> bool {
        has_state(self.instance) || (!self.proxies.is_empty() && self.proxies.iter().all(|proxy| has_state(proxy)))
    }

    pub(crate) fn is_critical(&self, store: &Store) -> bool {
        self.is_in_state(|row| store.is_critical(row))
    }

    pub(crate) fn is_in_maintenance(&self, store: &Store) -> bool {
        self.is_in_state(|row| store.checks_affecting(row).any(|check| check.is_planned_maintenance()))
    }

    /// The instance, and then its proxies.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &'a Arc<Service>> {
        [self.instance].into_iter().chain(self.proxies.iter().copied())
    }
}

impl Service {
    /// The service that this instance belongs to: its destination if it is a proxy, and otherwise its own name.
    pub fn owner(&self) -> ServiceName {
        Proxy::destination_of(self).map_or_else(|| self.name.clone(), ServiceName::from)
    }

    pub(crate) fn is_proxy(&self) -> bool {
        self.kind == ServiceKind::ConnectProxy
    }
}

/// How a proxy identifies its instance on the same node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    /// By its folded ID.
    Id(String),
    Port(u16),
    Any,
}

impl Destination {
    fn of_proxy(row: &Service) -> Self {
        match Proxy::of(row).unwrap_or_default() {
            Proxy { destination_service_id: id, .. } if !id.is_empty() => Self::Id(folded(&id).into_owned()),
            Proxy { local_service_port: 0, .. } => Self::Any,
            Proxy { local_service_port: port, .. } => Self::Port(port),
        }
    }

    /// The `Destination` values that match an instance, the most specific first.
    fn of_instance(instance: &Service) -> [Self; 3] {
        [Self::Id(folded(&instance.id).into_owned()), Self::Port(instance.port), Self::Any]
    }
}

impl Store {
    /// The instance behind a proxy. Returns `row` itself if it is not a proxy, or if that instance is absent.
    pub fn instance_behind<'a>(&'a self, row: &'a Arc<Service>) -> &'a Arc<Service> {
        let Some(destination) = Proxy::destination_of(row) else { return row };
        let is_of_destination = |instance: &&Arc<Service>| folded(&instance.name) == folded(&destination);
        let instance = match Destination::of_proxy(row) {
            Destination::Id(id) => self.service(&row.node, &id).filter(is_of_destination),
            other => {
                let mut instances = self.services_of(&row.node).filter(is_of_destination);
                instances.find(|instance| Destination::of_instance(instance).contains(&other))
            }
        };
        instance.unwrap_or(row)
    }

    /// The instances of the service with this folded name, with their proxies. A proxy's own service name yields none.
    pub(crate) fn proxied_instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = ProxiedInstance<'a>> {
        let all_proxies = move || self.services.in_mesh(name).filter(|row| row.is_proxy());
        let has_proxies = all_proxies().next().is_some();
        let mut instances = self.services.of_name(name).filter(|row| !row.is_proxy()).peekable();
        let lone_proxies = instances.peek().is_none().then(all_proxies).into_iter().flatten();

        // Decoding a proxy's JSON is slow, so the proxies of each node are decoded only once.
        let mut node = None;
        let mut on_node = BTreeMap::<_, Vec<_>>::new();
        let paired = instances.map(move |instance| {
            if has_proxies && node.replace(&instance.node) != Some(&instance.node) {
                on_node.clear();
                for proxy in self.services.in_mesh_on(name, &instance.node.folded()).filter(|row| row.is_proxy()) {
                    on_node.entry(Destination::of_proxy(proxy)).or_default().push(proxy);
                }
            }
            let proxies = Destination::of_instance(instance).iter().find_map(|destination| on_node.get(destination));
            ProxiedInstance { instance, proxies: proxies.cloned().unwrap_or_default() }
        });
        paired.chain(lone_proxies.map(|instance| ProxiedInstance { instance, proxies: Vec::new() }))
    }

    /// Whether it is a proxy's alias check that only repeats the failure or maintenance of its instance.
    pub(crate) fn repeats_instance(&self, check: &Check) -> bool {
        check.kind == "alias"
            && self.service(&check.node, &check.service_id).is_some_and(|row| {
                let instance = self.instance_behind(row);
                !Arc::ptr_eq(instance, row) && self.status_of(instance) >= check.status
            })
    }
}
