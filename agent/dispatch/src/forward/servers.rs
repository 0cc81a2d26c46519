//! Sends an HTTP request to another agent.

use super::{CALL_TIMEOUT, Placement, RequestContext, Wait, budget_ms, outcome_unknown, place_write};
use crate::host::{Attempt, Host, Operation, unless};
use crate::servers::{self, Link, Verdict};
use lictor_api::call::Reply;
use lictor_api::http::outcome;
use lictor_api::http::properties::Property;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::{Answered, Forwarded, HOPS_MAX};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::net::SocketAddr;
use std::time::Duration;

/// Where an agent sends a request.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Here,
    /// To the leader, from a follower.
    Leader([SocketAddr; 1]),
    /// To any server, from a client agent.
    AnyServer,
}

impl Target {
    /// The target of a request with this placement, which has been forwarded `hops` times.
    pub fn of<H: Host>(host: &H, placement: Placement, hops: u8) -> Result<Self, Unserved> {
        match placement {
            _ if !host.facts().config.server => Ok(Self::AnyServer),
            Placement::Here => Ok(Self::Here),
            Placement::There(leader) if hops < HOPS_MAX => Ok(Self::Leader([leader])),
            Placement::There(_) => Err(Unserved::NoLeader),
            Placement::Nowhere(reason) => Err(reason),
        }
    }

    /// The value for [`Policy::among`](servers::Policy::among).
    pub const fn servers(&self) -> Option<&[SocketAddr]> {
        if let Self::Leader(leader) = self { Some(leader) } else { None }
    }
}

/// Converts an RPC error into an attempt's result. `denied` builds the result if the server has refused this agent.
pub fn failed_attempt<T>(error: RpcError, denied: impl FnOnce(String) -> Attempt<T>) -> Attempt<T> {
    match error {
        RpcError::Lost => Attempt::Lost,
        RpcError::NotSent | RpcError::NotShareable => Attempt::Unserved(Unserved::Unreachable),
        // This agent has reached a server, which has not reached its leader.
        RpcError::Unserved(Unserved::Unreachable) => Attempt::Unserved(Unserved::NoLeader),
        RpcError::Unserved(reason) => Attempt::Unserved(reason),
        RpcError::Denied(_) | RpcError::Unsupported { .. } => denied(error.to_string()),
    }
}

pub(crate) fn failed_call(error: RpcError) -> Attempt<Reply> {
    failed_attempt(error, |reason| Attempt::Done(Reply::text(500, reason)))
}

/// Forwards a request to one of these servers.
pub(crate) async fn forward_to_any<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    among: &[SocketAddr],
) -> Attempt<Reply> {
    if request.hops >= HOPS_MAX {
        return Attempt::Unserved(Unserved::NoLeader);
    }
    let attempts =
        servers::send(host, request.policy(Some(among)), |link| forward_on(host, request, link), Verdict::Accept);
    attempts.await.map_or_else(failed_call, Attempt::Done)
}

pub(crate) async fn forward_on<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    link: Link<'_, H>,
) -> Result<Reply, RpcError> {
    let budget_ms = budget_ms(host, request.remote_deadline(host));
    let mut forwarded = Forwarded::of(request.call, &host.facts().node_name, request.hops + 1, budget_ms);
    forwarded.call.token.clone_from(&request.secret);

    let wait = Wait::of(host, request);
    if let Some(wait) = wait {
        wait.shorten(&mut forwarded.call, host.now());
    }

    let reply = match link.send(&forwarded, Duration::from_millis(budget_ms)).await? {
        Answered::Reply(reply) => outcome::with_header(reply),
        Answered::Unserved(reason) => return Err(reason.into()),
    };

    if wait.is_some_and(|wait| wait.is_cut_short(&reply, host.now())) {
        return Err(Unserved::NoLeader.into());
    }
    if request.operation() == Operation::Repeatable && reply.status == 500 && reply.body == outcome_unknown().body {
        return Err(RpcError::Lost);
    }

    if request.route.has(Property::ChangesDns) && !request.route.only_reads() {
        host.state().cache().lock().wrote(host.now());
    }
    Ok(reply)
}

/// Forwards a request to the leader. One that may be repeated is withdrawn when that server no longer leads, since a
/// leader that is cut off cannot return it.
pub(crate) async fn forward_to_leader<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    leader: SocketAddr,
) -> Attempt<Reply> {
    let deposed = async {
        if request.operation() == Operation::Write {
            return std::future::pending().await;
        }
        let mut seen = host.leadership();
        while place_write(&host.view()) == Placement::There(leader) {
            host.pause(CALL_TIMEOUT, seen).await;
            seen = host.leadership();
        }
    };
    // Boxed, so that queries that are not forwarded stay small.
    Box::pin(unless(deposed, forward_to_any(host, request, &[leader])))
        .await
        .unwrap_or(Attempt::Unserved(Unserved::NoLeader))
}

/// Whether the leader, or this server's ability to serve, differs between two views. Held requests then retry.
pub fn leadership_differs(old: &View, new: &View) -> bool {
    let leadership =
        |view: &View| (view.leader.as_ref().map(|leader| leader.rpc), view.leading, view.epoch, view.caught_up);
    leadership(old) != leadership(new)
}
