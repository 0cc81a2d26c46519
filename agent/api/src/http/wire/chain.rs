//! How a service is reached through a mesh without rules: directly at its instances.

use super::service::Empty;
use crate::ca::authority::trust_domain;
use lictor_catalog::Authority;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// `discovery-chain`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "DiscoveryChain")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireChain<'a> {
    chain: Chain<'a>,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Chain<'a> {
    service_name: &'a str,
    namespace: &'static str,
    partition: &'static str,
    datacenter: &'a str,
    default: bool,
    protocol: &'static str,
    start_node: String,
    nodes: BTreeMap<String, Step>,
    targets: BTreeMap<String, Target<'a>>,
    #[serde(rename = "AutoVirtualIPs")]
    auto_virtual_ips: Option<[(); 0]>,
    #[serde(rename = "ManualVirtualIPs")]
    manual_virtual_ips: Option<[(); 0]>,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ChainNode")]
#[serde(rename_all = "PascalCase")]
struct Step {
    r#type: &'static str,
    name: String,
    resolver: Resolver,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Resolver {
    connect_timeout: &'static str,
    default: bool,
    target: String,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ChainTarget")]
#[serde(rename_all = "PascalCase")]
struct Target<'a> {
    connect_timeout: &'static str,
    #[serde(rename = "ID")]
    id: String,
    service: &'a str,
    namespace: &'static str,
    partition: &'static str,
    datacenter: &'a str,
    mesh_gateway: Empty,
    subset: Empty,
    transparent_proxy: Empty,
    #[serde(rename = "SNI")]
    sni: String,
    name: String,
}

const TIMEOUT: &str = "5s";
const DEFAULT: &str = "default";

impl<'a> WireChain<'a> {
    pub(super) fn of(service: &'a str, datacenter: &'a str, authority: Option<&Authority>) -> Self {
        let id = format!("{service}.{DEFAULT}.{DEFAULT}.{datacenter}");
        let start_node = format!("resolver:{id}");
        let domain = authority.map(|authority| trust_domain(authority.trust_domain)).unwrap_or_default();
        let sni = format!("{service}.{DEFAULT}.{datacenter}.internal.{domain}");
        let resolver = Resolver { connect_timeout: TIMEOUT, default: true, target: id.clone() };
        let target = Target {
            connect_timeout: TIMEOUT,
            id: id.clone(),
            service,
            namespace: DEFAULT,
            partition: DEFAULT,
            datacenter,
            mesh_gateway: Empty {},
            subset: Empty {},
            transparent_proxy: Empty {},
            name: sni.clone(),
            sni,
        };
        let chain = Chain {
            service_name: service,
            namespace: DEFAULT,
            partition: DEFAULT,
            datacenter,
            default: true,
            protocol: "tcp",
            nodes: [(start_node.clone(), Step { r#type: "resolver", name: id.clone(), resolver })].into(),
            start_node,
            targets: [(id, target)].into(),
            auto_virtual_ips: None,
            manual_virtual_ips: None,
        };
        Self { chain }
    }
}
