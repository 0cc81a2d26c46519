//! A service as the catalog shows it: under its node or beside its checks ([`WireService`]), and spread out together with
//! its node ([`CatalogService`]).

use super::is_false;
use super::mesh::{self, ProxyForm};
use super::node::{NodeId, OrNull};
use lictor_catalog::Node;
use lictor_catalog::model::{Connect, Extension, Locality, Service, ServiceAddress, ServiceKind, ServicePort, Weights};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::OnceLock;

#[derive(Clone, Copy, JsonSchema, Serialize)]
#[schemars(rename = "Weights")]
#[serde(rename_all = "PascalCase")]
pub(super) struct WireWeights {
    pub(super) passing: u16,
    pub(super) warning: u16,
}

impl From<Weights> for WireWeights {
    fn from(weights: Weights) -> Self {
        let Weights { passing, warning } = weights;
        Self { passing, warning }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Address")]
#[serde(rename_all = "PascalCase")]
struct WireAddress<'a> {
    address: &'a str,
    port: u16,
}

/// `{"lan":{"Address":…,"Port":…}}`.
pub(super) struct Addresses<'a>(pub(super) &'a BTreeMap<String, ServiceAddress>);

impl Addresses<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Addresses<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(
            self.0.iter().map(|(tag, ServiceAddress { address, port })| (tag, WireAddress { address, port: *port })),
        )
    }
}

shown_as!(Addresses<'_>, BTreeMap<String, WireAddress<'_>>);

/// The settings of a proxy; for other services, the fields of Go's empty struct.
pub(super) struct Proxy<'a> {
    service: &'a Service,
    form: ProxyForm,
    /// A filter serializes the row once for each comparison.
    parsed: OnceLock<Option<serde_json::Value>>,
}

impl<'a> Proxy<'a> {
    pub(super) const fn new(service: &'a Service, form: ProxyForm) -> Self {
        Self { service, form, parsed: OnceLock::new() }
    }
}

shown_as!(Proxy<'_>, BTreeMap<String, serde_json::Value>);

/// The output of Go for an empty proxy configuration.
const NO_PROXY: &str = r#"{"Mode":"","MeshGateway":{},"Expose":{}}"#;

impl Serialize for Proxy<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Absent {
            mode: &'static str,
            mesh_gateway: Empty,
            expose: Empty,
        }
        let Self { service, form, parsed } = self;
        if service.kind == ServiceKind::Typical {
            return Absent { mode: "", mesh_gateway: Empty {}, expose: Empty {} }.serialize(serializer);
        }
        let parse = || lictor_catalog::mesh::Proxy::of(service).map(|settings| mesh::proxy(&settings, *form));
        if let Some(settings) = parsed.get_or_init(parse) {
            return settings.serialize(serializer);
        }
        // Values of the wrong type are shown as given. The text was valid JSON when it was stored.
        match serde_json::from_str::<&RawValue>(&service.proxy) {
            Ok(settings) => settings.serialize(serializer),
            Err(_) => serde_json::from_str::<&RawValue>(NO_PROXY).expect("a constant").serialize(serializer),
        }
    }
}

/// `{}`.
#[derive(JsonSchema, Serialize)]
pub(super) struct Empty {}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Connect")]
#[serde(rename_all = "PascalCase")]
pub(super) struct WireConnect {
    #[serde(skip_serializing_if = "is_false")]
    native: bool,
}

impl From<Connect> for WireConnect {
    fn from(connect: Connect) -> Self {
        let Connect { native } = connect;
        Self { native }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Locality")]
#[serde(rename_all = "PascalCase")]
pub(super) struct WireLocality<'a> {
    region: &'a str,
    zone: &'a str,
}

impl<'a> From<&'a Locality> for WireLocality<'a> {
    fn from(locality: &'a Locality) -> Self {
        let Locality { region, zone } = locality;
        Self { region, zone }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Port")]
#[serde(rename_all = "PascalCase")]
struct WirePort<'a> {
    name: &'a str,
    port: u16,
    default: bool,
}

impl<'a> From<&'a ServicePort> for WirePort<'a> {
    fn from(port: &'a ServicePort) -> Self {
        let ServicePort { name, port, default } = port;
        Self { name, port: *port, default: *default }
    }
}

pub(super) struct Ports<'a>(pub(super) &'a [ServicePort]);

impl Ports<'_> {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Ports<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(WirePort::from))
    }
}

shown_as!(Ports<'_>, Vec<WirePort<'_>>);

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
const fn is_no_port(port: &u16) -> bool {
    *port == 0
}

/// A service below its node, or next to its checks.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Service")]
#[serde(rename_all = "PascalCase")]
pub struct WireService<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'static str,
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: Option<&'a [String]>,
    address: &'a str,
    #[serde(skip_serializing_if = "Addresses::is_empty")]
    tagged_addresses: Addresses<'a>,
    meta: Option<&'a BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "is_no_port")]
    port: u16,
    #[serde(skip_serializing_if = "Ports::is_empty")]
    ports: Ports<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    weights: WireWeights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<WireLocality<'a>>,
    proxy: Proxy<'a>,
    connect: WireConnect,
    peer_name: &'static str,
    create_index: u64,
    modify_index: u64,
}

impl<'a> WireService<'a> {
    pub fn of(service: &'a Service) -> Self {
        let Service {
            node: _,
            id,
            name,
            kind,
            tags,
            address,
            port,
            socket_path,
            tagged_addresses,
            meta,
            weights,
            enable_tag_override,
            proxy: _,
            connect,
            extension: Extension { locality, ports },
            create_index,
            modify_index,
        } = service;
        Self {
            kind: kind.as_str(),
            id,
            service: name,
            tags: Some(tags),
            address,
            tagged_addresses: Addresses(tagged_addresses),
            meta: Some(meta),
            port: *port,
            ports: Ports(ports),
            socket_path,
            weights: (*weights).into(),
            enable_tag_override: *enable_tag_override,
            locality: locality.as_ref().map(Into::into),
            proxy: Proxy::new(service, ProxyForm::Catalog),
            connect: (*connect).into(),
            // Only services imported from another cluster have a peer, and nothing can be imported.
            peer_name: "",
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }

    /// As in the answer to a transaction, where empty fields are `null`.
    pub(in crate::http) fn bare(self) -> Self {
        let tags = self.tags.filter(|tags| !tags.is_empty());
        Self { tags, meta: self.meta.filter(|meta| !meta.is_empty()), ..self }
    }
}

/// An instance in one flat object: the fields of its node, then its own with the prefix `Service`.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct CatalogService<'a> {
    #[serde(rename = "ID")]
    id: NodeId,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: OrNull<'a>,
    node_meta: &'a BTreeMap<String, String>,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "Addresses::is_empty")]
    service_tagged_addresses: Addresses<'a>,
    service_weights: WireWeights,
    service_meta: &'a BTreeMap<String, String>,
    service_port: u16,
    #[serde(skip_serializing_if = "Ports::is_empty")]
    service_ports: Ports<'a>,
    service_socket_path: &'a str,
    service_enable_tag_override: bool,
    service_proxy: Proxy<'a>,
    service_connect: WireConnect,
    service_locality: Option<WireLocality<'a>>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CatalogService<'a> {
    pub(super) fn of(node: &'a Node, service: &'a Service, datacenter: &'a str) -> Self {
        let Node { id, name: node_name, address: node_address, tagged_addresses: node_tagged, meta: node_meta, .. } =
            node;
        let Service {
            node: _,
            id: service_id,
            name,
            kind,
            tags,
            address,
            port,
            socket_path,
            tagged_addresses,
            meta,
            weights,
            enable_tag_override,
            proxy: _,
            connect,
            extension: Extension { locality, ports },
            create_index,
            modify_index,
        } = service;
        Self {
            id: NodeId(*id),
            node: node_name,
            address: node_address,
            datacenter,
            tagged_addresses: OrNull(node_tagged),
            node_meta,
            service_kind: kind.as_str(),
            service_id,
            service_name: name,
            service_tags: tags,
            service_address: address,
            service_tagged_addresses: Addresses(tagged_addresses),
            service_weights: (*weights).into(),
            service_meta: meta,
            service_port: *port,
            service_ports: Ports(ports),
            service_socket_path: socket_path,
            service_enable_tag_override: *enable_tag_override,
            service_proxy: Proxy::new(service, ProxyForm::Catalog),
            service_connect: (*connect).into(),
            service_locality: locality.as_ref().map(Into::into),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}
