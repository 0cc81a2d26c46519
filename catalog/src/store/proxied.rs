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
    /// Whether the instance has this state, or it has proxies and all of them do.
    fn is(&self, has_state: impl Fn(&Service) -> bool) -> bool {
        has_state(self.instance) || (!self.proxies.is_empty() && self.proxies.iter().all(|proxy| has_state(proxy)))
    }

    pub(crate) fn is_critical(&self, store: &Store) -> bool {
        self.is(|row| store.is_critical(row))
    }

    pub(crate) fn is_in_maintenance(&self, store: &Store) -> bool {
        self.is(|row| store.checks_affecting(row).any(|check| check.is_planned_maintenance()))
    }

    /// The instance, and then its proxies.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &'a Arc<Service>> {
        [self.instance].into_iter().chain(self.proxies.iter().copied())
    }
}

impl Service {
    /// The service that it belongs to: for a proxy its destination, and otherwise its own.
    pub fn owner(&self) -> ServiceName {
        Proxy::destination_of(self).map_or_else(|| self.name.clone(), ServiceName::from)
    }

    pub(crate) fn is_proxy(&self) -> bool {
        self.kind == ServiceKind::ConnectProxy
    }

    /// The folded ID of the instance that a proxy names. It is empty if the proxy serves any on its node.
    fn destination_id(&self) -> String {
        Proxy::of(self).map(|proxy| folded(&proxy.destination_service_id).into_owned()).unwrap_or_default()
    }
}

impl Store {
    /// The instance that a proxy stands for. Any other row, and a proxy whose instance is absent, stands for itself.
    pub fn instance_behind<'a>(&'a self, row: &'a Arc<Service>) -> &'a Arc<Service> {
        let Some(destination) = Proxy::destination_of(row) else { return row };
        let is_of_destination = |instance: &&Arc<Service>| folded(&instance.name) == folded(&destination);
        let instance = match &*row.destination_id() {
            "" => self.services_of(&row.node).find(is_of_destination),
            id => self.service(&row.node, id).filter(is_of_destination),
        };
        instance.unwrap_or(row)
    }

    /// The instances of the service with this folded name. The name under which proxies are registered has none.
    pub(crate) fn proxied_instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = ProxiedInstance<'a>> {
        let all_proxies = move || self.services.in_mesh(name).filter(|row| row.is_proxy());
        let has_proxies = all_proxies().next().is_some();
        let mut instances = self.services.of_name(name).filter(|row| !row.is_proxy()).peekable();
        let lone_proxies = instances.peek().is_none().then(all_proxies).into_iter().flatten();

        // The settings of a proxy are text, so those on one node are decoded once.
        let mut node = None;
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        let paired = instances.map(move |instance| {
            if has_proxies && node.replace(&instance.node) != Some(&instance.node) {
                by_id.clear();
                for proxy in self.services.in_mesh_on(name, &instance.node.folded()).filter(|row| row.is_proxy()) {
                    by_id.entry(proxy.destination_id()).or_default().push(proxy);
                }
            }
            let proxies = by_id.get(&*folded(&instance.id)).or_else(|| by_id.get(""));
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
