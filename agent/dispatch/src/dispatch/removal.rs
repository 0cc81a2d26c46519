//! Deregisters an instance through any agent. A live agent would write its instance to the catalog again, so the leader
//! asks that agent to deregister it, by a [check](Check::removal_request), and waits.
//!
//! A heartbeat announces the request (`sync::registration`). The agent's anti-entropy then reads it, and
//! `agent/local/src/removal.rs` carries it out or refuses it.

use super::composite;
use super::write::write;
use crate::authorize::Grant;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host, await_store, with_timeout};
use lictor_api::acl::Caller;
use lictor_api::call::{Params, Reply, WriteAnswer};
use lictor_api::http::meta::OTHER_NODES;
use lictor_catalog::command::Register;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Check, Command, Deregister, Node, Service, Status, Store};
use lictor_local::is_sidecar_of;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::time::Duration;

/// How long to wait for the instance's agent: several heartbeats, and about the time gossip takes to find a dead agent.
const AGENT_TIMEOUT: Duration = Duration::from_secs(20);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const NAMED_NODES_MAX: usize = 5;
const AT_AGENT: &str = "/v1/agent/service/deregister/{id}";
/// The reason shown if an agent has removed the request without giving one, as when the instance's token is gone.
const UNREPORTED_REASON: &str = "it could not report why; see its log. If the instance is defined in a configuration file, \
                                remove it there, and run `lictor reload`";

fn has_live_agent(store: &Store, node: &str) -> bool {
    store.check(node, SERF_HEALTH).is_some_and(|check| check.status == Status::Passing)
}

pub(super) async fn remove<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    caller: &Caller,
    instance: &Service,
) -> Attempt<Reply> {
    let Service { node, id, .. } = instance;
    let write = |command| write(host, command, Grant::Token, WriteAnswer::Boolean, caller, request);
    if !has_live_agent(&host.view().store, node) {
        return remove_from_catalog(host, request, caller, instance).await;
    }

    let check = Check::removal_request(instance, host.unix_ms(), host.secret());
    let check_id = check.id.clone();
    let row = Node { name: node.clone(), ..Node::default() };
    let register = Register { node: row, skip_node_update: true, service: None, checks: vec![check] };
    let success = match write(Command::Register(Box::new(register))).await {
        Attempt::Done(reply) if reply.status == 200 => reply,
        failure => return failure,
    };
    let is_open = |store: &Store| store.check(node, &check_id).is_some_and(|check| check.output.is_empty());
    await_store(host, AGENT_TIMEOUT, |store| !is_open(store) || !has_live_agent(store, node)).await;

    let view = host.view();
    // Compare `create_index` too: the application may already have registered the instance again.
    if view.store.service(node, id).is_none_or(|now| now.create_index != instance.create_index) {
        return Attempt::Done(success);
    }
    let mut reason =
        view.store.check(node, &check_id).map(|check| check.output.clone()).filter(|text| !text.is_empty());
    if reason.is_none() && !has_live_agent(&view.store, node) {
        return remove_from_catalog(host, request, caller, instance).await;
    }
    if view.store.check(node, &check_id).is_none() {
        reason = Some(UNREPORTED_REASON.to_owned());
    }
    // If this fails, the request expires, and the agent removes it.
    write(Command::Deregister(Deregister::Check(node.clone(), check_id))).await;
    Attempt::Done(match reason {
        Some(reason) => Reply::text(409, format!("The agent of node {node:?} keeps instance {id:?}: {reason}")),
        None => Reply::text(
            504,
            format!(
                "The agent of node {node:?} has not deregistered instance {id:?} in time. It may be cut off: \
                 try again, or deregister the instance at that agent"
            ),
        ),
    })
}

/// Removes an instance, and then its sidecar. As at an agent, the permission for the instance covers both.
async fn remove_from_catalog<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    caller: &Caller,
    instance: &Service,
) -> Attempt<Reply> {
    let remove = |service: &Service, grant| {
        let command = Command::Deregister(Deregister::Service(service.node.clone(), service.id.clone()));
        write(host, command, grant, WriteAnswer::Boolean, caller, request)
    };
    let result = remove(instance, Grant::Token).await;
    let store = &host.view().store;
    // On a node without an agent, each proxy was registered separately, and so is not removed with the instance.
    if store.check(&instance.node, SERF_HEALTH).is_none() {
        return result;
    }
    let sidecar = store.services_of(&instance.node).find(|other| is_sidecar_of(other, instance)).cloned();
    match (result, sidecar) {
        (Attempt::Done(reply), Some(sidecar)) if reply.status == 200 => remove(&sidecar, Grant::Handler).await,
        (result, _) => result,
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Owner {
    node: String,
}

/// If a deregistration has reached the wrong agent, adds the nodes that have the instance to its response.
pub(super) async fn with_owners<H: Host>(host: &H, request: &RequestContext<'_>, reply: Reply) -> Reply {
    if reply.status != 404 || request.route.pattern.template() != AT_AGENT || request.rest.is_empty() {
        return reply;
    }

    let path = format!("/v1/catalog/instances/{}", utf8_percent_encode(&request.rest, NON_ALPHANUMERIC));
    let found = with_timeout(host, LOOKUP_TIMEOUT, composite::get(host, request, &path, Params::parse("stale"))).await;
    let owners: Vec<Owner> = found.and_then(|found| serde_json::from_slice(&found.body).ok()).unwrap_or_default();
    let others = owners.iter().filter(|owner| !owner.node.eq_ignore_ascii_case(&host.facts().node_name));
    let names = Vec::from_iter(others.map(|owner| format!("{:?}", owner.node)));

    let nodes = match &names[..] {
        [] => return reply,
        [name] => format!("node {name}"),
        _ if names.len() <= NAMED_NODES_MAX => format!("the nodes {}", names.join(", ")),
        _ => format!("{} nodes, among them {}", names.len(), names[..NAMED_NODES_MAX].join(", ")),
    };
    let remedy = "send the request to that agent, or use `lictor services deregister -id=ID -node=NAME`";
    let text = format!("{} The instance is registered on {nodes}: {remedy}.", String::from_utf8_lossy(&reply.body));
    Reply::text(404, text).with(OTHER_NODES, names.len().to_string())
}
