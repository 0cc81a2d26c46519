//! Handles a request: finds its route, and executes the handler's plan here or forwards the request to a server that
//! can.
//!
//! The routes and their handlers are in `lictor_api`. This module owns the order of the steps, and never opens a socket
//! or a file itself: it acts through the `Host`.
//!
//! A request enters at `serve`, `serve_shared` or `serve_forwarded`, which find its route and apply the rate limit.
//! `dispatch` waits for admission, and retries `attempt`. An attempt goes to another datacenter, to a client agent's
//! cache and servers (`client`), or to the bridge. Otherwise `execute` authorizes the request and runs its handler. It
//! forwards a plan that needs the leader, and passes most others to a submodule:
//!
//! - `read` executes reads, and `blocking` moves a blocking query when its server is no longer current.
//! - `write` executes commands and actions. `invitations` and `verify` add steps to some writes.
//! - `composite` executes plans of several steps, some of them in `ca`, `operator`, `removal`, `topics` and `keys`.
//! - `leaves`, `readiness`, `shared` and `troubles` each serve a few special routes. `alerts` selects the
//!   troubles that need attention.
//!
//! With `translate_wan_addrs`, `translate` then gives the rows of other datacenters their WAN addresses.

pub mod alerts;
mod blocking;
pub(crate) mod ca;
pub(crate) mod client;
mod composite;
mod invitations;
pub(crate) mod keys;
pub mod leaves;
pub(crate) mod operator;
mod read;
mod readiness;
mod removal;
pub(crate) mod shared;
mod topics;
mod translate;
pub mod troubles;
mod verify;
pub mod write;

use crate::authorize::{self, Grant};
use crate::bridge::routing;
use crate::cache::cached;
use crate::forward::{
    Placement, RequestContext, Wait, deadline, forward_to_leader, outcome_unknown, place, refusal, retry,
};
use crate::host::{Attempt, Host, Operation};
use crate::servers::Urgency;
use crate::sync::reboot;
use crate::{admission, wan};
use futures_util::future::BoxFuture;
use lictor_api::acl::Principal;
use lictor_api::call::{Call, Method, Plan, Reply};
use lictor_api::http::properties::Property;
use lictor_api::http::route::{Body, Route, ServedBy};
use lictor_api::http::routes::{self, Found};
use lictor_api::http::{self, answer};
use lictor_api::rpc::{Answered, Forwarded};
use lictor_base::time::format_duration;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use read::read;
use std::borrow::Cow;
use std::sync::Arc;
use write::{act, write};

/// Size up to which a forwarded transaction is accepted, whatever this server's own limit is.
const FORWARDED_TRANSACTION_MAX: usize = 16 << 20;
/// Maximum size of the result of a read in a batch, in bytes.
const BATCHED_RESULT_MAX: usize = 1 << 20;
const NEEDS_GOSSIP: &str = "This endpoint needs gossip, and this agent has disable_gossip: use a server instead";
const NOT_FORWARDED: &str = "Permission denied: an agent serves this endpoint only on its own HTTP ports";

/// Whether the client of a request is authorized for its route now.
pub async fn is_route_authorized<H: Host>(host: &H, call: &Call) -> bool {
    let Found::Route(route, rest) = routes::find(host.facts(), call) else { return false };
    let request = RequestContext::new(host, call, route, rest);
    authorize::route(host, host.view(), &request).await.is_ok()
}

/// Responds to a request from a client of this agent, and returns its route.
pub async fn serve<H: Host>(host: &H, call: &Call) -> (Reply, Option<&'static Route>) {
    let (route, rest) = match routes::find(host.facts(), call) {
        Found::Route(route, rest) => (route, rest),
        Found::Answer(reply) => return (reply, None),
    };

    if route.has(Property::SharedPort) {
        return (answer::not_found(&call.path), None);
    }
    if route.has(Property::NeedsGossip) && !host.facts().config.gossips {
        return (Reply::text(400, NEEDS_GOSSIP), Some(route));
    }
    if route.has(Property::Troubles) {
        // Boxed, so that it does not make every waiting query larger.
        return (Box::pin(troubles::complete(host, call, route)).await, Some(route));
    }
    if route.has(Property::CreatesSession)
        && let Err(reason) = Box::pin(reboot::completion(host)).await
    {
        return (refusal(host, reason), None);
    }

    (serve_route(host, call, route, rest).await, Some(route))
}

/// As [`serve`], for a client of a shared port. Boxed, so that it does not enlarge the queries that wait at other
/// ports, and type-erased, since the nesting of the future's type exceeds the compiler's limit.
pub fn serve_shared<'a, H: Host>(host: &'a H, call: &'a Call) -> BoxFuture<'a, (Reply, Option<&'static Route>)> {
    Box::pin(rewrite_and_serve(host, call))
}

async fn rewrite_and_serve<H: Host>(host: &H, call: &Call) -> (Reply, Option<&'static Route>) {
    let Found::Route(route, _) = routes::find(host.facts(), call) else { return serve(host, call).await };
    let rewritten = match http::shared::rewrite(route, call) {
        Ok(Some(rewritten)) if route.has(Property::Registration) => rewritten,
        Ok(rewritten) => return serve(host, rewritten.as_ref().unwrap_or(call)).await,
        Err(reply) => return (reply, Some(route)),
    };
    let request = match routes::find(host.facts(), &rewritten) {
        Found::Route(route, rest) => RequestContext::new(host, &rewritten, route, rest),
        Found::Answer(reply) => return (reply, Some(route)),
    };
    if let Some(refusal) = request.over_rate(host) {
        return (refusal, Some(route));
    }
    (dispatch(host, &request).await.unwrap_or_else(|reason| refusal(host, reason)), Some(route))
}

async fn serve_route<H: Host>(host: &H, call: &Call, route: &'static Route, rest: Cow<'_, str>) -> Reply {
    let switched = call.params.without_false_switches().map(|params| Box::new(Call { params, ..call.clone() }));
    let call = switched.as_deref().unwrap_or(call);
    let uncached = without_disabled_cache(host, call);
    let call = uncached.as_deref().unwrap_or(call);
    let stale = with_discovery_max_stale(host, route, call);
    let call = stale.as_deref().unwrap_or(call);
    let rewritten = wan::rewritten(host, route, call);

    let request = RequestContext::new(host, rewritten.as_deref().unwrap_or(call), route, rest);
    let reply = match request.over_rate(host) {
        Some(refusal) => refusal,
        None => dispatch(host, &request).await.unwrap_or_else(|reason| refusal(host, reason)),
    };
    translate::translated(host, route, call, reply)
}

/// The request without `?cached`, if it has that and `http_config.use_cache` is off.
fn without_disabled_cache<H: Host>(host: &H, call: &Call) -> Option<Box<Call>> {
    if host.facts().config.http_config.use_cache || !call.params.has("cached") {
        return None;
    }
    Some(Box::new(Call { params: call.params.without("cached"), ..call.clone() }))
}

/// The request with `?max_stale` added, if `discovery_max_stale` applies to it.
fn with_discovery_max_stale<H: Host>(host: &H, route: &Route, call: &Call) -> Option<Box<Call>> {
    let max = host.facts().config.http_config.discovery_max_stale;
    let is_discovery = call.method == Method::Get && route.has(Property::Discovery) && !route.has(Property::Troubles);
    let has_mode = || ["stale", "max_stale", "cached", "leader", "consistent"].iter().any(|name| call.params.has(name));
    if max.is_zero() || !is_discovery || has_mode() {
        return None;
    }
    let mut call = Box::new(call.clone());
    call.params.push("max_stale", format_duration(max));
    Some(call)
}

/// Responds to a request that another agent forwarded.
pub(crate) async fn serve_forwarded<H: Host>(host: &H, forwarded: Forwarded, batched: bool) -> Answered {
    let line = host.begin_audit_line(&forwarded.call);
    let mut answered = answer_forwarded(host, &forwarded, batched).await;
    if let Some(line) = line {
        line.finish(if let Answered::Reply(reply) = &mut answered { Some(reply) } else { None });
    }
    answered
}

async fn answer_forwarded<H: Host>(host: &H, forwarded: &Forwarded, batched: bool) -> Answered {
    let Forwarded { ref call, hops, budget_ms } = *forwarded;
    // A blocking query would hold up its batch.
    if batched && call.params.has("index") {
        return Answered::Unserved(Unserved::Busy);
    }

    let rewritten;
    let request = match routes::find(host.facts(), call) {
        Found::Answer(reply) => return Answered::Reply(reply),
        Found::Route(route, _) if route.served_by == ServedBy::Agent && !wan::accepts_forwarded(host, route) => {
            return Answered::Reply(Reply::text(403, NOT_FORWARDED));
        }
        Found::Route(route, _) if !accepts_body(host, call, route.body) => {
            let refusal = answer::too_large(call.body.len(), route.body, host.facts());
            return Answered::Reply(client::with_age(host, refusal));
        }
        Found::Route(route, rest) => {
            let secret = call.secret().to_owned();
            let begun = host.now();
            let deadline = deadline(host, budget_ms);
            rewritten = wan::rewritten(host, route, call);
            let call = rewritten.as_deref().unwrap_or(call);
            RequestContext { call, route, rest, secret, hops, begun, deadline, batched }
        }
    };

    if let Some(refusal) = request.over_rate(host) {
        return Answered::Reply(refusal);
    }
    match dispatch(host, &request).await {
        // Too large for a batch: the size was underestimated, or the response came from the leader.
        Ok(reply) if batched && request.operation() == Operation::Read && reply.body.len() > BATCHED_RESULT_MAX => {
            Answered::Unserved(Unserved::Busy)
        }
        Ok(reply) => Answered::Reply(client::with_age(host, reply)),
        Err(reason) => Answered::Unserved(reason),
    }
}

/// Whether a forwarded body is within the size limit. The agent that the client called has applied the configurable
/// limits, and may have higher ones than this server.
fn accepts_body<H: Host>(host: &H, call: &Call, body: Body) -> bool {
    // Large transactions need a token, because error messages quote their keys at several times their size.
    let has_access = || {
        let caller = authorize::identify_locally(host, &host.view(), call.secret());
        host.resolver().config().open || caller.is_ok_and(|caller| caller.who != Principal::Anonymous)
    };
    call.body.len() <= body.max(host.facts())
        || body == Body::KvValue
        || (body == Body::Transaction && call.body.len() <= FORWARDED_TRANSACTION_MAX && has_access())
}

/// Attempts a request, with retries, until it is served or given up.
async fn dispatch<H: Host>(host: &H, request: &RequestContext<'_>) -> Result<Reply, Unserved> {
    admission::start_call(host, request).await?;
    let upload = admission::upload(host, request).await?;
    if upload.is_some() && host.state().admission().uploads.is_waited_for() {
        // Resolve the token for fair queueing: a client agent tells callers apart only by tokens that it has resolved.
        let _ = Box::pin(authorize::resolve(host, &host.view(), &request.secret)).await;
    }

    let blocks_until = Wait::of(host, request).map(|wait| wait.until);
    // Failures that a server returns at once: the sender repeats a large read outside its batch, has other sources for
    // a stale read, and replaces a report with a newer one.
    let is_final = |reason| match reason {
        Unserved::Busy => request.batched || request.route.has(Property::Report),
        _ => blocks_until.is_none() && ["cached", "stale"].iter().any(|mode| request.call.params.has(mode)),
    };
    let attempt = || attempt(host, request);
    let result =
        retry(host, request.hops, request.operation(), Urgency::Caller, blocks_until, is_final, attempt).await?;

    let mut reply =
        result.map_or_else(outcome_unknown, |reply| answer::refused_read(reply, request.route, || host.view().applied));
    if reply.status == 500 && http::options::remote_datacenter(host.facts(), request.call).is_some() {
        reply = answer::failed_remote_read(reply, request.route);
    }
    reply = composite::with_proxy_headers(host, request, reply);
    Ok(composite::with_default_policy(host, request, reply))
}

/// One attempt: forwards the request if it belongs elsewhere, and otherwise executes it.
async fn attempt<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    if let Some(destination) = wan::destination(host, request) {
        return Box::pin(wan::forward(host, request, destination)).await;
    }
    if request.route.served_by == ServedBy::Catalog && !host.facts().config.server {
        // Boxed, so that it does not make the queries that wait at a server larger.
        return Box::pin(cached::attempt(host, request)).await;
    }
    let view = host.view();
    if view.store.defers_to_consul() {
        drop(view);
        return Box::pin(routing::attempt(host, request)).await;
    }
    execute(host, view, request).await
}

/// Authorizes a request, runs its handler and executes the plan.
pub(crate) async fn execute<H: Host>(host: &H, view: Arc<View>, request: &RequestContext<'_>) -> Attempt<Reply> {
    let (caller, view) = match authorize::route(host, view, request).await {
        Ok(authorized) => authorized,
        Err(result) => return result,
    };
    if request.route.has(Property::SharedPort) {
        return Box::pin(shared::execute(host, view, request, &caller)).await;
    }

    let plan = composite::with_options(host, request.plan(host, &view, &caller));
    match place(&plan, &view) {
        Placement::Here => {}
        Placement::There(leader) => return forward_to_leader(host, request, leader).await,
        Placement::Nowhere(reason) => return Attempt::Unserved(reason),
    }

    match plan {
        Plan::Answer(reply) => Attempt::Done(reply),
        Plan::Stream(source) => Attempt::Done(Reply::stream(source)),
        Plan::Read(read) => self::read(host, view, read, &caller, request).await,
        Plan::Write(command, response_kind) => {
            write(host, command, Grant::Token, response_kind, &caller, request).await
        }
        Plan::Granted(command, response_kind) => {
            write(host, command, Grant::Handler, response_kind, &caller, request).await
        }
        // Boxed, so that this rare case does not make every waiting query larger.
        Plan::Act(action) => Box::pin(act(host, vec![action], &caller, request)).await,
        Plan::Acts(actions) => Box::pin(act(host, actions, &caller, request)).await,
        Plan::Composite(plan) => {
            // A waiting query must not keep an old catalog in memory.
            drop(view);
            Box::pin(composite::respond(host, request, &caller, *plan)).await
        }
        Plan::Survey(survey) => Attempt::Done(Box::pin(host.survey(survey, request.call, &view)).await),
        Plan::Readiness => Attempt::Done(readiness::reply(host, request.call.params.has("quorum"))),
        Plan::Leaf(read) => Attempt::Done(leaves::read(host, &read).await),
        Plan::Certify(request) => host.certify(&request, &view),
        Plan::Verify(verification) => Box::pin(verify::verify(host, request, *verification)).await,
        // By now this server leads, which the next attempt will see.
        Plan::Leader => Attempt::Unserved(Unserved::NoLeader),
    }
}
