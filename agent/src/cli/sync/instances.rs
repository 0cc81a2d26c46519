//! The instances of one Service, with the names and annotations of consul-k8s.

use super::Settings;
use super::objects::{ANNOTATION, Decoded, Endpoint, Port, Service, ServiceType, SliceContent, nullable};
use lictor_base::boolean::parse_bool;
use lictor_cloud::k8s::Key;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SOURCE: (&str, &str) = ("external-source", "kubernetes");
const NAMESPACE: &str = "external-k8s-ns";
const SERVICE: &str = "external-k8s-service";
/// Maximum total size of the annotations in bytes. Every instance repeats them.
const ANNOTATIONS_MAX: usize = 8 << 10;

/// The addresses of the Nodes, or why they are unknown.
pub(super) type Nodes<'a> = Result<&'a BTreeMap<Key, Option<String>>, &'a str>;

/// A service as the catalog reads and writes it.
#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Registration {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) service: String,
    pub(super) address: String,
    #[serde(default)]
    pub(super) port: u16,
    #[serde(deserialize_with = "nullable")]
    tags: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    meta: BTreeMap<String, String>,
    weights: Weights,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
}

#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u16,
    warning: u16,
}

#[derive(Clone, Debug, Default, Hash, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Locality {
    zone: String,
}

impl Registration {
    /// Its Service. consul-k8s records only the namespace, so the name may be empty.
    pub(super) fn owner(&self) -> Key {
        [NAMESPACE, SERVICE].map(|key| self.meta.get(key).cloned().unwrap_or_default()).into()
    }

    pub(super) fn check_id(&self) -> String {
        format!("{}/{}", self.owner().0, self.id)
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Instance {
    pub(super) registration: Registration,
    /// The state of its check, which only pods have.
    pub(super) passes: Option<bool>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ServiceError {
    #[error("{0} is not understood: {1}")]
    Undecodable(&'static str, String),
    #[error("the annotation {ANNOTATION}{0} must be {1}")]
    Annotation(&'static str, &'static str),
    #[error("its annotations {ANNOTATION}* have more than {ANNOTATIONS_MAX} bytes")]
    TooLarge,
    #[error("none of its endpoints has the port {0:?}")]
    Port(String),
    #[error("it is a NodePort, and the nodes are unknown: {0}")]
    Nodes(String),
}

/// A Service that cannot be converted. Its instances stay as they are while their addresses serve.
#[derive(Debug)]
pub(super) struct Skip {
    pub(super) error: ServiceError,
    /// `None` if they are unknown.
    pub(super) serving: Option<BTreeSet<String>>,
}

/// An address of a Service.
struct Target<'a> {
    address: &'a str,
    kind: TargetKind<'a>,
}

enum TargetKind<'a> {
    External,
    Node { zone: &'a str },
    Pod(&'a Endpoint, &'a [Port]),
}

impl Target<'_> {
    fn passes(&self) -> Option<bool> {
        if let TargetKind::Pod(endpoint, _) = self.kind { Some(endpoint.passes()) } else { None }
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
    let mut targets = targets(service, slices, nodes).map_err(unknown)?;
    let template =
        Template::new(settings, key, service).and_then(|template| template.check_port(&targets).map(|()| template));
    let template = template.map_err(|error| {
        let serving = targets.iter().filter(|target| target.passes() != Some(false));
        Skip { error, serving: Some(serving.map(|target| target.address.to_owned()).collect()) }
    })?;
    // An endpoint is listed twice while it moves between slices, and a new pod can have the address of one that ends.
    targets.sort_by_key(|target| (target.address, target.passes() == Some(false)));
    let mut instances: Vec<_> = targets.iter().filter_map(|target| template.instance(target)).collect();
    instances.dedup_by(|later, first| later.registration.address == first.registration.address);
    Ok(instances)
}

pub(super) fn is_excluded(settings: &Settings, key: &Key, service: &Decoded<Service>) -> bool {
    !settings.includes(&key.0)
        || service.as_ref().is_ok_and(|service| matches!(is_wanted(settings, service), Ok(false)))
}

fn is_wanted(settings: &Settings, service: &Service) -> Result<bool, ServiceError> {
    let annotation = service.metadata.annotations.get("sync");
    let wanted = annotation.map_or(Some(!settings.annotated_only), |text| parse_bool(text.trim()));
    wanted.ok_or(ServiceError::Annotation("sync", "true or false"))
}

fn targets<'a>(
    service: &'a Service,
    slices: &[&'a Decoded<SliceContent>],
    nodes: Nodes<'a>,
) -> Result<Vec<Target<'a>>, ServiceError> {
    let external = |address: &'a String| Target { address, kind: TargetKind::External };
    let endpoints = || {
        let slices: Result<Vec<_>, _> = slices.iter().map(|slice| slice.as_ref()).collect();
        let slices = slices.map_err(|cause| ServiceError::Undecodable("an EndpointSlice", cause.clone()))?;
        let of_ips = slices.into_iter().filter(|slice| slice.address_type != "FQDN");
        Ok(of_ips.flat_map(|slice| slice.endpoints.iter().map(|endpoint| (endpoint, &slice.ports[..]))))
    };
    Ok(match service.spec.r#type {
        _ if !service.spec.external_ips.is_empty() => service.spec.external_ips.iter().map(external).collect(),
        ServiceType::ExternalName => Vec::new(),
        ServiceType::LoadBalancer => {
            let ingress = service.status.load_balancer.ingress.iter();
            ingress.filter_map(|one| one.ip.as_ref().or(one.hostname.as_ref())).map(external).collect()
        }
        ServiceType::NodePort => {
            let nodes = nodes.map_err(|cause| ServiceError::Nodes(cause.to_owned()))?;
            let node = |(endpoint, _): (&'a Endpoint, _)| {
                let address = nodes.get(&(String::new(), endpoint.node_name.clone()))?.as_deref()?;
                endpoint.passes().then_some(Target { address, kind: TargetKind::Node { zone: &endpoint.zone } })
            };
            endpoints()?.filter_map(node).collect()
        }
        ServiceType::ClusterIp => {
            let pod = |(endpoint, ports): (&'a Endpoint, _)| {
                endpoint.addresses.iter().map(move |address| Target { address, kind: TargetKind::Pod(endpoint, ports) })
            };
            endpoints()?.flat_map(pod).collect()
        }
    })
}

/// What the instances of a Service have in common.
struct Template<'a> {
    registration: Registration,
    /// Without one, the port of `registration` applies.
    port: Option<&'a Port>,
}

impl<'a> Template<'a> {
    fn new(settings: &Settings, (namespace, name): &Key, service: &'a Service) -> Result<Self, ServiceError> {
        let annotations = &service.metadata.annotations;
        let ports = &service.spec.ports;
        let annotation = |key: &str| annotations.get(key).map(|text| text.trim());
        is_wanted(settings, service)?;
        if annotations.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > ANNOTATIONS_MAX {
            return Err(ServiceError::TooLarge);
        }
        let default_name = || if settings.no_suffix { name.clone() } else { format!("{name}-{namespace}") };
        let service = annotation("name").map_or_else(default_name, str::to_owned);
        let is_plain = service.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
        if !is_plain || !(1..=255).contains(&service.len()) || service.eq_ignore_ascii_case("consul") {
            return Err(ServiceError::Annotation("name", "up to 255 letters, digits, - _ and ., and not consul"));
        }
        let port = ports.iter().find(|port| annotation("port").is_none_or(|name| name == port.name));
        let number = annotation("port").filter(|_| port.is_none()).map_or(Some(0), positive);
        let number =
            number.ok_or(ServiceError::Annotation("port", "a port number, or the name of one of its ports"))?;
        let passing = annotation("weight").map_or(Some(1), positive);
        let passing = passing.ok_or(ServiceError::Annotation("weight", "a number from 1 to 65535"))?;

        let annotated =
            annotations.iter().filter_map(|(key, value)| Some((key.strip_prefix("meta-")?, value.as_str())));
        let texts = annotated.chain([SOURCE, (NAMESPACE, namespace), (SERVICE, name)]);
        let meta = ports.iter().map(|port| (format!("port-{}", port.name), port.port.to_string()));
        let registration = Registration {
            service,
            port: number,
            tags: [settings.tag.clone()].into_iter().chain(annotation("tags").into_iter().flat_map(tags)).collect(),
            meta: meta.chain(texts.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect(),
            weights: Weights { passing, warning: 1 },
            ..Registration::default()
        };
        Ok(Self { registration, port })
    }

    /// The slices follow a renamed port only after its Service.
    fn check_port(&self, targets: &[Target<'_>]) -> Result<(), ServiceError> {
        let is_missing = !targets.is_empty() && targets.iter().all(|target| self.instance(target).is_none());
        self.port.filter(|_| is_missing).map_or(Ok(()), |port| Err(ServiceError::Port(port.name.clone())))
    }

    /// `None` for a pod that lacks the port.
    fn instance(&self, target: &Target<'_>) -> Option<Instance> {
        let mut row = Registration { address: target.address.to_owned(), ..self.registration.clone() };
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{}-{}", row.service, row.address).as_bytes());
        row.id = format!("{}-{:012x}", row.service, u64::from_be_bytes(*hash.as_ref().first_chunk()?) >> 16);
        row.port = match (self.port, &target.kind) {
            (None, _) => row.port,
            (Some(port), TargetKind::External) => port.port,
            (Some(port), TargetKind::Node { .. }) => port.node_port,
            (Some(port), TargetKind::Pod(_, own)) => own.iter().find(|own| own.name == port.name)?.port,
        };
        let zone = match target.kind {
            TargetKind::External => "",
            TargetKind::Node { zone } => zone,
            TargetKind::Pod(Endpoint { target_ref: pod, node_name, zone, .. }, _) => {
                let meta = [
                    ("ref-kind", &pod.kind),
                    ("ref-name", &pod.name),
                    ("node-name", node_name),
                    ("topology-zone", zone),
                ];
                let known = meta.into_iter().filter(|(_, value)| !value.is_empty());
                row.meta.extend(known.map(|(key, value)| (format!("external-k8s-{key}"), value.clone())));
                zone
            }
        };
        row.locality = (!zone.is_empty()).then(|| Locality { zone: zone.to_owned() });
        Some(Instance { registration: row, passes: target.passes() })
    }
}

fn positive(text: &str) -> Option<u16> {
    text.parse().ok().filter(|number| *number > 0)
}

/// Splits at each comma that follows no backslash.
fn tags(text: &str) -> Vec<String> {
    let mut tags: Vec<String> = Vec::new();
    for part in text.split(',') {
        match tags.last_mut().filter(|last| last.ends_with('\\')) {
            Some(last) => last.replace_range(last.len() - 1.., &format!(",{part}")),
            None => tags.push(part.to_owned()),
        }
    }
    tags.iter().map(|tag| tag.trim().to_owned()).filter(|tag| !tag.is_empty()).collect()
}
