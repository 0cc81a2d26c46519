//! Forwards a client agent's request, and decides whether to trust the response of a server that has lost its leader.

use crate::forward::{
    RequestContext, Wait, forward_to, is_in_large_cluster, servers, servers_from, servers_from_home,
    servers_from_leader, try_each,
};
use crate::host::{Attempt, Host};
use crate::{authorize, wan};
use lictor_api::call::Reply;
use lictor_api::http::acl::token_error;
use lictor_api::http::meta::{CUT_OFF_AGE, LAST_CONTACT, ResponseMeta};
use lictor_api::http::route::Permission;
use lictor_api::http::wan::is_datacenter_unreachable;
use lictor_api::rpc::Failed;
use lictor_base::sync::lock;
use lictor_config::DownPolicy;
use lictor_core::unserved::Unserved;
use std::sync::{Mutex, OnceLock};

const UNCONFIRMED: &str = "Permission denied: no leader has confirmed the token within acl.token_ttl, and \
                           acl.down_policy is deny; try again when the cluster has a leader";

/// Adds the age of this server's state to a refusal if the server may be partitioned, and so may lack a new token or
/// rule.
pub(crate) fn with_age<H: Host>(host: &H, reply: Reply) -> Reply {
    if !host.resolver().enabled() || !ResponseMeta::of(&reply).is_refusal() {
        return reply;
    }
    let age = host.view().age(host.now());
    if age < CUT_OFF_AGE {
        reply
    } else {
        reply.without(&[LAST_CONTACT]).with(LAST_CONTACT, age.as_millis().to_string())
    }
}

/// A server's response, unless that server is cut off and this agent knows that the token is no longer valid.
pub(crate) async fn forward<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let attempt = try_servers(host, request).await;
    let is_outdated = matches!(&attempt, Attempt::Done(reply) if ResponseMeta::of(reply).is_outdated());
    if !is_outdated || request.route.permission == Permission::Open {
        return attempt;
    }
    // Boxed, so that this rare case does not make every waiting query larger.
    match Box::pin(authorize::resolve(host, &host.view(), &request.secret)).await {
        Err(error) => Attempt::Done(token_error(error, request.route.permission)),
        Ok(None) if host.resolver().config().down == DownPolicy::Deny => Attempt::Done(Reply::text(403, UNCONFIRMED)),
        Ok(_) => attempt,
    }
}

/// Tries the servers in turn. A refusal from a partitioned server is returned only if no other server has a newer
/// state.
async fn try_servers<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    // Locks, because the closure is `Fn` and its future must be `Send`. The attempts do not run concurrently.
    let refusal = &Mutex::new(None);
    let unreachable_reply = &OnceLock::new();
    let send = |server| async move {
        let reply = match forward_to(host, request, server).await? {
            Attempt::Done(reply) => reply,
            unserved => return Ok(unserved),
        };
        // Another server may reach that datacenter.
        if is_datacenter_unreachable(&reply) {
            let _ = unreachable_reply.set(reply);
            return Err(Failed::NotSent);
        }
        let meta = ResponseMeta::of(&reply);
        let mut refusal = lock(refusal);
        // An older state may still have a token or rule that was deleted.
        if refusal.as_ref().is_none_or(|refusal| meta.age < ResponseMeta::of(refusal).age) {
            if !meta.is_outdated() || !meta.is_refusal() {
                return Ok(Attempt::Done(reply));
            }
            *refusal = Some(reply);
        }
        Err(Failed::NotSent)
    };
    // Blocking queries go to any server: a follower forwards them to the new leader after an election, whereas this
    // agent would take much longer to notice a silent leader.
    let any_server =
        request.call.params.has("stale") || request.call.params.has("max_stale") || Wait::of(host, request).is_some();
    let local = || match any_server {
        false => servers_from_leader(host),
        // Many agents spread the load by themselves, and each then needs fewer connections.
        true if is_in_large_cluster(host) => servers_from(host, servers_from_home(host).first().copied()),
        true => servers(host),
    };
    let result =
        try_each(host, wan::prefer_federated(host, request.call).unwrap_or_else(local), request.operation(), send)
            .await;
    let is_stale = request.call.params.has("stale");
    // A server without a leader also returns a stale blocking query unserved, after it has accepted the token.
    let needs_leader = !is_stale || Wait::of(host, request).is_some();
    let refusal = lock(refusal).take();
    if matches!(result, Ok(Attempt::Unserved(_)) | Err(_))
        && let Some(reply) = unreachable_reply.get()
    {
        return Attempt::Done(reply.clone());
    }
    match (result, refusal) {
        // Another server may know the token, and only wait for an election.
        (Ok(Attempt::Unserved(Unserved::NoLeader)), _) if needs_leader => Attempt::Unserved(Unserved::NoLeader),
        (Ok(Attempt::Unserved(_)) | Err(_), Some(refusal)) => Attempt::Done(refusal),
        (Ok(attempt), _) => attempt,
        (Err(reason), None) => Attempt::Done(Reply::text(500, reason)),
    }
}
