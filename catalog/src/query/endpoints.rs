//! The instances through which a service is reached in the mesh, and the services of gateways.

use super::scan::Scan;
use super::{Instance, Wanted, health, services};
use crate::acl::Authorizer;
use crate::cost::{Budget, Overrun, weight};
use crate::mesh::{ConfigEntry, ConfigRow, GatewayService, Kind, Named, WILDCARD};
use crate::model::{Index, Service, ServiceAddress, ServiceKind, folded};
use crate::store::{Store, Watch};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The tagged address that shows the virtual address of an instance's service.
const VIRTUAL_TAG: &str = "consul-virtual";

/// Where the clients of a service are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// In the mesh. They use the service's proxies, its native instances and its terminating gateways.
    Mesh,
    /// Outside. They use its ingress gateways.
    Ingress,
}

/// A read of the instances through which a service is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndpointQuery {
    /// The service.
    pub service: String,
    /// Where its clients are.
    pub origin: Origin,
    /// Whether the instances come with their checks.
    pub with_checks: bool,
    /// Only instances all of whose checks pass.
    pub passing: bool,
    /// Tags that the instances must have.
    pub tags: Vec<String>,
    /// Metadata that the nodes must have.
    pub meta: Vec<(String, String)>,
}

impl EndpointQuery {
    pub(super) fn run(&self, store: &Store, scan: Scan<'_>, permissions: &dyn Authorizer) -> (Index, Vec<Instance>) {
        let rows = store.endpoints(&self.service, self.origin);
        // No index records that an instance has stopped serving this name, so the index of the whole table is used.
        let names = rows.iter().map(|service| services::service_index(store, &service.name, true));
        let index = names.fold(store.services.index.max(store.config_entries().index), Index::max);
        if !permissions.service_read(&self.service) {
            return (index, Vec::new());
        }

        let wanted = Wanted { native: false, tags: &self.tags, meta: &self.meta, scan };
        // Every row except a gateway serves `self.service`, so no proxy's JSON is parsed to find its virtual address.
        let address = store.virtual_address(&self.service);
        let address_of = |kind| match kind {
            ServiceKind::Typical | ServiceKind::ConnectProxy => address,
            _ => None,
        };
        let instances = wanted
            .select(store, rows.into_iter(), permissions)
            .map(|(node, service)| health::instance(store, node, service))
            .filter(|found| !self.passing || found.counts_as_passing())
            .map(|found| Instance { checks: if self.with_checks { found.checks } else { Vec::new() }, ..found })
            .map(|found| Instance { service: with_address(address_of(found.service.kind), found.service), ..found });
        (index, instances.collect())
    }
}

/// The watches of an endpoint query: every change of a service's endpoints triggers at least one of them.
pub(crate) fn watches(service: &str) -> Vec<Watch> {
    let name: Arc<str> = folded(service).into();
    vec![Watch::Service(Arc::clone(&name)), Watch::Endpoints(name), Watch::Gateways]
}

/// Adds the virtual address to a row that is read. It is not stored, so agents find their rows as they wrote them.
pub(super) fn service_with_virtual_address(store: &Store, service: Arc<Service>) -> Arc<Service> {
    with_address(service.mesh_name().and_then(|name| store.virtual_address(&name)), service)
}

pub(super) fn with_virtual_address(store: &Store, instance: Instance) -> Instance {
    Instance { service: service_with_virtual_address(store, instance.service), ..instance }
}

fn with_address(address: Option<Ipv4Addr>, mut service: Arc<Service>) -> Arc<Service> {
    if let Some(address) = address {
        let address = ServiceAddress { address: address.to_string(), port: service.port };
        Arc::make_mut(&mut service).tagged_addresses.insert(VIRTUAL_TAG.to_owned(), address);
    }
    service
}

/// The instances through which a service is reached, with their checks.
pub fn endpoints(store: &Store, service: &str, origin: Origin) -> Vec<Instance> {
    let instance = |service: &Arc<Service>| Some(health::instance(store, store.node(&service.node)?, service));
    store.endpoints(service, origin).into_iter().filter_map(instance).collect()
}

impl Store {
    /// The instances through which a service is reached, by node and ID.
    pub(crate) fn endpoints(&self, service: &str, origin: Origin) -> Vec<&Arc<Service>> {
        if self.holds_only_endpoints() {
            return self.services().collect();
        }

        let name = folded(service);
        let entries = self.config_entries();
        let (entry_kind, kind) = match origin {
            Origin::Mesh => (Kind::TerminatingGateway, ServiceKind::TerminatingGateway),
            Origin::Ingress => (Kind::IngressGateway, ServiceKind::IngressGateway),
        };

        let is_gateway = |row: &&ConfigRow| row.entry.kind() == entry_kind;
        let linked = entries.referring_to(&name).filter(is_gateway);
        let mut gateways: BTreeSet<_> = linked.map(|row| folded(row.entry.name())).collect();
        let mut wildcards = entries.referring_to(WILDCARD).filter(is_gateway).peekable();
        if wildcards.peek().is_some() && self.matches_wildcard(entry_kind, &name) {
            gateways.extend(wildcards.map(|row| folded(row.entry.name())));
        }

        let instances = gateways.iter().flat_map(|gateway| self.services.of_name(gateway));
        let mut rows: Vec<_> = instances.filter(|instance| instance.kind == kind).collect();
        if origin == Origin::Mesh {
            rows.extend(self.services.in_mesh(&name));
        }
        if !gateways.is_empty() {
            rows.sort_by_cached_key(|row| (row.node.folded(), row.id.folded()));
        }
        rows
    }

    /// Whether a gateway's `*` covers a service: any mesh service for ingress, any ordinary service for terminating.
    fn matches_wildcard(&self, gateway: Kind, name: &str) -> bool {
        let is_ordinary = |service: &Arc<Service>| service.kind == ServiceKind::Typical && !service.connect.native;
        match gateway {
            Kind::IngressGateway => self.services.in_mesh(name).next().is_some(),
            _ => name != "consul" && self.services.of_name(name).any(is_ordinary),
        }
    }

    /// The names of the services that the `*` of this kind of gateway covers, in their registered spelling.
    fn wildcard_names(&self, gateway: Kind) -> Vec<String> {
        let spelled = |service: &Arc<Service>| {
            crate::mesh::Proxy::destination_of(service).unwrap_or_else(|| service.name.to_string())
        };
        if gateway == Kind::IngressGateway {
            return self.services.first_of_each_in_mesh().map(spelled).collect();
        }
        let names = self.services.names().keys().filter(|name| self.matches_wildcard(gateway, name));
        names.filter_map(|name| self.services.of_name(name).next()).map(spelled).collect()
    }
}

pub(super) fn gateway_services(
    store: &Store,
    gateway: &str,
    permissions: &dyn Authorizer,
    budget: &mut Budget,
) -> Result<Vec<GatewayService>, Overrun> {
    let entries = store.config_entries();
    let row = entries.get(Kind::IngressGateway, gateway).or_else(|| entries.get(Kind::TerminatingGateway, gateway));
    let Some(row) = row else { return Ok(Vec::new()) };
    budget.charge(|| entries.weight(row.entry.kind(), gateway))?;

    let (wildcards, mut links): (Vec<_>, Vec<_>) =
        links(row).into_iter().partition(|link| link.service.name == WILDCARD);
    let explicit: BTreeSet<_> = links.iter().map(|link| (folded(&link.service.name).into_owned(), link.port)).collect();
    let names = if wildcards.is_empty() { Vec::new() } else { store.wildcard_names(row.entry.kind()) };
    for wildcard in wildcards {
        budget.charge(|| names.len().saturating_mul(weight(&wildcard)).saturating_add(weight(&names)))?;
        let names = names.iter().filter(|name| !explicit.contains(&(folded(name).into_owned(), wildcard.port)));
        links.extend(names.map(|name| GatewayService {
            service: Named { name: name.clone() },
            from_wildcard: true,
            service_kind: "service".to_owned(),
            ..wildcard.clone()
        }));
    }

    links.retain(|link| permissions.service_read(&link.service.name));
    links.sort_by(|a, b| (&a.service.name, a.port).cmp(&(&b.service.name, b.port)));
    Ok(links)
}

/// The services of a gateway as its entry lists them.
fn links(row: &ConfigRow) -> Vec<GatewayService> {
    let link = |service: &str| GatewayService {
        gateway: Named { name: row.entry.name().to_owned() },
        service: Named { name: service.to_owned() },
        gateway_kind: row.entry.kind().to_string(),
        create_index: row.create_index.0,
        modify_index: row.modify_index.0,
        ..GatewayService::default()
    };
    match &*row.entry {
        ConfigEntry::IngressGateway(gateway) => {
            Vec::from_iter(gateway.services().map(|(listener, service)| GatewayService {
                port: listener.port,
                protocol: listener.protocol.clone(),
                hosts: service.hosts().to_vec(),
                ..link(&service.name)
            }))
        }
        ConfigEntry::TerminatingGateway(gateway) => {
            Vec::from_iter(gateway.services.iter().map(|service| GatewayService {
                ca_file: service.ca_file.clone(),
                cert_file: service.cert_file.clone(),
                key_file: service.key_file.clone(),
                sni: service.sni.clone(),
                auto_host_rewrite: !service.disable_auto_host_rewrite,
                ..link(&service.name)
            }))
        }
        _ => Vec::new(),
    }
}
