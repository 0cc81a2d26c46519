//! The resources of the HTTP API that proxies read: their requests, and how their responses are decoded.

use crate::agent::{Request, Response};
use crate::data::{Data, HealthEntry, Instances, Leaf, Roots};
use crate::intentions::Intentions;
use lictor_catalog::mesh::{Chain, ChainOverrides, Intention};
use lictor_catalog::query::qualified_name;
use lictor_notation::weak;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Something that can be watched. Equal resources have equal data for one token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Resource {
    /// A service of the agent, by ID.
    Registration(String),
    Roots,
    Leaf(String),
    /// Those with this destination.
    Intentions(String),
    Chain {
        service: String,
        overrides: ChainOverrides,
    },
    /// With `connect`, the proxies of the service instead of the service itself.
    Instances {
        service: String,
        filter: String,
        connect: bool,
    },
    /// A prepared query, by name or ID.
    Query(String),
    MeshEntry,
    IngressEntry(String),
    ResolverEntry(String),
    GatewayServices(String),
}

impl Resource {
    /// A request that does not block.
    pub(crate) fn request(&self) -> Request {
        let get = |path, name: &str| Request { path, name: name.to_owned(), ..Request::default() };
        match self {
            // Without the parameter, an agent that has no server would omit the defaults, which may restrict traffic.
            Self::Registration(id) => {
                Request { query: vec![("merge-central-config", String::new())], ..get("/v1/agent/service/", id) }
            }
            Self::Roots => get("/v1/agent/connect/ca/roots", ""),
            Self::Leaf(service) => get("/v1/agent/connect/ca/leaf/", service),
            Self::Intentions(service) => Request {
                query: vec![("by", "destination".to_owned()), ("name", qualified_name(service))],
                ..get("/v1/connect/intentions/match", "")
            },
            Self::Chain { service, overrides } => {
                let overrides = Some(overrides).filter(|overrides| **overrides != ChainOverrides::default());
                let body = overrides.map(|overrides| serde_json::json!(overrides).to_string().into_bytes());
                Request { body: body.unwrap_or_default(), ..get("/v1/discovery-chain/", service) }
            }
            Self::Instances { service, filter, connect } => Request {
                query: (!filter.is_empty()).then(|| ("filter", filter.clone())).into_iter().collect(),
                ..get(if *connect { "/v1/health/connect/" } else { "/v1/health/service/" }, service)
            },
            Self::Query(name) => {
                Request { suffix: "/execute", query: vec![("connect", "true".to_owned())], ..get("/v1/query/", name) }
            }
            Self::MeshEntry => get("/v1/config/mesh/mesh", ""),
            Self::IngressEntry(gateway) => get("/v1/config/ingress-gateway/", gateway),
            Self::ResolverEntry(service) => get("/v1/config/service-resolver/", service),
            Self::GatewayServices(gateway) => get("/v1/catalog/gateway-services/", gateway),
        }
    }

    /// Decodes a response with the status 200.
    pub(crate) fn decode(&self, response: &Response) -> Result<Data, String> {
        let body = &response.body[..];
        Ok(match self {
            Self::Registration(_) => Data::Registration(Arc::new(document(body)?)),
            Self::Roots => {
                let roots: Roots = document(body)?;
                if roots.certificates.is_empty() {
                    return Err("the cluster has no CA yet".to_owned());
                }
                Data::Roots(Arc::new(roots))
            }
            Self::Leaf(_) => Data::Leaf(Arc::new(exact::<Leaf>(body)?)),
            Self::Intentions(service) => {
                let mut matches: BTreeMap<String, Option<Vec<serde_json::Value>>> = exact(body)?;
                let list = matches
                    .remove(&qualified_name(service))
                    .ok_or_else(|| format!("{service:?} is missing in the response"))?;
                let list: Vec<Intention> = decode(&list.unwrap_or_default().into())?;
                Data::Intentions(Arc::new(Intentions::new(list, response.allows_by_default)))
            }
            Self::Chain { .. } => {
                #[derive(Deserialize)]
                struct Envelope {
                    #[serde(rename = "Chain")]
                    chain: Chain,
                }
                Data::Chain(Arc::new(document::<Envelope>(body)?.chain))
            }
            Self::Instances { .. } => Data::Instances(instances(exact(body)?)),
            Self::Query(_) => {
                #[derive(Deserialize)]
                #[serde(rename_all = "PascalCase")]
                struct Execution {
                    service: String,
                    nodes: Option<Vec<HealthEntry>>,
                }
                let Execution { service, nodes } = exact(body)?;
                Data::Query { service, instances: instances(nodes.unwrap_or_default()) }
            }
            Self::MeshEntry => Data::MeshEntry(Arc::new(document(body)?)),
            Self::IngressEntry(_) => Data::IngressEntry(Arc::new(document(body)?)),
            Self::ResolverEntry(_) => Data::ResolverEntry(Arc::new(document(body)?)),
            Self::GatewayServices(_) => {
                let services: Option<Vec<serde_json::Value>> = exact(body)?;
                Data::GatewayServices(decode::<Vec<_>>(&services.unwrap_or_default().into())?.into())
            }
        })
    }
}

/// Sorted, since prepared queries shuffle their results.
fn instances(entries: Vec<HealthEntry>) -> Instances {
    let mut instances: Vec<_> = entries.into_iter().filter_map(HealthEntry::into_instance).collect();
    instances.sort();
    instances.into()
}

fn exact<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| format!("the response cannot be decoded: {error}"))
}

/// As [`exact`], with `null` for any field.
fn document<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    decode(&exact(body)?)
}

fn decode<T: DeserializeOwned>(value: &serde_json::Value) -> Result<T, String> {
    weak::decode(value).map(|(decoded, _)| decoded).map_err(|error| format!("the response cannot be decoded: {error}"))
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registration(id) => write!(f, "the registration {id:?}"),
            Self::Roots => write!(f, "the CA roots"),
            Self::Leaf(service) => write!(f, "the certificate of {service:?}"),
            Self::Intentions(service) => write!(f, "the intentions of {service:?}"),
            Self::Chain { service, .. } => write!(f, "the discovery chain of {service:?}"),
            Self::Instances { service, .. } => write!(f, "the instances of {service:?}"),
            Self::Query(name) => write!(f, "the prepared query {name:?}"),
            Self::MeshEntry => write!(f, "the mesh entry"),
            Self::IngressEntry(gateway) => write!(f, "the ingress-gateway entry {gateway:?}"),
            Self::ResolverEntry(service) => write!(f, "the service-resolver entry {service:?}"),
            Self::GatewayServices(gateway) => write!(f, "the services of the gateway {gateway:?}"),
        }
    }
}
