//! Summaries of services, together with their proxies and gateways.

use super::super::service::Empty;
use lictor_catalog::mesh::{GatewayService, Kind, Proxy, WILDCARD};
use lictor_catalog::model::{ServiceKind, Status, folded};
use lictor_catalog::query::{self, Instance, ServiceConsumer};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// The evidence for a dependency between services, strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    ProxyRegistration,
    Lookup,
    ProbableLookup,
}

/// Services by folded name. A service that only has a proxy is included, without instances.
pub(super) struct Aggregates<'a>(BTreeMap<String, Aggregate<'a>>);

#[derive(Default)]
struct Aggregate<'a> {
    name: String,
    kind: ServiceKind,
    datacenter: &'a str,
    instances: usize,
    native: bool,
    tags: BTreeSet<&'a str>,
    nodes: BTreeSet<&'a str>,
    sources: BTreeSet<&'a str>,
    /// The checks' statuses by node and ID, so that a node's check counts once, and not for each instance on it.
    checks: BTreeMap<(&'a str, &'a str), Status>,
    /// Whether all of its proxies are transparent; `None` if it has no proxy.
    transparent_proxies: Option<bool>,
    /// The gateways in front of the service, by lower-case name.
    gateways: BTreeSet<String>,
    /// The configured upstreams of the service and its proxies, by lower-case name.
    upstreams: BTreeSet<String>,
}

impl<'a> Aggregates<'a> {
    pub(super) fn of(instances: &'a [Instance], datacenter: &'a str) -> Self {
        let mut aggregates: BTreeMap<String, Aggregate<'a>> = BTreeMap::new();
        for Instance { node, service, checks } in instances {
            let statuses = checks.iter().map(|check| ((&*node.name, &*check.id), check.status));
            let aggregate = aggregates.entry(folded(&service.name).into_owned()).or_default();
            aggregate.name = service.name.to_string();
            aggregate.kind = service.kind;
            aggregate.datacenter = datacenter;
            aggregate.instances += 1;
            aggregate.native |= service.connect.native;
            aggregate.tags.extend(service.tags.iter().map(String::as_str));
            aggregate.nodes.insert(&node.name);
            aggregate
                .sources
                .extend(service.meta.get("external-source").map(String::as_str).filter(|name| !name.is_empty()));
            aggregate.checks.extend(statuses.clone());

            let proxy = Some(service).filter(|service| service.kind == ServiceKind::ConnectProxy);
            let proxy = proxy.and_then(|service| Proxy::of(service));
            let Some(proxy) = proxy.filter(|proxy| !proxy.destination_service_name.is_empty()) else { continue };
            let destination = entry_for(&mut aggregates, &proxy.destination_service_name);
            destination.checks.extend(statuses);
            destination.transparent_proxies =
                Some(proxy.mode == "transparent" && destination.transparent_proxies != Some(false));
            destination.upstreams.extend(proxy.upstream_services().map(|name| folded(name).into_owned()));
        }
        Self(aggregates)
    }

    /// Adds which services are behind which gateways.
    pub(super) fn link(&mut self, links: &[GatewayService]) {
        for GatewayService { gateway, service, gateway_kind, .. } in links {
            let gateway = folded(&gateway.name).into_owned();
            if gateway_kind == Kind::IngressGateway.as_str()
                && let Some(aggregate) = self.0.get_mut(&gateway)
            {
                aggregate.upstreams.insert(folded(&service.name).into_owned());
            }
            entry_for(&mut self.0, &service.name).gateways.insert(gateway);
        }
    }

    /// The services behind a gateway, or else all that have an instance or a proxy.
    pub(super) fn listed(&self, gateway: Option<&str>) -> Vec<impl Serialize> {
        let is_wanted = |aggregate: &&Aggregate<'_>| match gateway {
            Some(name) => aggregate.gateways.contains(&*folded(name)),
            None => aggregate.instances > 0 || aggregate.transparent_proxies.is_some(),
        };
        let mut all: Vec<_> = self.0.values().filter(is_wanted).map(Listed::of).collect();
        all.sort_by(|a, b| a.summary.name.cmp(b.summary.name));
        all
    }

    /// The response of `internal/ui/service-topology`. A service's upstreams are those in the registration of its
    /// proxies, and the services that it looks up.
    pub(super) fn topology<'s>(&'s self, service: &str, gateway: bool, mesh: &'s query::Summary) -> Topology<'s> {
        let key = &*folded(service);
        let own = self.0.get(key);
        let dependency_source = |aggregate: &Aggregate<'_>, of: &str| {
            if aggregate.upstreams.contains(of) {
                return Some(Evidence::ProxyRegistration);
            }
            let is_it = |name: &str| folded(name) == folded(&aggregate.name);
            let lookups = mesh.consumers(of).filter_map(|consumer| match consumer {
                ServiceConsumer::Service(name) if is_it(name) => Some(Evidence::Lookup),
                ServiceConsumer::ProbableService(name) if is_it(name) => Some(Evidence::ProbableLookup),
                _ => None,
            });
            lookups.min()
        };

        let unidentified_nodes = mesh.consumers(key).filter_map(|consumer| match consumer {
            ServiceConsumer::Node(name) if own.is_some() => Some(name.as_str()),
            _ => None,
        });
        let upstreams = self.0.iter().filter_map(|(name, aggregate)| {
            Neighbour::of(aggregate, dependency_source(own?, name)?, Intention::between(service, &aggregate.name, mesh))
        });
        let downstreams = self.0.values().filter_map(|aggregate| {
            let source = dependency_source(aggregate, key)?;
            Neighbour::of(aggregate, source, Intention::between(&aggregate.name, service, mesh))
        });

        Topology {
            protocol: if gateway { "" } else { &mesh.protocol },
            transparent_proxy: own.and_then(|own| own.transparent_proxies).unwrap_or(false),
            upstreams: upstreams.collect(),
            downstreams: downstreams.collect(),
            unidentified_nodes: unidentified_nodes.collect(),
            filtered_by_acls: false,
        }
    }
}

fn entry_for<'a, 'm>(aggregates: &'m mut BTreeMap<String, Aggregate<'a>>, name: &str) -> &'m mut Aggregate<'a> {
    aggregates
        .entry(folded(name).into_owned())
        .or_insert_with(|| Aggregate { name: name.to_owned(), ..Aggregate::default() })
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ServiceSummary")]
#[serde(rename_all = "PascalCase")]
struct Summary<'s> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'static str,
    name: &'s str,
    datacenter: &'s str,
    tags: NullIfEmpty<'s>,
    nodes: NullIfEmpty<'s>,
    external_sources: NullIfEmpty<'s>,
    instance_count: usize,
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    gateway_config: Empty,
    transparent_proxy: bool,
    connect_native: bool,
}

/// Written as `null` when empty, as Go writes a nil slice.
struct NullIfEmpty<'s>(&'s BTreeSet<&'s str>);

impl Serialize for NullIfEmpty<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_empty() { serializer.serialize_none() } else { self.0.serialize(serializer) }
    }
}

shown_as!(NullIfEmpty<'_>, Option<Vec<String>>);

impl<'s> Summary<'s> {
    fn of(aggregate: &'s Aggregate<'_>) -> Self {
        let Aggregate {
            name,
            kind,
            datacenter,
            instances,
            native,
            tags,
            nodes,
            sources,
            checks,
            transparent_proxies,
            gateways: _,
            upstreams: _,
        } = aggregate;
        let count = |status| checks.values().filter(|found| **found == status).count();
        Self {
            kind: kind.as_str(),
            name,
            datacenter,
            tags: NullIfEmpty(tags),
            nodes: NullIfEmpty(nodes),
            external_sources: NullIfEmpty(sources),
            instance_count: *instances,
            checks_passing: count(Status::Passing),
            checks_warning: count(Status::Warning),
            checks_critical: count(Status::Critical),
            gateway_config: Empty {},
            transparent_proxy: transparent_proxies.unwrap_or(false),
            connect_native: *native,
        }
    }
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Listed<'s> {
    #[serde(flatten)]
    summary: Summary<'s>,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
}

impl<'s> Listed<'s> {
    fn of(aggregate: &'s Aggregate<'_>) -> Self {
        let connected_with_proxy = aggregate.transparent_proxies.is_some();
        let connected_with_gateway = !aggregate.gateways.is_empty();
        Self { summary: Summary::of(aggregate), connected_with_proxy, connected_with_gateway }
    }
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Topology<'s> {
    protocol: &'s str,
    transparent_proxy: bool,
    upstreams: Vec<Neighbour<'s>>,
    downstreams: Vec<Neighbour<'s>>,
    /// The nodes on which an unidentified program looks up the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unidentified_nodes: Vec<&'s str>,
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

/// A service at the other end of a connection.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Neighbour<'s> {
    #[serde(flatten)]
    summary: Summary<'s>,
    source: &'static str,
    /// Whether the caller was only inferred, as the only other service of a node with a look-up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    probable: bool,
    intention: Intention<'s>,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Intention<'s> {
    default_allow: bool,
    allowed: bool,
    has_permissions: bool,
    external_source: &'s str,
    has_exact: bool,
}

impl<'s> Intention<'s> {
    fn between(source: &str, destination: &str, mesh: &'s query::Summary) -> Self {
        let deciding = mesh.deciding(source, destination);
        Self {
            default_allow: mesh.allows_by_default,
            allowed: deciding.map_or(mesh.allows_by_default, |intention| intention.allows_connection()),
            has_permissions: deciding.is_some_and(|intention| !intention.permissions.is_empty()),
            external_source: deciding
                .and_then(|intention| intention.meta.get("external-source"))
                .map_or("", String::as_str),
            has_exact: deciding
                .is_some_and(|intention| intention.source_name != WILDCARD && intention.destination_name != WILDCARD),
        }
    }
}

impl<'s> Neighbour<'s> {
    /// A neighbour in the topology; `None` for proxies and gateways that only relay calls between services.
    fn of(aggregate: &'s Aggregate<'_>, evidence: Evidence, intention: Intention<'s>) -> Option<Self> {
        let is_endpoint =
            matches!(aggregate.kind, ServiceKind::Typical | ServiceKind::IngressGateway | ServiceKind::ApiGateway);
        let source = if evidence == Evidence::ProxyRegistration { "proxy-registration" } else { "asked-for" };
        let probable = evidence == Evidence::ProbableLookup;
        is_endpoint.then(|| Self { summary: Summary::of(aggregate), source, probable, intention })
    }
}
