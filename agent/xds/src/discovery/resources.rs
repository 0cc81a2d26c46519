//! The listener, the cluster and the endpoints of a target, in a form that every client accepts.

use crate::clusters::{EDS, HEALTHY};
use crate::proto::Named as _;
use crate::proto::cluster::{
    Cluster, ClusterLoadAssignment, EdsClusterConfig, Endpoint, LbEndpoint, Locality, LocalityLbEndpoints,
    OutlierDetection,
};
use crate::proto::core::{Address, Any, ConfigSource};
use crate::proto::listener::{ApiListener, Filter, HttpConnectionManager, Listener};
use crate::proto::route::{Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost};
use lictor_catalog::query::Instance;
use lictor_catalog::query::order::Ranked as _;
use lictor_catalog::{Authorizer, model};
use lictor_dns::{Near, Settings, Target};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// Maximum number of endpoints of a target. With `LABEL_MAX`, it keeps a response below gRPC's 4 MiB, and the sum of
/// the weights within 31 bits.
pub(super) const ENDPOINTS_MAX: usize = 10_000;
const LABEL_MAX: usize = 64;

/// The API listener of a target. With `is_closed` its route matches no call, but still names the cluster, so that the
/// client stays subscribed to the endpoints.
pub(super) fn listener(name: &str, is_closed: bool) -> Any {
    let prefix = if is_closed { "/lictor.NoEndpoints/" } else { "" };
    let route = Route {
        matcher: Some(RouteMatch { prefix: Some(prefix.to_owned()), ..Default::default() }),
        route: Some(RouteAction { cluster: Some(name.to_owned()), ..Default::default() }),
        ..Default::default()
    };
    let host =
        VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes: vec![route], ..Default::default() };
    let manager = HttpConnectionManager {
        route_config: Some(RouteConfiguration { virtual_hosts: vec![host], ..Default::default() }),
        http_filters: vec![Filter::router()],
        ..Default::default()
    };
    let api_listener = Some(ApiListener { api_listener: Some(manager.pack()) });
    Listener { name: name.to_owned(), api_listener, ..Default::default() }.pack()
}

pub(super) fn cluster(name: &str) -> Any {
    // gRPC counts an application's own errors too, so only an instance that fails nearly every call is ejected.
    let ejection = OutlierDetection {
        max_ejection_percent: Some(30),
        enforcing_success_rate: Some(0),
        enforcing_failure_percentage: Some(100),
        failure_percentage_minimum_hosts: Some(2),
        failure_percentage_request_volume: Some(10),
        ..Default::default()
    };
    let cluster = Cluster {
        name: name.to_owned(),
        discovery_type: Some(EDS),
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(ConfigSource::ads(None)) }),
        outlier_detection: Some(ejection),
        ..Default::default()
    };
    cluster.pack()
}

/// The endpoints of a target. The default value has none, so that calls fail at once.
#[derive(Debug, Default)]
pub struct Endpoints {
    pub(super) groups: Vec<LocalityLbEndpoints>,
    omitted: usize,
}

impl Endpoints {
    /// The endpoints that DNS would list for a token with these permissions.
    pub fn of(target: &Target, instances: &[Instance], settings: &Settings, permissions: &dyn Authorizer) -> Self {
        let visible = instances.iter().filter(|instance| {
            permissions.service_read(&instance.service.name) && permissions.node_read(&instance.node.name)
        });
        let selected = target.select(visible.cloned(), settings);
        let count = selected.len();
        let mut usable: Vec<_> =
            selected.into_iter().filter_map(|(instance, port)| Some((address(&instance, port)?, instance))).collect();
        let omitted = count - usable.len();
        // xDS forbids the weight 0, which DNS lists last. Use such instances only if there are no others.
        let has_weight = usable.iter().any(|(_, instance)| instance.weight() > 0);
        usable.retain(|(_, instance)| instance.weight() > 0 || !has_weight);
        let zone = preferred_zone(usable.iter().map(|(_, instance)| instance), settings);
        let priority = |instance: &Instance| u32::from(zone.is_some_and(|zone| !is_in(instance, zone)));
        // Of duplicate addresses keep the one with the best priority and weight, so that priority 0 is never empty.
        usable.sort_by_key(|(address, instance)| (priority(instance), Reverse(instance.weight()), *address));
        let mut seen = BTreeSet::new();
        usable.retain(|(address, _)| seen.insert(*address));

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (address, instance) in usable.iter().take(ENDPOINTS_MAX) {
            let (region, zone) = locality(instance).map(|at| (label(&at.region), label(&at.zone))).unwrap_or_default();
            let group = Group { priority: priority(instance), region, zone, weight: instance.weight().max(1).into() };
            groups.entry(group).or_default().push(*address);
        }
        Self {
            groups: groups.into_iter().map(|(group, addresses)| group.with(&addresses)).collect(),
            omitted: omitted + usable.len().saturating_sub(ENDPOINTS_MAX),
        }
    }

    /// How many instances that DNS would list cannot be sent.
    pub const fn omitted(&self) -> usize {
        self.omitted
    }

    pub(super) fn pack(self, name: &str) -> Any {
        ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: self.groups }.pack()
    }
}

/// The key by which endpoints are grouped into xDS localities. It includes the weight, because gRPC obeys only the
/// weights of localities, and Envoy only those of endpoints.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    priority: u32,
    region: String,
    zone: String,
    weight: u32,
}

impl Group {
    fn with(self, addresses: &[SocketAddr]) -> LocalityLbEndpoints {
        let Self { priority, region, zone, weight } = self;
        let endpoint = |address: &SocketAddr| LbEndpoint {
            endpoint: Some(Endpoint { address: Some(Address::socket(&address.ip().to_string(), address.port())) }),
            health_status: HEALTHY,
            load_balancing_weight: Some(weight),
        };
        LocalityLbEndpoints {
            // `sub_zone` makes the locality unique: grpc-java loses one that appears in two priorities.
            locality: Some(Locality { region, zone, sub_zone: format!("priority-{priority}-weight-{weight}") }),
            lb_endpoints: addresses.iter().map(endpoint).collect(),
            load_balancing_weight: Some(addresses.iter().map(|_| weight).sum()),
            priority,
        }
    }
}

/// The socket address of an instance. `None` for a host name, which makes most clients reject the response.
fn address(instance: &Instance, port: u16) -> Option<SocketAddr> {
    let host = if instance.service.address.is_empty() { &instance.node.address } else { &instance.service.address };
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical();
    (port != 0 && !ip.is_unspecified()).then_some(SocketAddr::new(ip, port))
}

fn locality(instance: &Instance) -> Option<&model::Locality> {
    instance.service.extension.locality.as_ref()
}

fn is_in(instance: &Instance, zone: &model::Locality) -> bool {
    locality(instance).is_some_and(|locality| locality.is_in(zone))
}

/// The agent's zone, if DNS would list the instances in that zone first.
fn preferred_zone<'a, 's>(
    instances: impl Iterator<Item = &'a Instance>,
    settings: &'s Settings,
) -> Option<&'s model::Locality> {
    let Near::Zone(own) = &settings.near else { return None };
    let mut instances: Vec<_> = instances.cloned().collect();
    instances.sort_by_key(|instance| is_in(instance, own));
    Instance::bring_zone(&mut instances, own);
    is_in(instances.first()?, own).then_some(own)
}

/// Shortens and sanitizes a region or zone, since clients use it in keys and metric names.
fn label(text: &str) -> String {
    text.chars().take(LABEL_MAX).map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect()
}
