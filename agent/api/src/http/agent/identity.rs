//! `agent/self` and `agent/version`: the identity and configuration of this agent.

use super::stats::{Stats, stats};
use crate::call::{Call, Plan, Reply, WanTopic};
use crate::http::Context;
use crate::http::wan::{self, WanStatus};
use crate::http::wire::{self, WireCoordinate, WireMember};
use lictor_config::Ports;
use lictor_core::view::{CONSUL_LEVEL, VERSION};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Builds are reproducible and carry no date; Consul's own undated builds show this one.
const BUILD_DATE: &str = "1970-01-01T00:00:01Z";
/// Newest first: Nomad runs the first.
const ENVOY_VERSIONS: &[&str] = &["1.36.2", "1.35.6", "1.34.10", "1.33.12", "1.32.13", "1.31.10"];

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Agent")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Identity<'a> {
    config: Config<'a>,
    #[schemars(with = "Value")]
    debug_config: DebugConfig<'a>,
    /// `null` when coordinates are off.
    coord: Option<WireCoordinate<'a>>,
    member: Option<WireMember<'a>>,
    stats: Stats,
    meta: &'a BTreeMap<String, String>,
    /// Absent while no gRPC port is open.
    #[serde(rename = "xDS", skip_serializing_if = "Option::is_none")]
    xds: Option<Xds>,
}

/// Where Envoy proxies get their configuration. A closed port is -1.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Xds {
    supported_proxies: BTreeMap<&'static str, &'static [&'static str]>,
    /// The port with TLS if it is open, else the other.
    port: i32,
    ports: XdsPorts,
}

#[derive(JsonSchema, Serialize)]
struct XdsPorts {
    #[serde(rename = "Plaintext")]
    plaintext: i32,
    #[serde(rename = "TLS")]
    tls: i32,
}

impl Xds {
    fn of(ports: Ports) -> Option<Self> {
        Some(Self {
            supported_proxies: BTreeMap::from([("envoy", ENVOY_VERSIONS)]),
            port: ports.grpc_tls.or(ports.grpc)?.into(),
            ports: XdsPorts { plaintext: number(ports.grpc), tls: number(ports.grpc_tls) },
        })
    }
}

fn number(port: Option<u16>) -> i32 {
    port.map_or(-1, i32::from)
}

/// The configuration, with only those gRPC ports that were opened at the start.
fn resolved(context: &Context<'_>) -> Value {
    let mut config: serde_json::Map<String, Value> = serde_json::from_str(&context.local.config).unwrap_or_default();
    let ports = context.facts.config.ports;
    for (prefix, port) in [("GRPC", ports.grpc), ("GRPCTLS", ports.grpc_tls)] {
        config.insert(format!("{prefix}Port"), number(port).into());
        if port.is_none() {
            config.insert(format!("{prefix}Addrs"), Value::Array(Vec::new()));
        }
    }
    config.into()
}

/// The resolved configuration, and the addresses that follow from it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DebugConfig<'a> {
    #[serde(flatten)]
    resolved: Value,
    tagged_addresses: &'a BTreeMap<String, String>,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AgentConfig")]
#[serde(rename_all = "PascalCase")]
struct Config<'a> {
    datacenter: &'a str,
    primary_datacenter: &'a str,
    node_name: &'a str,
    #[serde(rename = "NodeID")]
    node_id: Uuid,
    /// Unused. In Consul, the source revision.
    revision: &'static str,
    server: bool,
    version: &'static str,
    build_date: &'static str,
}

#[derive(JsonSchema, Serialize)]
pub(in crate::http) struct Version {
    #[serde(rename = "SHA")]
    sha: String,
    #[serde(rename = "BuildDate")]
    build_date: &'static str,
    #[serde(rename = "HumanVersion")]
    human_version: &'static str,
    #[serde(rename = "FIPS")]
    fips: &'static str,
}

pub(crate) fn show(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(match wan::has_pool(context) {
        true => wan::topic(WanTopic::Identity),
        false => Plan::Answer(with_wan(context, call, &WanStatus::default())),
    })
}

pub fn with_wan(context: &Context<'_>, call: &Call, wan: &WanStatus) -> Reply {
    let facts = context.facts;
    let identity = Identity {
        config: Config {
            datacenter: &facts.config.datacenter,
            primary_datacenter: &facts.config.primary_datacenter,
            node_name: &facts.node_name,
            node_id: facts.node_id,
            revision: "",
            server: facts.config.server,
            version: CONSUL_LEVEL,
            build_date: BUILD_DATE,
        },
        debug_config: DebugConfig {
            resolved: resolved(context),
            tagged_addresses: &context.local.node.tagged_addresses,
        },
        coord: context.local.coordinate.as_ref().map(WireCoordinate::from),
        member: context.local.members.iter().find(|member| member.id == facts.node_id).map(WireMember::from),
        stats: stats(context, wan),
        meta: &context.local.node.meta,
        xds: Xds::of(facts.config.ports),
    };
    wire::reply(context, call, &identity)
}

pub(crate) fn version(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    // The version is the level of Consul that clients test for; lictor's own is in the field for the source revision.
    let version =
        Version { sha: format!("lictor-{VERSION}"), build_date: BUILD_DATE, human_version: CONSUL_LEVEL, fips: "" };
    Ok(Plan::Answer(wire::reply(context, call, &version)))
}
