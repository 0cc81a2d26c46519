//! Sidecar proxies that are registered with their service (`Connect.SidecarService`): their defaults and their ports.

use super::change::Refused;
use super::record::{RecordKey, RecordKind};
use super::spec::ServiceSpec;
use super::state::{Key, Local};
use crate::checks::{CheckSpec, Kind, SpecError, host_and_port};
use crate::meta::InvalidService;
use lictor_base::json::{Object, same};
use lictor_bodies::check::CheckDefinition;
use lictor_catalog::Service;
use lictor_catalog::mesh::{Proxy, or};
use lictor_catalog::model::{ServiceKind, folded};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const SUFFIX: &str = "-sidecar-proxy";
const LISTENER_CHECK_NAME: &str = "Connect Sidecar Listening";

impl ServiceSpec {
    /// Parses the sidecar in this service's `definition`, if any. The sidecar's port is 0 if one is to be assigned.
    pub fn sidecar(&self, definition: &Value) -> Result<Option<Self>, SpecError> {
        let Some(connect) = Object::of(definition)?.object("Connect")? else { return Ok(None) };
        let Some(given) = connect.object("SidecarService")? else {
            return Ok(None);
        };
        if !given.string("ID")?.is_empty() {
            return Err(SpecError::Service(InvalidService::SidecarId));
        }
        if given.object("Connect")?.is_some_and(|connect| connect.get("SidecarService").is_some()) {
            return Err(SpecError::Service(InvalidService::NestedSidecar));
        }

        let proxy = self.sidecar_proxy(&given)?;
        let parent = &self.service;
        let mut fields: Map<String, Value> = given.iter().map(|(key, value)| (key.to_owned(), value.clone())).collect();
        let mut set = |name: &str, value: Value, only_if_unset: bool| {
            if !only_if_unset || given.get(name).is_none_or(is_unset) {
                fields.retain(|key, _| !same(key, name));
                fields.insert(name.to_owned(), value);
            }
        };
        set("ID", json!(format!("{}{SUFFIX}", parent.id)), false);
        set("Kind", json!(ServiceKind::ConnectProxy.as_str()), false);
        set("Proxy", json!(proxy), false);
        set("Name", json!(format!("{}{SUFFIX}", parent.name)), true);
        set("Address", json!(parent.address), true);
        set("Tags", json!(parent.tags), true);
        set("Meta", json!(parent.meta), true);
        set("Token", json!(self.token), true);

        let mut sidecar = Self::parse_sidecar(&fields.into()).map_err(|error| match error {
            SpecError::Meta(invalid) => SpecError::SidecarMeta(invalid),
            error => error,
        })?;
        if sidecar.checks.is_empty() {
            sidecar.checks = default_checks(&sidecar.service, &sidecar.token)?;
        }
        Ok(Some(sidecar.located(parent.extension.locality.as_ref())))
    }

    fn sidecar_proxy(&self, given: &Object<'_>) -> Result<Proxy, SpecError> {
        let invalid = |problem| SpecError::Service(InvalidService::Proxy(problem));
        let block = given.get("Proxy").unwrap_or(&Value::Null);
        let mut proxy = Proxy::decode(block)
            .map(Proxy::with_upstream_types)
            .map_err(|error| invalid(format!("Proxy.{}: {}", error.path.unwrap_or_default(), error.cause)))?;

        let parent = &self.service;
        let fill = |text: &mut String, default: &str| {
            if text.is_empty() {
                default.clone_into(text);
            }
        };
        fill(&mut proxy.destination_service_name, &parent.name);
        fill(&mut proxy.destination_service_id, &parent.id);
        if proxy.local_service_address.is_empty() && proxy.local_service_port == 0 {
            fill(&mut proxy.local_service_socket_path, &parent.socket_path);
        }
        if proxy.local_service_socket_path.is_empty() {
            fill(&mut proxy.local_service_address, "127.0.0.1");
            if proxy.local_service_port == 0 {
                proxy.local_service_port = parent.port;
            }
        }

        proxy.problems(ServiceKind::ConnectProxy).into_iter().next().map_or(Ok(proxy), |problem| Err(invalid(problem)))
    }

    /// Whether this service is a sidecar that has no port yet. No other proxy is valid without a port.
    pub(super) fn needs_port(&self) -> bool {
        let Service { kind, port, socket_path, .. } = &self.service;
        *kind == ServiceKind::ConnectProxy && *port == 0 && socket_path.is_empty()
    }

    fn set_port(&mut self, port: u16) {
        for tagged in self.service.tagged_addresses.values_mut().filter(|tagged| tagged.port == 0) {
            tagged.port = port;
        }
        let unassigned = listening_address(&self.service);
        self.service.port = port;
        for check in self.checks.iter_mut().filter(|check| check.name == LISTENER_CHECK_NAME) {
            if let Kind::Tcp(tcp) = &mut check.kind
                && tcp.address == unassigned
            {
                tcp.address = listening_address(&self.service);
            }
        }
    }
}

/// The default checks of a sidecar that defines none: a TCP check of its listener, and an alias of its service.
pub(super) fn default_checks(sidecar: &Service, token: &str) -> Result<Vec<CheckSpec>, SpecError> {
    let parent = sidecar.id.strip_suffix(SUFFIX).unwrap_or(&sidecar.id);
    let listener = CheckDefinition {
        name: LISTENER_CHECK_NAME.to_owned(),
        tcp: listening_address(sidecar),
        interval: Duration::from_secs(10).into(),
        ..CheckDefinition::default()
    };
    let name = format!("Connect Sidecar Aliasing {parent}");
    let alias = CheckDefinition { name, alias_service: parent.to_owned(), ..CheckDefinition::default() };
    super::spec::inner_checks([listener, alias].into_iter(), sidecar, token)
}

/// Go's client sends every field.
fn is_unset(value: &Value) -> bool {
    value == "" || value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty)
}

fn listening_address(sidecar: &Service) -> String {
    let local = Proxy::of(sidecar).map(|proxy| proxy.local_service_address).unwrap_or_default();
    host_and_port(or(&sidecar.address, or(&local, "127.0.0.1")), sidecar.port)
}

/// Whether the persisted record with this name may hold a sidecar's registration.
pub(super) fn is_record(name: &str) -> bool {
    name.contains(SUFFIX) && name.contains(&RecordKey::new(RecordKind::Service, "").name())
}

/// The key of the sidecar that the service with this key may have.
pub(super) fn sidecar_key(service: &str) -> Key {
    format!("{service}{SUFFIX}").into()
}

/// Whether a definition in a file is the sidecar of another one.
pub(super) fn is_sidecar(service: &Service) -> bool {
    Proxy::of(service).is_some_and(|proxy| *sidecar_key(&folded(&proxy.destination_service_id)) == *service.id.folded())
}

/// Whether a row in the catalog is that of the sidecar which is registered and deregistered with this instance.
pub fn is_sidecar_of(proxy: &Service, instance: &Service) -> bool {
    proxy.id.folded() == sidecar_key(&instance.id.folded())
        && is_sidecar(proxy)
        && Proxy::destination_of(proxy).is_some_and(|name| *name == *instance.name)
}

impl Local {
    /// Gives a sidecar the port that it has already or had before a restart, or else the lowest free one.
    pub(super) fn assign_port(&self, sidecar: &mut ServiceSpec) -> Result<(), Refused> {
        if !sidecar.needs_port() {
            return Ok(());
        }
        let range = &self.ports.ranges.sidecars;
        if *range.start() == 0 || range.is_empty() {
            return Err(Refused::SidecarPortsDisabled);
        }

        let key = sidecar.service.id.folded();
        let staged = self.staged.values().filter_map(|change| Some(&change.service_spec()?.service));
        let services = self.services.values().map(|entry| &*entry.row).chain(staged);
        let (own, others): (Vec<_>, Vec<_>) = services.partition(|service| service.id.folded() == key);
        let taken: BTreeSet<u16> = others.iter().map(|service| service.port).collect();

        let stored = self.ports.stored.sidecars.get(&key).copied().filter(|port| !taken.contains(port));
        let previous = own.last().map(|service| service.port).or(stored).filter(|port| range.contains(port));
        let is_reserved = |port: &u16| self.ports.reserved.as_ref().is_some_and(|reserved| reserved.contains(port));
        let port = previous.or_else(|| range.clone().find(|port| !taken.contains(port) && !is_reserved(port)));
        sidecar.set_port(port.ok_or_else(|| Refused::NoSidecarPort(*range.start(), *range.end()))?);
        Ok(())
    }

    pub(super) fn mark_sidecar(&mut self, key: &Key) {
        if let Some(entry) = self.services.get_mut(key) {
            entry.is_sidecar = true;
        }
    }

    /// The key of the sidecar that was registered with this service, including one that is not yet persisted.
    pub(super) fn sidecar_of(&self, service: &Key) -> Option<Key> {
        let key = sidecar_key(service);
        let is_staged = |change: &super::Change| matches!(change, super::Change::RegisterSidecar { spec, .. } if spec.service.id.folded() == key);
        (self.services.get(&key).is_some_and(|entry| entry.is_sidecar) || self.staged.values().any(is_staged))
            .then_some(key)
    }
}
