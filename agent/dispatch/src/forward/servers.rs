//! Chooses the servers for a request, and sends it to one after the other.

use super::{CALL_TIMEOUT, Placement, RequestContext, SERVER_HOLD, Wait, budget_ms, place_write};
use crate::host::{Attempt, Host, Operation, unless};
use lictor_api::call::Reply;
use lictor_api::rpc::{Answered, Failed, Forwarded, HOPS_MAX};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::net::SocketAddr;

/// The live servers of this datacenter, in random order. Those that have lately served nothing come last.
pub fn servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    let members = &host.local().members;
    let datacenter = &host.facts().config.datacenter;
    let mut servers = host.state().servers().addresses(members, datacenter);
    host.rng().shuffle(&mut servers);
    host.state().servers().postpone_unhelpful(&mut servers, host.now());
    servers
}

/// As [`servers`], beginning with `first` if it is among them.
pub(crate) fn servers_from<H: Host>(host: &H, first: Option<SocketAddr>) -> Vec<SocketAddr> {
    let mut servers = servers(host);
    servers.sort_by_key(|server| Some(*server) != first);
    servers
}

/// As [`servers`], with the presumed leader first.
pub(crate) fn servers_from_leader<H: Host>(host: &H) -> Vec<SocketAddr> {
    let mut servers = servers(host);
    host.state().servers().order(&mut servers, host.now());
    servers
}

/// The servers to forward to for this placement; `None` if the request is served here. A client agent always forwards,
/// and tries the presumed leader first.
pub fn forwarding_targets<H: Host>(
    host: &H,
    placement: Placement,
    hops: u8,
) -> Result<Option<Vec<SocketAddr>>, Unserved> {
    if !host.facts().config.server {
        return Ok(Some(servers_from_leader(host)));
    }
    match placement {
        Placement::Here => Ok(None),
        Placement::There(leader) if hops < HOPS_MAX => Ok(Some(vec![leader])),
        Placement::There(_) => Err(Unserved::NoLeader),
        Placement::Nowhere(reason) => Err(reason),
    }
}

/// One attempt at a request. It goes to the first server that serves it, holds it or is overloaded; the others cannot be
/// reached, have not caught up, or belong to another cluster. A write whose response is lost is not sent to another.
///
/// `Err` is the reason of a server that refused this agent, if no other responded.
pub async fn try_each<H: Host, T, F: Future<Output = Result<Attempt<T>, Failed>>>(
    host: &H,
    servers: Vec<SocketAddr>,
    operation: Operation,
    send: impl Fn(SocketAddr) -> F,
) -> Result<Attempt<T>, String> {
    let mut refusal = None;
    let mut unserved = None;
    for server in servers {
        let sent = host.now();
        match send(server).await {
            Ok(Attempt::Done(response)) => return Ok(Attempt::Done(response)),
            Ok(Attempt::Lost) | Err(Failed::Lost) if operation != Operation::Read => return Ok(Attempt::Lost),
            Ok(Attempt::Unserved(reason)) => {
                unserved = Some(reason);
                host.state().servers().unserved(server, host.now());
                if reason == Unserved::Busy || host.now().since(sent) >= SERVER_HOLD / 2 {
                    break;
                }
            }
            Err(Failed::Refused(reason)) => refusal = Some(reason),
            Ok(Attempt::Lost) | Err(Failed::Lost | Failed::NotSent) => {}
        }
    }
    match (unserved, refusal) {
        (None, Some(reason)) => Err(reason),
        (unserved, _) => Ok(Attempt::Unserved(unserved.unwrap_or(Unserved::Unreachable))),
    }
}

/// Forwards a request to these servers, one after the other.
pub(crate) async fn forward_to_any<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    servers: Vec<SocketAddr>,
) -> Attempt<Reply> {
    if request.hops >= HOPS_MAX {
        return Attempt::Unserved(Unserved::NoLeader);
    }
    // Boxed, so that requests that are not forwarded, such as most blocking queries at a server, stay small.
    let attempts = Box::pin(try_each(host, servers, request.operation(), |server| forward_to(host, request, server)));
    attempts.await.unwrap_or_else(|reason| Attempt::Done(Reply::text(500, reason)))
}

pub(crate) async fn forward_to<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    server: SocketAddr,
) -> Result<Attempt<Reply>, Failed> {
    let is_blocking = request.call.params.has("index");
    let deadline = request.remote_deadline(host);
    let mut forwarded =
        Forwarded::of(request.call, &host.facts().node_name, request.hops + 1, budget_ms(host, deadline));
    forwarded.call.token.clone_from(&request.secret);
    let wait = Wait::of(host, request);
    if let Some(wait) = wait {
        wait.shorten(&mut forwarded.call, host.now());
    }
    host.forward_call(server, &forwarded, is_blocking).await.map(|response| match response {
        Answered::Reply(reply) if wait.is_some_and(|wait| wait.is_cut_short(&reply, host.now())) => {
            Attempt::Unserved(Unserved::NoLeader)
        }
        Answered::Reply(reply) => Attempt::Done(reply),
        Answered::Unserved(reason) => Attempt::Unserved(reason),
    })
}

/// Forwards a request to the leader. A blocking query is withdrawn when that server no longer leads, since a leader
/// that is cut off cannot return it.
pub(crate) async fn forward_to_leader<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    leader: SocketAddr,
) -> Attempt<Reply> {
    if Wait::of(host, request).is_none() {
        return forward_to_any(host, request, vec![leader]).await;
    }
    let deposed = async {
        let mut seen = host.leadership();
        while place_write(&host.view()) == Placement::There(leader) {
            host.pause(CALL_TIMEOUT, seen).await;
            seen = host.leadership();
        }
    };
    // Boxed, so that queries that are not forwarded stay small.
    Box::pin(unless(deposed, forward_to_any(host, request, vec![leader])))
        .await
        .unwrap_or(Attempt::Unserved(Unserved::NoLeader))
}

/// Whether the leader, or this server's ability to serve, differs between two views. Held requests then retry.
pub fn leadership_differs(old: &View, new: &View) -> bool {
    let leadership =
        |view: &View| (view.leader.as_ref().map(|leader| leader.rpc), view.leading, view.epoch, view.caught_up);
    leadership(old) != leadership(new)
}
