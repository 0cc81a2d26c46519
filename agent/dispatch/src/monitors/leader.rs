//! A server's responses about monitors (agents that check other nodes) and services' minimums of available instances.

use crate::authorize;
use crate::host::Host;
use crate::servers::Link;
use crate::servers::state::READ_TIMEOUT;
use lictor_api::acl::Caller;
use lictor_api::call::{Call, Reply};
use lictor_api::http;
use lictor_api::http::acl::FILTERED;
use lictor_api::rpc;
use lictor_api::rpc::monitor::{RELAYED_MONITOR, Report, Response};
use lictor_api::rpc::request::EncodedRequest;
use lictor_catalog::acl::RecordingAuthorizer;
use lictor_catalog::model::{SERF_HEALTH, ServiceId, folded};
use lictor_catalog::{Authorizer as _, Check, Status, Store};
use lictor_core::view::{LocalView, View};
use std::net::SocketAddr;

pub(crate) fn is_live(local: &LocalView, store: &Store, node: &str) -> bool {
    if store.node(node).is_some_and(|node| node.is_without_gossip()) {
        return store.check(node, SERF_HEALTH).is_some_and(|check| check.status == Status::Passing);
    }
    local.members.iter().any(|member| member.is_live() && !member.is_foreign() && folded(&member.name) == node)
}

/// Records a monitor's report. `node` is the sender's node, if the server port has verified it. `is_trusted`: whether
/// the sender has a server's certificate, or needs none.
pub(crate) fn receive<H: Host>(host: &H, node: Option<&str>, is_trusted: bool, report: Report) -> Response {
    let view = host.view();
    if !view.leading || !view.caught_up {
        return Response::NotLeader;
    }

    let state = host.state();
    let node = node.map(folded).filter(|node| is_live(&host.local(), &view.store, node));
    let Some(node) = node else { return Response::NotReady };

    let caller = authorize::identify_locally(host, &view, report.token.reveal());
    let mut tally = state.monitoring().tally();
    tally.set_epoch(view.epoch);
    match caller {
        Ok(caller) => {
            let is_server = is_trusted && view.servers.iter().any(|server| folded(&server.name) == node);
            tally.receive(&node.into(), is_server, &caller.may, report, host.now())
        }
        // This server may have been deposed, and the new leader may know the token.
        Err(_) if view.is_outdated(host.now()) => Response::NotLeader,
        Err(error) => {
            tally.retain_monitors(|other| other != node, host.now());
            Response::TokenError(error.to_string())
        }
    }
}

/// As [`receive`]. A follower passes the report on if its monitor has no gossip, and so may have no address of the leader.
pub(crate) async fn receive_or_relay<H: Host>(
    host: &H,
    node: Option<&str>,
    is_trusted: bool,
    report: Report,
) -> Response {
    let Some(node) = node else { return receive(host, None, is_trusted, report) };
    let Some(leader) = relay_target(&host.view(), node) else { return receive(host, Some(node), is_trusted, report) };
    let request = EncodedRequest(RELAYED_MONITOR, rpc::encode(&(node, report.encode())));
    let response = Link::background(host, leader).send(&request, READ_TIMEOUT).await;
    response.ok().and_then(|body| Response::decode(&body).ok()).unwrap_or(Response::NotLeader)
}

fn relay_target(view: &View, node: &str) -> Option<SocketAddr> {
    let is_relayed = !view.leading && view.store.node(node)?.is_without_gossip();
    is_relayed.then_some(view.leader.as_ref()?.rpc)
}

/// The instances on a node whose service is below its minimum; `None` if this server may be behind, or lacks the node.
pub(crate) fn protected<H: Host>(host: &H, node: Option<&str>) -> Option<Vec<ServiceId>> {
    let view = Some(host.view()).filter(|view| view.caught_up && !view.is_outdated(host.now()))?;
    if !view.store.has_health_settings() {
        return Some(Vec::new());
    }
    let node = node.filter(|node| view.store.node(node).is_some())?;
    Some(
        view.store
            .services_of(node)
            .filter(|instance| view.store.is_protected(instance))
            .map(|instance| instance.id.clone())
            .collect(),
    )
}

pub(crate) fn list<H: Host>(host: &H, call: &Call, caller: &Caller) -> Reply {
    let view = host.view();
    let permissions = RecordingAuthorizer::new(&caller.may);
    let is_service = |name: &str| is_named(call, "service", name) && permissions.service_read(name);
    let is_selected = |check: &Check| {
        if !is_named(call, "node", &check.node) {
            return false;
        }
        let has_service = match &*check.service_name {
            "" => {
                !call.params.has("service")
                    || view.store.services_of(&check.node).any(|instance| is_service(&instance.name))
            }
            service => is_service(service),
        };
        has_service && permissions.node_read(&check.node)
    };

    let mut tally = host.state().monitoring().tally();
    tally.set_epoch(view.epoch);
    if tally.has_monitors() || view.store.expects_monitors() {
        tally.update_targets(&host.view().store, host.now());
    }
    let mut polls = tally.list(is_selected, host.now());
    drop(tally);

    for vote in polls.iter_mut().flat_map(|poll| &mut poll.votes) {
        let node = view.store.node(&vote.monitor).filter(|node| permissions.node_read(&node.name));
        vote.monitor = node.map(|node| node.name.to_string()).unwrap_or_default();
    }

    let reply = Reply::json(http::wire::shown(&polls, http::pretty(host.facts(), call)));
    if permissions.left_out() && caller.hears_of_filters() { reply.with(FILTERED, "true") } else { reply }
}

/// Whether the parameter `key` is absent or selects `name`.
fn is_named(call: &Call, key: &str, name: &str) -> bool {
    call.params.get(key).is_none_or(|wanted| folded(wanted) == folded(name))
}
