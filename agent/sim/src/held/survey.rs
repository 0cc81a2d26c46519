//! What every agent says in DNS and in `/v1/health/troubles` at one time, beside the true state of the instances.

use super::{PROXIED_SERVICE, SINGLE_SERVICE};
use crate::applications::{self, Applications};
use crate::discovery::SERVICES;
use crate::dns::{self, Instances};
use crate::{SECOND, World};
use lictor_api::call::Method;
use lictor_base::sync::lock;
use lictor_catalog::model::{Service, ServiceId};
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{Status, query};
use lictor_dispatch::dispatch::troubles;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// How long a survey waits for responses, in ns. An agent without servers responds only after several timeouts.
pub(super) const SURVEY_TIMEOUT: u64 = 15 * SECOND;

pub(crate) struct Survey {
    /// When the survey began, in ns.
    pub(crate) at: u64,
    /// The name of the fault that was in effect, if any.
    pub(crate) fault: Option<&'static str>,
    /// The nodes that are meant to run.
    pub(crate) nodes: BTreeSet<String>,
    /// The instances of live machines that callers can reach, as their own agents have them.
    pub(crate) instances: Vec<Instance>,
    /// The services in the leader's catalog whose instances or their proxies are all critical, and neither in
    /// maintenance nor kept in DNS to meet a minimum.
    pub(crate) down_services: Vec<&'static str>,
    /// Whether the cluster has fewer servers than at first.
    pub(crate) has_shrunk: bool,
    pub(crate) agents: Vec<Agent>,
}

pub(crate) struct Instance {
    pub(crate) service: String,
    pub(crate) node: String,
    pub(crate) port: u16,
    /// The worst status of its checks.
    pub(crate) status: Status,
    /// Whether a check of its proxy fails, other than the alias of its own checks.
    pub(crate) has_failed_proxy: bool,
    /// Whether DNS need not follow the instance's checks: it is in maintenance, or kept to meet a minimum.
    is_exempt: bool,
}

/// The responses of one agent.
pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) is_leader: bool,
    /// The DNS answers, by service. A failed lookup has no entry, and counts as returning no instance.
    answers: BTreeMap<&'static str, Instances>,
    /// The response of `/v1/health/troubles`; `None` if the request has failed.
    pub(crate) troubles: Option<Vec<Trouble>>,
}

/// An entry of `/v1/health/troubles`, with the fields that programs rely on.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Trouble {
    pub(crate) kind: String,
    pub(crate) node: String,
    pub(crate) service: String,
    pub(crate) condition: String,
    #[serde(default)]
    pub(crate) of_proxies: bool,
    pub(crate) touches: Vec<String>,
    #[serde(default)]
    pub(crate) health: String,
    pub(crate) instances: Vec<FailingInstance>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FailingInstance {
    pub(crate) node: String,
    pub(crate) port: u16,
}

/// An instance that an agent's DNS lists although it is critical or gone, or omits although it is healthy.
pub(crate) struct Disagreement<'a> {
    pub(crate) agent: &'a Agent,
    pub(crate) service: &'static str,
    pub(crate) node: String,
    pub(crate) port: u16,
    pub(crate) is_listed: bool,
}

fn services() -> impl Iterator<Item = &'static str> {
    SERVICES.into_iter().map(|(name, _)| name).chain([SINGLE_SERVICE, PROXIED_SERVICE])
}

impl Survey {
    pub(super) fn take(world: &mut World, fault: Option<&'static str>) -> Self {
        let wanted = || world.nodes.iter().filter(|node| node.wanted);
        Self {
            at: world.now,
            fault,
            nodes: wanted().map(|node| node.name.clone()).collect(),
            instances: instances(world),
            down_services: services().filter(|service| is_down(world, service)).collect(),
            has_shrunk: wanted().filter(|node| node.server).count() < world.setup.servers,
            agents: query_agents(world),
        }
    }

    pub(crate) fn instances_of(&self, service: &str) -> impl Iterator<Item = &Instance> {
        self.instances.iter().filter(move |instance| instance.service == service)
    }

    pub(crate) fn disagreements(&self) -> Vec<Disagreement<'_>> {
        let mut found = Vec::new();
        for service in services() {
            let select = |is_selected: fn(&Instance) -> bool| -> Instances {
                let selected = self.instances_of(service).filter(|instance| is_selected(instance));
                selected.map(|instance| (instance.node.clone(), instance.port)).collect()
            };
            let healthy = select(|instance| instance.status != Status::Critical);
            let exempt = select(|instance| instance.is_exempt);
            for agent in &self.agents {
                let listed = agent.answers.get(service).cloned().unwrap_or_default();
                for instance in listed.symmetric_difference(&healthy).filter(|instance| !exempt.contains(instance)) {
                    let (node, port) = instance.clone();
                    found.push(Disagreement { agent, service, node, port, is_listed: listed.contains(instance) });
                }
            }
        }
        found
    }
}

/// The instances of a service in the leader's catalog.
fn in_catalog<'a>(world: &'a World, service: &'a str) -> impl Iterator<Item = query::Instance> {
    let leader = world.leader().and_then(|leader| world.process(leader));
    leader.into_iter().flat_map(move |leader| query::instances(&leader.view.store, service))
}

fn proxy_id(instance: &Service) -> ServiceId {
    format!("{}-sidecar-proxy", instance.id).into()
}

fn is_down(world: &World, service: &str) -> bool {
    let has_failed = |instance: query::Instance| {
        let is_in_maintenance = instance.checks.iter().any(|check| check.id.is_maintenance());
        let proxy = format!("{service}-sidecar-proxy");
        let is_its_proxy =
            |row: &query::Instance| row.node == instance.node && row.service.id == proxy_id(&instance.service);
        let proxy_status = in_catalog(world, &proxy).find(is_its_proxy).map(|proxy| proxy.status());
        let is_critical = instance.status() == Status::Critical || proxy_status == Some(Status::Critical);
        is_critical && !instance.is_retained() && !is_in_maintenance
    };
    in_catalog(world, service).next().is_some() && in_catalog(world, service).all(has_failed)
}

fn instances(world: &World) -> Vec<Instance> {
    let mut found = Vec::new();
    for node in world.nodes.iter().filter(|node| !node.has_lost_address()) {
        let Some(process) = &node.process else { continue };
        for service in process.local.services.values() {
            let checks = || process.local.checks.values().filter(|check| check.service_id == service.id);
            let is_retained = in_catalog(world, &service.name)
                .any(|row| *row.node.name == *node.name && row.service.id == service.id && row.is_retained());
            let proxy = proxy_id(service);
            let mut of_proxy = process.local.checks.values().filter(|check| check.service_id == proxy);
            found.push(Instance {
                has_failed_proxy: of_proxy.any(|check| check.kind != "alias" && check.status != Status::Passing),
                service: service.name.to_string(),
                node: node.name.clone(),
                port: service.port,
                status: checks().map(|check| check.status).max().unwrap_or(Status::Passing),
                is_exempt: is_retained || checks().any(|check| check.id.is_maintenance()),
            });
        }
    }
    found.extend(applications(world));
    found
}

/// The instances of the applications without an agent: those that run, and those that have died without a
/// deregistration.
fn applications(world: &World) -> impl Iterator<Item = Instance> {
    let applications = world.discovery.applications.iter();
    let live = applications.clone().flat_map(Applications::ports).map(|port| (port, Status::Passing));
    let is_dead =
        move |row: &query::Instance| !applications.clone().any(|applications| applications.runs(&row.service.id));
    let dead = in_catalog(world, applications::SERVICE).filter(is_dead).map(|row| (row.service.port, Status::Critical));
    live.chain(dead).map(|(port, status)| Instance {
        service: applications::SERVICE.to_owned(),
        node: SHARED_NODE.to_owned(),
        port,
        status,
        has_failed_proxy: false,
        is_exempt: false,
    })
}

/// Asks all agents at once for their DNS answers and their troubles.
fn query_agents(world: &mut World) -> Vec<Agent> {
    let leader = world.leader();
    let mut pending = Vec::new();
    for node in 0..world.nodes.len() {
        if !world.is_awake(&world.nodes[node]) {
            continue;
        }
        let answers = Arc::new(Mutex::new(BTreeMap::new()));
        for service in services() {
            let answers = Arc::clone(&answers);
            world.spawn_own(node, async move |host| {
                let instances = dns::look_up(host, service).await;
                lock(&answers).extend(instances.map(|instances| (service, instances)));
            });
        }
        pending.push((node, answers, world.call(node, Method::Get, troubles::PATH, "")));
    }
    world.run_until(SURVEY_TIMEOUT, |world| {
        pending.iter().all(|(_, answers, op)| Arc::strong_count(answers) == 1 && world.history[*op].ended.is_some())
    });
    let agents = pending.into_iter().map(|(node, answers, op)| Agent {
        name: world.nodes[node].name.clone(),
        is_leader: Some(node) == leader,
        answers: std::mem::take(&mut lock(&answers)),
        troubles: world.history[op].reply.as_ref().and_then(|reply| serde_json::from_slice(&reply.body).ok()),
    });
    agents.collect()
}
