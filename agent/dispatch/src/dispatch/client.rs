//! Forwards a client agent's request, and decides whether to trust the response of a server that has lost its leader.

use crate::forward::{RequestContext, Wait, failed_call, forward_on};
use crate::host::{Attempt, Host};
use crate::servers::{self, Verdict};
use crate::{authorize, wan};
use lictor_api::call::Reply;
use lictor_api::http::acl::token_error;
use lictor_api::http::meta::{CUT_OFF_AGE, LAST_CONTACT, ResponseMeta};
use lictor_api::http::route::Permission;
use lictor_api::http::wan::is_datacenter_unreachable;
use lictor_config::DownPolicy;
use lictor_core::unserved::Unserved;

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
    let mut refusal = None;
    let mut unreachable_datacenter = None;
    let judge = |reply: Reply| {
        // Another server may reach that datacenter.
        if is_datacenter_unreachable(&reply) {
            unreachable_datacenter.get_or_insert(reply);
            return Verdict::Next;
        }
        let meta = ResponseMeta::of(&reply);
        // An older state may still have a token or rule that was deleted.
        if refusal.as_ref().is_none_or(|refusal| meta.age < ResponseMeta::of(refusal).age) {
            if !meta.is_outdated() || !meta.is_refusal() {
                return Verdict::Accept(reply);
            }
            refusal = Some(reply);
        }
        Verdict::Outdated
    };

    let federated = wan::prefer_federated(host, request.call);
    let policy = request.policy(federated.as_deref());
    let failure = match servers::send(host, policy, |link| forward_on(host, request, link), judge).await {
        Ok(reply) => return Attempt::Done(reply),
        Err(error) => failed_call(error),
    };

    // A server without a leader also returns a stale blocking query unserved, after it has accepted the token.
    let needs_leader = !request.call.params.has("stale") || Wait::of(host, request).is_some();
    let fallback = match failure {
        Attempt::Lost if !request.route.only_reads() => None,
        // Another server may know the token, and only wait for an election.
        Attempt::Unserved(Unserved::NoLeader) if needs_leader => unreachable_datacenter,
        _ => unreachable_datacenter.or(refusal),
    };
    fallback.map_or(failure, Attempt::Done)
}
