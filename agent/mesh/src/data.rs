//! The decoded values of resources.

use crate::intentions::Intentions;
use lictor_catalog::mesh::{
    CentralDefaults, Chain, GatewayService, IngressGateway, MeshSettings, Proxy, ServiceResolver,
};
use lictor_catalog::model::{self, Secret, ServiceKind, Status};
use lictor_catalog::query;
use lictor_client::escape_segment;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The value of a [`Resource`](crate::Resource). It is cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub enum Data {
    /// The resource does not exist.
    Missing,
    /// The agent has refused every request so far (for intentions: lately), for this reason.
    Refused(Arc<str>),
    /// Another datacenter has not responded to any request so far, for this reason.
    Unknown(Arc<str>),
    Registration(Arc<Registration>),
    Roots(Arc<Roots>),
    Leaf(Arc<Leaf>),
    Intentions(Arc<Intentions>),
    Chain(Arc<Chain>),
    Instances(Instances),
    Rows(Arc<[query::Instance]>),
    Query {
        service: String,
        /// Where the instances are.
        datacenter: String,
        instances: Instances,
    },
    Names(Arc<BTreeSet<String>>),
    ResolverEntries(Arc<[ServiceResolver]>),
    MeshEntry(Arc<MeshSettings>),
    IngressEntry(Arc<IngressGateway>),
    ResolverEntry(Arc<ServiceResolver>),
    GatewayServices(Arc<[GatewayService]>),
    CentralDefaults(Arc<CentralDefaults>),
}

/// A proxy or a gateway as its agent shows it, with the central defaults merged in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Registration {
    /// `connect-proxy`, `ingress-gateway`, `terminating-gateway` or `mesh-gateway`.
    pub kind: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub service: String,
    pub address: String,
    pub port: u16,
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub proxy: Proxy,
    /// Empty for a proxy that is not registered.
    pub datacenter: String,
    #[serde(skip)]
    pub is_node_ipv6: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}

impl Registration {
    /// Where it listens without an address of its own. Callers then use the node's.
    pub const fn wildcard(&self) -> &'static str {
        if self.is_node_ipv6 { "::" } else { "0.0.0.0" }
    }

    /// The service that it acts as: a proxy's destination, or a gateway's own name.
    pub fn identity(&self) -> &str {
        self.proxy.subject(&self.service)
    }
}

/// The certificate authorities of the mesh. There are several during a rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Roots {
    #[serde(rename = "TrustDomain")]
    pub trust_domain: String,
    #[serde(rename = "Roots")]
    pub(crate) certificates: Vec<Root>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Root {
    #[serde(rename = "RootCert")]
    pem: String,
}

impl Roots {
    /// All root certificates in PEM.
    pub fn pem(&self) -> String {
        self.certificates.iter().flat_map(|root| [root.pem.trim_end(), "\n"]).collect()
    }

    /// The URI in the certificates of a service.
    pub fn spiffe_id(&self, datacenter: &str, service: &str) -> String {
        format!("spiffe://{}/ns/default/dc/{datacenter}/svc/{}", self.trust_domain, escape_segment(service))
    }
}

/// The certificate of a service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Leaf {
    /// Followed by its intermediates.
    #[serde(rename = "CertPEM")]
    pub certificate_pem: String,
    #[serde(rename = "PrivateKeyPEM")]
    pub private_key_pem: Secret,
    #[serde(rename = "ServiceURI")]
    pub uri: String,
}

impl Leaf {
    pub fn datacenter(&self) -> &str {
        self.uri.split_once("/dc/").and_then(|(_, rest)| rest.split('/').next()).unwrap_or_default()
    }
}

/// Sorted by address.
pub type Instances = Arc<[Instance]>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance {
    /// An IP address without brackets, or a host name.
    pub host: String,
    pub port: u16,
    pub named_ports: BTreeMap<String, u16>,
    pub health: Health,
    /// Whether it is used although it fails, because its service is below its minimum.
    pub is_retained: bool,
    /// The weight for its health.
    pub weight: u16,
    pub zone: String,
    pub meta: BTreeMap<String, String>,
}

/// The worst status of an instance's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Passing,
    Warning,
    Critical,
    Maintenance,
}

impl Instance {
    /// Whether it gets traffic. `only_passing` is that of the target's subset.
    pub fn is_usable(&self, only_passing: bool) -> bool {
        self.is_healthy(only_passing) || (self.weight > 0 && self.is_retained)
    }

    /// Whether it would get traffic without retention.
    pub fn is_healthy(&self, only_passing: bool) -> bool {
        self.weight > 0 && self.health <= if only_passing { Health::Passing } else { Health::Warning }
    }
}

/// An element of the response of `health/service`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthEntry {
    node: Node,
    service: Service,
    checks: Option<Vec<Check>>,
    retained: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(default)]
    node: String,
    address: String,
    tagged_addresses: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    kind: String,
    service: String,
    tags: Option<Vec<String>>,
    ports: Option<Vec<Port>>,
    address: String,
    port: u16,
    tagged_addresses: Option<BTreeMap<String, TaggedAddress>>,
    weights: Option<Weights>,
    meta: Option<BTreeMap<String, String>>,
    locality: Option<Locality>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Port {
    name: String,
    port: u16,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u16,
    warning: u16,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Locality {
    region: String,
    zone: String,
}

#[derive(Deserialize)]
struct Check {
    #[serde(rename = "CheckID")]
    id: model::CheckId,
    #[serde(rename = "Status")]
    status: String,
}

impl HealthEntry {
    /// The fields by which DNS chooses instances. `None` for a proxy or a gateway.
    pub(crate) fn into_row(self) -> Option<query::Instance> {
        let Self { node, service, checks, retained } = self;
        let port = |Port { name, port }| model::ServicePort { name, port, default: false };
        let service = model::Service {
            kind: ServiceKind::parse(&service.kind).filter(|kind| *kind == ServiceKind::Typical)?,
            name: service.service.into(),
            tags: service.tags.unwrap_or_default(),
            // Only these select a port. A change of other meta must not wake every client.
            meta: service.meta.into_iter().flatten().filter(|(key, _)| key.starts_with("port-")).collect(),
            address: service.address,
            port: service.port,
            weights: service
                .weights
                .map(|Weights { passing, warning }| model::Weights { passing, warning })
                .unwrap_or_default(),
            extension: model::Extension {
                locality: service.locality.map(|Locality { region, zone }| model::Locality { region, zone }),
                ports: service.ports.into_iter().flatten().map(port).collect(),
            },
            ..Default::default()
        };
        let check = |Check { id, status }| model::Check {
            id,
            status: Status::parse(&status).unwrap_or(Status::Critical),
            ..Default::default()
        };
        let failing = checks.into_iter().flatten().map(check).filter(|check| check.status != Status::Passing);
        // The catalog marks a retained instance with a check, which the API hides.
        let marker = retained.map(|_| model::Check {
            kind: "_retained".to_owned(),
            status: Status::Passing,
            ..Default::default()
        });
        Some(query::Instance {
            node: Arc::new(model::Node { name: node.node.into(), address: node.address, ..Default::default() }),
            service: Arc::new(service),
            checks: failing.chain(marker).map(Arc::new).collect(),
        })
    }

    /// Its port may be 0. As in Consul, an instance in another datacenter is reached at its tagged address `wan`.
    pub fn into_instance(self, is_remote: bool) -> Instance {
        let Self { node, service, checks, retained } = self;
        let wan =
            service.tagged_addresses.filter(|_| is_remote).and_then(|mut all| all.remove("wan")).unwrap_or_default();
        let node_wan = node.tagged_addresses.filter(|_| is_remote).and_then(|mut all| all.remove("wan"));
        let hosts = [wan.address, service.address, node_wan.unwrap_or_default(), node.address];
        let host = hosts.into_iter().find(|host| !host.is_empty()).unwrap_or_default();
        let port = if wan.port == 0 { service.port } else { wan.port };
        let health = checks.iter().flatten().map(|check| match &*check.status {
            "passing" => Health::Passing,
            "warning" => Health::Warning,
            _ if check.id.is_maintenance() => Health::Maintenance,
            _ => Health::Critical,
        });
        let health = health.max().unwrap_or(Health::Passing);
        let weight = |weights: Weights| {
            if health == Health::Warning && retained.is_none() { weights.warning } else { weights.passing }
        };
        Instance {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            named_ports: service.ports.into_iter().flatten().map(|Port { name, port }| (name, port)).collect(),
            health,
            is_retained: retained.is_some(),
            weight: service.weights.map_or(1, weight),
            zone: service.locality.unwrap_or_default().zone,
            meta: service.meta.unwrap_or_default(),
        }
    }
}
