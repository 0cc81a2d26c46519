//! `/v1/operator/usage`: the number of objects in the catalog.

use super::{Context, answer, options, wan, wire};
use crate::call::{Call, Consistency, Plan, Reply, WanTopic};
use lictor_base::boolean::parse_bool;
use lictor_catalog::Store;
use lictor_catalog::model::ServiceKind;
use lictor_config::facts::Facts;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "UsageReport")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report<'a> {
    usage: BTreeMap<&'a str, Usage>,
}

/// The numbers of nodes, services and service instances in one datacenter.
#[derive(Default, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Usage {
    nodes: usize,
    services: usize,
    service_instances: usize,
    pub connect_service_instances: Instances,
    /// The number of instances, without proxies, gateways and the service `consul`.
    pub billable_service_instances: u64,
}

/// The number of service mesh instances of each kind. All fields are always present.
#[derive(Default, JsonSchema, Serialize)]
#[schemars(rename = "MeshInstances")]
#[serde(rename_all = "kebab-case")]
pub struct Instances {
    connect_proxy: u64,
    connect_native: u64,
    ingress_gateway: u64,
    mesh_gateway: u64,
    terminating_gateway: u64,
    api_gateway: u64,
}

impl Instances {
    /// The number of instances of each kind.
    pub const fn by_kind(&self) -> [(&'static str, u64); 6] {
        [
            ("connect-proxy", self.connect_proxy),
            ("connect-native", self.connect_native),
            ("ingress-gateway", self.ingress_gateway),
            ("mesh-gateway", self.mesh_gateway),
            ("terminating-gateway", self.terminating_gateway),
            ("api-gateway", self.api_gateway),
        ]
    }
}

impl From<&Store> for Usage {
    fn from(store: &Store) -> Self {
        let sizes = store.sizes();
        let mut usage = Self {
            nodes: sizes.nodes,
            services: sizes.services,
            service_instances: sizes.instances,
            ..Self::default()
        };

        let mesh = &mut usage.connect_service_instances;
        for service in store.services() {
            match service.kind {
                ServiceKind::Typical => {
                    usage.billable_service_instances += u64::from(*service.name != *"consul");
                    mesh.connect_native += u64::from(service.connect.native);
                }
                ServiceKind::ConnectProxy => mesh.connect_proxy += 1,
                ServiceKind::MeshGateway => mesh.mesh_gateway += 1,
                ServiceKind::TerminatingGateway => mesh.terminating_gateway += 1,
                ServiceKind::IngressGateway => mesh.ingress_gateway += 1,
                ServiceKind::ApiGateway => mesh.api_gateway += 1,
            }
        }
        usage
    }
}

pub(crate) fn usage(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let is_global = call.params.get("global").is_some_and(|value| parse_bool(value) != Some(false));
    if is_global && wan::is_federated(context) {
        return Ok(wan::topic(WanTopic::Usage));
    }
    let is_current = context.view.leading && !context.view.is_outdated(context.now);
    if !is_current && !call.params.has("stale") {
        return Ok(Plan::Leader);
    }
    let usage = BTreeMap::from([(context.facts.config.datacenter.as_str(), Usage::from(&context.view.store))]);
    let consistency = if call.params.has("stale") { Consistency::Stale } else { Consistency::Default };
    Ok(Plan::Answer(answer::told(context, call, consistency, Report { usage })))
}

/// Merges the datacenters' usage responses, of which the first is the local one. A header names those that failed.
pub fn merge(mut replies: Vec<(&str, Reply)>, facts: &Facts, call: &Call) -> Reply {
    let read =
        |reply: &Reply| if reply.status == 200 { serde_json::from_slice::<Value>(&reply.body).ok() } else { None };
    let (_, own) = replies.remove(0);
    let Some(mut report) = read(&own) else { return own };

    let mut missing = Vec::new();
    for (datacenter, reply) in replies {
        match read(&reply).and_then(|other| other.get("Usage")?.get(datacenter).cloned()) {
            Some(usage) => report["Usage"][datacenter] = usage,
            None => missing.push(datacenter),
        }
    }
    wan::with_missing(own.body(wire::shown(&report, super::pretty(facts, call))), missing.into_iter())
}
