//! `Proxy.Expose.Checks`: the HTTP and gRPC checks of a service go through listeners of its proxy.
//!
//! Each such check gets a port, and is run against it. The proxy learns of the listeners from `Proxy.ExposedChecks`,
//! which only the published view has: neither the records nor the catalog do.

use super::effect::Effect;
use super::state::{Key, Local};
use crate::checks::{CheckSpec, Kind, Target};
use lictor_catalog::mesh::{ExposePath, ExposedChecks, Proxy};
use lictor_catalog::model::{CheckId, ServiceKind, folded};
use lictor_catalog::{Check, Service};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Exposure {
    /// All proxies, so that their settings are parsed only once.
    proxies: BTreeMap<Key, Proxy>,
    /// The proxies that have `Expose.Checks` from central defaults.
    pub(super) inheriting: BTreeSet<Key>,
    /// The listener port of each exposed check.
    pub(super) ports: BTreeMap<Key, u16>,
    /// The listeners of each proxy that exposes checks.
    listeners: BTreeMap<Key, ExposedChecks>,
    /// The checks for which no port was left. Each is logged once.
    unassigned: BTreeSet<Key>,
    /// Whether a definition has changed since the checks were routed.
    pub(super) is_stale: bool,
}

impl Exposure {
    pub(super) fn proxies(&self) -> impl Iterator<Item = &Key> {
        self.proxies.keys()
    }

    pub(super) fn proxy_of(&self, service: &Service) -> Option<&Proxy> {
        self.proxies.values().find(|proxy| {
            *folded(&proxy.destination_service_id) == *service.id.folded()
                && *folded(&proxy.destination_service_name) == *service.name.folded()
        })
    }

    /// Notes the definition of a service, or its removal.
    pub(super) fn define(&mut self, key: &Key, service: Option<&Service>) {
        match service.filter(|service| service.kind == ServiceKind::ConnectProxy).and_then(Proxy::of) {
            Some(proxy) => {
                self.proxies.insert(Arc::clone(key), proxy);
            }
            None => {
                self.proxies.remove(key);
            }
        }
        self.is_stale = true;
    }

    pub(super) fn inherit(&mut self, proxy: Key, is_enabled: bool) {
        self.is_stale |= if is_enabled { self.inheriting.insert(proxy) } else { self.inheriting.remove(&proxy) };
    }

    /// A service as it is published. The listeners of its exposed checks replace any that a client has registered.
    pub(super) fn published(&self, key: &Key, row: &Arc<Service>) -> Arc<Service> {
        let listeners = self.listeners.get(key);
        let Some(proxy) = self.proxies.get(key).filter(|proxy| proxy.exposed_checks.as_ref() != listeners) else {
            return Arc::clone(row);
        };
        let proxy = Proxy { exposed_checks: listeners.cloned(), ..proxy.clone() };
        Arc::new(Service { proxy: proxy.to_json(), ..Service::clone(row) })
    }
}

impl Local {
    /// Sends each check through its proxy or directly, as the definitions now say.
    pub(super) fn route_checks(&mut self, effects: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.exposure.is_stale) {
            return;
        }
        self.review_port_tests();

        let Exposure { proxies, inheriting, .. } = &mut self.exposure;
        if self.ports.reserved.is_none() {
            inheriting.retain(|key| proxies.contains_key(key));
        }
        let exposing = proxies.iter().filter(|(key, proxy)| proxy.expose.checks || inheriting.contains(*key));
        let empty = ExposedChecks { agent_address: self.node.address.clone(), paths: Vec::new() };
        let mut listeners: BTreeMap<Key, _> = exposing.map(|(key, _)| (Arc::clone(key), empty.clone())).collect();

        let exposable = self.exposable_checks(listeners.keys());
        let ports = self.assign_check_ports(exposable.keys(), effects);
        for key in std::mem::take(&mut self.exposure.ports).keys().filter(|key| !ports.contains_key(*key)) {
            self.route(key, None);
        }
        for (key, (proxy, target)) in exposable {
            let Some(&port) = ports.get(&key) else { continue };
            let host = self.services.get(&proxy).map_or("", |entry| &entry.row.address);
            self.route(&key, Some((port, target.through(host, port))));
            listeners.entry(proxy).or_default().paths.push(ExposePath { listener_port: port, ..target.path });
        }
        self.exposure.ports = ports;

        if listeners != self.exposure.listeners {
            let proxies = listeners.keys().chain(self.exposure.listeners.keys());
            let ids: Vec<_> = proxies.filter_map(|key| Some(self.services.get(key)?.row.id.clone())).collect();
            for id in &ids {
                self.republish_service(id);
            }
            self.exposure.listeners = listeners;
        }

        self.store_ports(effects);
    }

    /// The checks that these proxies can expose, each with the first proxy that can, and its target.
    fn exposable_checks<'a>(&self, proxies: impl Iterator<Item = &'a Key>) -> BTreeMap<Key, (Key, Target)> {
        let mut found = BTreeMap::new();
        for (key, proxy) in proxies.filter_map(|key| self.exposure.proxies.get_key_value(key)) {
            let service = Key::from(folded(&proxy.destination_service_id));
            // Match the name too: ACLs authorize a proxy for its destination's name, not for its ID.
            let name = folded(&proxy.destination_service_name);
            let Some(entry) = self.services.get(&service).filter(|entry| *entry.row.name.folded() == *name) else {
                continue;
            };
            let addresses = [&*entry.row.address, &self.node.address, &proxy.local_service_address];
            for check in self.checks_of(&service) {
                let target = self.spec_of(check).and_then(|spec| Target::of(&spec.kind));
                if let Some(target) = target.filter(|target| target.is_at(addresses)) {
                    found.entry(Arc::clone(check)).or_insert_with(|| (Arc::clone(key), target));
                }
            }
        }
        found
    }

    /// Gives each check the port that it has already, or else the lowest free one.
    fn assign_check_ports<'a>(
        &mut self,
        checks: impl Iterator<Item = &'a Key>,
        effects: &mut Vec<Effect>,
    ) -> BTreeMap<Key, u16> {
        let range = &self.ports.ranges.checks;
        let stored = &self.ports.stored.checks;
        let explicit = self.exposure.proxies.values().flat_map(|proxy| &proxy.expose.paths);
        let mut taken: BTreeSet<u16> = explicit.map(|path| path.listener_port).collect();

        let mut ports = BTreeMap::new();
        let mut new = Vec::new();
        for check in checks.cloned() {
            match self.exposure.ports.get(&check).or_else(|| stored.get(&check)) {
                Some(&port) if range.contains(&port) && taken.insert(port) => {
                    ports.insert(check, port);
                }
                _ => new.push(check),
            }
        }

        if self.ports.reserved.is_some() {
            taken.extend(stored.values());
        }
        let mut free = range.clone().filter(|port| *range.start() != 0 && !taken.contains(port));
        let logged = std::mem::take(&mut self.exposure.unassigned);
        for check in new {
            if let Some(port) = free.next() {
                ports.insert(check, port);
                continue;
            }
            if !logged.contains(&check) {
                effects.push(Effect::Warn(format!(
                    "the check {check:?} does not go through its proxy: no port from {} to {} is free; raise \
                     ports.expose_max_port",
                    range.start(),
                    range.end()
                )));
            }
            self.exposure.unassigned.insert(check);
        }
        ports
    }

    /// The host and the port in a check's definition, even if it goes through a proxy.
    pub fn check_endpoint(&self, id: &CheckId) -> Option<(String, u16)> {
        // Hide a host that is not a plain address: it may be a URL with a password.
        self.spec_of(&id.folded())?.kind.endpoint().filter(|(host, _)| !host.contains(['@', '/']))
    }

    fn spec_of(&self, check: &Key) -> Option<&Arc<CheckSpec>> {
        self.checks.get(check)?.spec.as_ref()
    }

    /// Sets where a check connects from its next run on: to a listener of its proxy, or else as it is defined.
    fn route(&mut self, key: &Key, listener: Option<(u16, Kind)>) {
        let Some(spec) = self.spec_of(key).cloned() else { return };
        let (exposed_port, spec) = match listener {
            Some((port, kind)) => (port, Arc::new(CheckSpec { kind, ..CheckSpec::clone(&spec) })),
            None => (0, spec),
        };
        self.scheduler.redirect(key, spec);
        if let Some(check) = self.checks.get_mut(key).filter(|check| check.row.exposed_port != exposed_port) {
            check.row = Arc::new(Check { exposed_port, ..Check::clone(&check.row) });
            let row = Arc::clone(&check.row);
            self.touch_check(&row);
        }
    }
}
