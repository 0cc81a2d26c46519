//! The fields of Kubernetes objects that the sync reads.

use lictor_client::rows::nullable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) const ANNOTATION: &str = "consul.hashicorp.com/service-";

/// Why an object could not be decoded. The error is stored in place of the object, so it keeps only a short message.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub(super) struct DecodeError(String);

pub(super) type Decoded<T> = Result<T, DecodeError>;

pub(super) fn decode<T: DeserializeOwned>(json: &str) -> Decoded<T> {
    serde_json::from_str(json).map_err(|error| DecodeError(format!("{:.200}", error.to_string())))
}

#[derive(Deserialize, PartialEq)]
pub(super) struct Service {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
    #[serde(default)]
    pub(super) status: Status,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) uid: String,
    /// The annotations whose names begin with [`ANNOTATION`], keyed by the rest of the name.
    #[serde(deserialize_with = "annotations")]
    pub(super) annotations: BTreeMap<String, String>,
}

fn annotations<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let all: BTreeMap<String, String> = nullable(from)?;
    Ok(all.into_iter().filter_map(|(key, value)| Some((key.strip_prefix(ANNOTATION)?.to_owned(), value))).collect())
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
pub(super) struct Spec {
    pub(super) r#type: ServiceType,
    #[serde(deserialize_with = "nullable")]
    pub(super) ports: Vec<Port>,
    #[serde(rename = "externalIPs", deserialize_with = "nullable")]
    pub(super) external_ips: Vec<String>,
    /// The Service's IP families, the primary one first.
    #[serde(rename = "ipFamilies", deserialize_with = "nullable")]
    ip_families: Vec<Family>,
}

impl Spec {
    /// Whether kube-proxy serves the Service at this address.
    pub(super) fn is_served_at(&self, address: &str) -> bool {
        self.ip_families.is_empty() || Family::of(address).is_some_and(|family| self.ip_families.contains(&family))
    }

    pub(super) fn primary_family(&self) -> Family {
        self.ip_families.first().copied().unwrap_or(Family::IPv4)
    }
}

#[derive(Clone, Copy, Deserialize, PartialEq)]
pub(super) enum Family {
    IPv4,
    IPv6,
}

impl Family {
    /// The IP family of `address`; `None` for a host name.
    pub(super) fn of(address: &str) -> Option<Self> {
        Some(if address.parse::<IpAddr>().ok()?.is_ipv4() { Self::IPv4 } else { Self::IPv6 })
    }

    /// The key under which an address of this family is stored in an instance's `TaggedAddresses`.
    pub(super) const fn tag(self) -> &'static str {
        match self {
            Self::IPv4 => "lan_ipv4",
            Self::IPv6 => "lan_ipv6",
        }
    }
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(super) enum ServiceType {
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalName,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Port {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) node_port: u16,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) load_balancer: LoadBalancer,
}

#[derive(Default, Deserialize, PartialEq)]
pub(super) struct LoadBalancer {
    #[serde(default, deserialize_with = "nullable")]
    pub(super) ingress: Vec<Ingress>,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct Ingress {
    pub(super) ip: Option<String>,
    pub(super) hostname: Option<String>,
}

/// Reads one label from an object's JSON, even if the object's other fields are invalid.
fn label(json: &str, key: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Object {
        metadata: Labels,
    }
    #[derive(Deserialize)]
    struct Labels {
        labels: BTreeMap<String, String>,
    }
    decode::<Object>(json).ok()?.metadata.labels.remove(key)
}

/// An `EndpointSlice`. The name of its Service is decoded separately, so it is known even if `content` is invalid.
#[derive(PartialEq)]
pub(super) struct Slice {
    pub(super) service: Option<String>,
    pub(super) content: Decoded<SliceContent>,
}

impl Slice {
    pub(super) fn decode(json: &str) -> Self {
        Self { service: label(json, "kubernetes.io/service-name"), content: decode(json) }
    }
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(super) struct SliceContent {
    pub(super) address_type: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) endpoints: Vec<Endpoint>,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) ports: Vec<Port>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Endpoint {
    pub(super) addresses: Vec<String>,
    conditions: Conditions,
    pub(super) target_ref: Reference,
    pub(super) node_name: String,
    pub(super) zone: String,
}

impl Endpoint {
    /// Whether the endpoint should get traffic. `ready` is only a fallback, for hand-written slices, since
    /// `publishNotReadyAddresses` makes it always true.
    pub(super) fn passes(&self) -> bool {
        let Conditions { ready, serving, terminating } = self.conditions;
        serving.or(ready) != Some(false) && terminating != Some(true)
    }
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
pub(super) struct Reference {
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

#[derive(PartialEq)]
pub(super) struct Node {
    /// The external addresses, and then the internal ones.
    addresses: Vec<String>,
    pub(super) region: String,
}

impl Node {
    pub(super) fn decode(json: &str) -> Self {
        #[derive(Deserialize)]
        struct Object {
            status: Addresses,
        }
        #[derive(Deserialize)]
        struct Addresses {
            addresses: Vec<Address>,
        }
        #[derive(Deserialize)]
        struct Address {
            r#type: String,
            address: String,
        }
        let addresses = decode::<Object>(json).map(|node| node.status.addresses).unwrap_or_default();
        let of_type = |kind: &'static str| addresses.iter().filter(move |entry| entry.r#type == kind);
        Self {
            addresses: of_type("ExternalIP").chain(of_type("InternalIP")).map(|entry| entry.address.clone()).collect(),
            region: label(json, "topology.kubernetes.io/region").unwrap_or_default(),
        }
    }

    pub(super) fn address(&self, family: Family) -> Option<&str> {
        self.addresses.iter().map(String::as_str).find(|address| Family::of(address) == Some(family))
    }
}
