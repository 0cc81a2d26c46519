//! Converts one Kubernetes Service into catalog instances, named as consul-k8s names them.

use super::annotations::Annotations;
use super::objects::{
    ANNOTATION, DecodeError, Decoded, Endpoint, Family, Node, Port, Service, ServiceType, SliceContent,
};
use super::{Settings, names};
use lictor_client::rows::{Locality, Port as NamedPort, TaggedAddress, Weights, nullable};
use lictor_cloud::k8s::Key;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SOURCE: (&str, &str) = (lictor_catalog::model::EXTERNAL_SOURCE_KEY, "kubernetes");
const NAMESPACE: &str = "external-k8s-ns";
const SERVICE: &str = "external-k8s-service";

#[derive(Clone, Copy)]
pub(super) struct Nodes<'a> {
    /// The Kubernetes Nodes, as last seen.
    pub(super) objects: &'a BTreeMap<Key, Node>,
    /// The error of the Nodes' watch, if it has failed. `objects` may then be outdated.
    pub(super) error: Option<&'a str>,
}

impl<'a> Nodes<'a> {
    fn of(self, endpoint: &Endpoint) -> Option<&'a Node> {
        self.objects.get(&(String::new(), endpoint.node_name.clone()))
    }
}

/// A service instance in the JSON form of the catalog's API.
#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Registration {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) service: String,
    pub(super) address: String,
    /// The address in the second IP family, for a dual-stack instance.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(default)]
    pub(super) port: u16,
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    ports: Vec<NamedPort>,
    #[serde(deserialize_with = "nullable")]
    tags: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    meta: BTreeMap<String, String>,
    weights: Weights,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
}

impl Registration {
    /// The namespace and name of the instance's Service. consul-k8s records only the namespace, so the name may be
    /// empty.
    pub(super) fn owner(&self) -> Key {
        [NAMESPACE, SERVICE].map(|key| self.meta.get(key).cloned().unwrap_or_default()).into()
    }

    /// The output of the instance's check while it is critical.
    pub(super) fn failure(&self) -> &'static str {
        match self.meta.contains_key("external-k8s-ref-name") {
            true => "The pod is not ready, or is terminating",
            false => "No ready pod serves this address",
        }
    }

    pub(super) fn check_id(&self) -> String {
        format!("{}/{}", self.owner().0, self.id)
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Instance {
    pub(super) registration: Registration,
    /// Whether the instance's check passes. `None` means no check: for Nodes, and for addresses whose pods are unknown.
    pub(super) passes: Option<bool>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ServiceError {
    #[error("{0} is not understood: {1}")]
    Undecodable(&'static str, DecodeError),
    #[error("the name consul is the servers': give it the annotation {ANNOTATION}name")]
    Reserved,
    #[error("none of its endpoints has the port {0:?}")]
    Port(String),
    #[error("it is a NodePort, and the nodes are unknown: {0}")]
    Nodes(String),
}

/// Why a Service cannot be converted. Its existing instances stay unchanged while their addresses still serve.
#[derive(Debug)]
pub(super) struct Skip {
    pub(super) error: ServiceError,
    /// The Service's addresses that still serve; `None` if they are unknown.
    pub(super) serving: Option<BTreeSet<String>>,
}

/// An address at which a Service is reached: that of a pod or a Node, or an external one.
struct Target<'a> {
    address: &'a str,
    /// The address of the same pod or node in a dual-stack Service's second IP family.
    second_address: Option<&'a str>,
    kind: TargetKind<'a>,
    passes: Option<bool>,
}

enum TargetKind<'a> {
    External,
    Node(&'a Endpoint),
    Pod(&'a Endpoint, &'a [Port]),
}

impl<'a> Target<'a> {
    const fn new(address: &'a str, kind: TargetKind<'a>, passes: Option<bool>) -> Self {
        Self { address, second_address: None, kind, passes }
    }

    /// The kind, namespace and name of the pod or node that has the address, if that is known.
    fn owner(&self) -> Option<[&'a str; 3]> {
        match self.kind {
            TargetKind::Node(endpoint) => Some(["Node", "", &endpoint.node_name]),
            TargetKind::Pod(Endpoint { target_ref: pod, .. }, _) if !pod.name.is_empty() => {
                Some([&pod.kind, &pod.namespace, &pod.name])
            }
            TargetKind::Pod(..) | TargetKind::External => None,
        }
    }

    /// The port number at which the Service's `port` is reached at this address.
    fn number(&self, port: &Port) -> Option<u16> {
        let number = match self.kind {
            TargetKind::External => port.port,
            TargetKind::Node(_) => port.node_port,
            TargetKind::Pod(_, own) => own.iter().find(|own| own.name == port.name)?.port,
        };
        Some(number)
    }
}

pub(super) fn convert(
    settings: &Settings,
    key: &Key,
    service: &Decoded<Service>,
    slices: &[&Decoded<SliceContent>],
    nodes: Nodes<'_>,
) -> Result<Vec<Instance>, Skip> {
    let unknown = |error| Skip { error, serving: None };
    if is_excluded(settings, key, service) {
        return Ok(Vec::new());
    }

    let service = service.as_ref().map_err(|cause| unknown(ServiceError::Undecodable("it", cause.clone())))?;
    let targets = targets(service, slices, nodes).map_err(unknown)?;
    let mut targets = merge_families(targets, service.spec.primary_family());
    let template = Template::new(settings, key, service, nodes);
    if template.registration.service == "consul" {
        return Err(Skip { error: ServiceError::Reserved, serving: Some(BTreeSet::new()) });
    }

    // Sort so that deduplication keeps the passing one: endpoints move between slices, and pods reuse addresses.
    targets.sort_by_key(|target| (target.address, target.passes == Some(false)));
    let mut instances: Vec<_> = targets.iter().filter_map(|target| template.instance(target)).collect();
    instances.dedup_by(|later, first| later.registration.address == first.registration.address);

    // After a port is renamed, the slices lag behind the Service. Keep the existing instances meanwhile.
    if let Some(port) = template.port
        && instances.is_empty()
        && !targets.is_empty()
    {
        let serving = targets.iter().filter(|target| target.passes != Some(false));
        let serving = Some(serving.map(|target| target.address.to_owned()).collect());
        return Err(Skip { error: ServiceError::Port(port.name.clone()), serving });
    }
    Ok(instances)
}

/// Merges the IPv4 and IPv6 targets of the same pod or node, which a dual-stack Service lists in separate slices.
fn merge_families(targets: Vec<Target<'_>>, primary_family: Family) -> Vec<Target<'_>> {
    let (mut primary, mut others): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|target| Family::of(target.address) == Some(primary_family));

    // The map below keeps the last address of each pod or node, so sort the passing addresses last.
    others.sort_by_key(|target| (target.passes, target.address));
    let second_addresses =
        BTreeMap::from_iter(others.iter().filter_map(|target| Some((target.owner()?, target.address))));
    for target in &mut primary {
        target.second_address = target.owner().and_then(|owner| second_addresses.get(&owner).copied());
    }

    let merged = BTreeSet::from_iter(primary.iter().filter_map(|target| target.second_address));
    primary.extend(others.into_iter().filter(|target| !merged.contains(target.address)));
    primary
}

pub(super) fn is_excluded(settings: &Settings, key: &Key, service: &Decoded<Service>) -> bool {
    !settings.includes(&key.0) || service.as_ref().is_ok_and(|service| !Annotations::of(settings, service).is_synced)
}

fn targets<'a>(
    service: &'a Service,
    slices: &[&'a Decoded<SliceContent>],
    nodes: Nodes<'a>,
) -> Result<Vec<Target<'a>>, ServiceError> {
    let endpoints = || {
        let slices: Result<Vec<_>, _> = slices.iter().map(|slice| slice.as_ref()).collect();
        let slices = slices.map_err(|cause| ServiceError::Undecodable("an EndpointSlice", cause.clone()))?;
        let of_ips = slices.into_iter().filter(|slice| slice.address_type != "FQDN");
        Ok(of_ips.flat_map(|slice| slice.endpoints.iter().map(|endpoint| (endpoint, &slice.ports[..]))))
    };
    let external = |addresses: Vec<&'a String>| -> Result<Vec<_>, ServiceError> {
        // Only a Service without a selector lacks a slice of IP addresses. Its health is unknown, so it gets no check.
        let has_slice = slices.iter().copied().flatten().any(|slice| slice.address_type != "FQDN");
        let passes = has_slice.then_some(endpoints()?.any(|(endpoint, _)| endpoint.passes()));
        Ok(addresses.into_iter().map(|address| Target::new(address, TargetKind::External, passes)).collect())
    };
    let external_ips = Vec::from_iter(service.spec.external_ips.iter().filter(|ip| service.spec.is_served_at(ip)));

    Ok(match service.spec.r#type {
        _ if !external_ips.is_empty() => external(external_ips)?,
        ServiceType::ExternalName => Vec::new(),
        ServiceType::LoadBalancer => {
            let ingress = service.status.load_balancer.ingress.iter();
            external(ingress.filter_map(|point| point.ip.as_ref().or(point.hostname.as_ref())).collect())?
        }
        ServiceType::NodePort => {
            if let Some(cause) = nodes.error {
                return Err(ServiceError::Nodes(cause.to_owned()));
            }
            let targets = endpoints()?.filter_map(|(endpoint, _)| {
                let address = nodes.of(endpoint)?.address(Family::of(endpoint.addresses.first()?)?)?;
                let is_open = endpoint.passes() && service.spec.is_served_at(address);
                is_open.then_some(Target::new(address, TargetKind::Node(endpoint), None))
            });
            targets.collect()
        }
        ServiceType::ClusterIp => {
            let targets = endpoints()?.flat_map(|(endpoint, ports)| {
                let passes = Some(endpoint.passes());
                let addresses = endpoint.addresses.iter();
                addresses.map(move |address| Target::new(address, TargetKind::Pod(endpoint, ports), passes))
            });
            targets.collect()
        }
    })
}

/// What the instances of a Service have in common.
struct Template<'a> {
    registration: Registration,
    /// The default port among `ports`. If `None`, the port of `registration` applies.
    port: Option<&'a Port>,
    ports: &'a [Port],
    nodes: Nodes<'a>,
}

impl<'a> Template<'a> {
    fn new(settings: &Settings, key: &Key, service: &'a Service, nodes: Nodes<'a>) -> Self {
        let (namespace, name) = key;
        let annotations = Annotations::of(settings, service);
        let ports = &service.spec.ports;
        let default_name = || if settings.no_suffix { name.clone() } else { names::default_name(key) };
        let texts = annotations.meta.into_iter().chain([SOURCE, (NAMESPACE, namespace), (SERVICE, name)]);
        let meta = ports.iter().map(|port| (format!("port-{}", port.name), port.port.to_string()));
        let registration = Registration {
            service: annotations.name.map_or_else(default_name, str::to_owned),
            port: annotations.number,
            tags: [settings.tag.clone()].into_iter().chain(annotations.tags).collect(),
            meta: meta.chain(texts.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect(),
            weights: Weights { passing: annotations.weight, warning: 1 },
            ..Registration::default()
        };
        Self { registration, port: annotations.port, ports, nodes }
    }

    /// Builds the instance for `target`; `None` for a pod that lacks the default port.
    fn instance(&self, target: &Target<'_>) -> Option<Instance> {
        let mut row = Registration { address: target.address.to_owned(), ..self.registration.clone() };
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{}-{}", row.service, row.address).as_bytes());
        row.id = format!("{}-{:012x}", row.service, u64::from_be_bytes(*hash.as_ref().first_chunk()?) >> 16);
        row.port = self.port.map_or(Some(row.port), |port| target.number(port))?;
        row.ports = self.named_ports(target, row.port);
        if let Some(address) = target.second_address
            && let Some(family) = Family::of(address)
        {
            let tagged = TaggedAddress { address: address.to_owned(), port: row.port };
            row.tagged_addresses.insert(family.tag().to_owned(), tagged);
        }

        if let TargetKind::Pod(Endpoint { target_ref: pod, node_name, zone, .. }, _) = target.kind {
            let meta =
                [("ref-kind", &pod.kind), ("ref-name", &pod.name), ("node-name", node_name), ("topology-zone", zone)];
            let known = meta.into_iter().filter(|(_, value)| !value.is_empty());
            row.meta.extend(known.map(|(key, value)| (format!("external-k8s-{key}"), value.clone())));
        }
        if let TargetKind::Pod(endpoint, _) | TargetKind::Node(endpoint) = target.kind {
            let region = self.nodes.of(endpoint).map(|node| node.region.clone()).unwrap_or_default();
            row.locality =
                Some(Locality { region, zone: endpoint.zone.clone() }).filter(|it| *it != Locality::default());
        }
        Some(Instance { registration: row, passes: target.passes })
    }

    /// The named ports of an instance. Empty unless they include its default port, as the catalog requires.
    fn named_ports(&self, target: &Target<'_>, default: u16) -> Vec<NamedPort> {
        let named = |port: &Port| {
            let number = target.number(port).filter(|number| *number != 0 && !port.name.is_empty())?;
            Some(NamedPort { name: port.name.clone(), port: number, default: false })
        };
        let mut ports: Vec<_> = self.ports.iter().filter_map(named).collect();
        let is_default =
            |named: &&mut NamedPort| self.port.map_or(named.port == default, |port| port.name == named.name);
        let Some(first) = ports.iter_mut().find(is_default) else { return Vec::new() };
        first.default = true;
        ports
    }
}
