//! Requests at a client agent: when the client cache serves them, and when the response of a cut-off server does not count.

use crate::acl::May;
use crate::call::{Consistency, Method, Plan, Read, Reply, Subject};
use crate::forward::{RequestContext, Wait, pass_to, servers, servers_from_leader, try_each};
use crate::host::{Attempt, Host};
use crate::http::Context;
use crate::http::acl::{MISSING_RULE, stranger};
use crate::http::answer::{self, Freshness};
use crate::http::route::Permission;
use crate::rpc::Failed;
use crate::{authorize, hub, wan};
use lictor_catalog::model::folded;
use lictor_catalog::query::{EndpointQuery, Origin};
use lictor_catalog::store::Scope;
use lictor_catalog::{MeshQuery, Query};
use lictor_config::DownPolicy;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum length of a name that an agent holds a part for, in bytes. DNS has no longer ones.
const NAME_MAX: usize = 255;
const LAST_CONTACT: &str = "x-consul-lastcontact";
/// The `X-Consul-LastContact` from which a server may be cut off, in ms.
const CUT_OFF_MS: u64 = 500;
const UNCONFIRMED: &str = "Permission denied: no leader has confirmed the token within acl.token_ttl, and \
                           acl.down_policy is deny; try again when the cluster has a leader";

fn last_contact_ms(reply: &Reply) -> u64 {
    reply.header(LAST_CONTACT).and_then(|ms| ms.parse().ok()).unwrap_or(0)
}

/// Whether a request had no effect because of its token. The size limit of a transaction depends on that too.
fn is_refusal(reply: &Reply) -> bool {
    matches!(reply.status, 403 | 413) || reply.header(MISSING_RULE).is_some()
}

/// Adds this server's age to a refusal, if it may be cut off and so lack a new token or rule.
pub(super) fn with_age<H: Host>(host: &H, mut reply: Reply) -> Reply {
    if !is_refusal(&reply) || !host.speakers().enabled() {
        return reply;
    }
    let age_ms = Freshness::of(&host.view(), host.now()).age_ms(Consistency::Stale);
    if age_ms < CUT_OFF_MS {
        return reply;
    }
    reply.headers.retain(|(name, _)| name != LAST_CONTACT);
    reply.with(LAST_CONTACT, age_ms.to_string())
}

/// Forwards a request to one server after the other. The refusal of one that is cut off counts only if no other has a
/// newer state.
pub(super) async fn ask_servers<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let refusal = &Mutex::new(None);
    let ask = |server| async move {
        let reply = match pass_to(host, request, server).await? {
            Attempt::Done(reply) => reply,
            unserved => return Ok(unserved),
        };
        let (age_ms, mut refusal) = (last_contact_ms(&reply), refusal.lock().unwrap_or_else(PoisonError::into_inner));
        // An older state may still have a token or rule that was deleted.
        if refusal.as_ref().is_none_or(|refusal| age_ms < last_contact_ms(refusal)) {
            if age_ms < CUT_OFF_MS || !is_refusal(&reply) {
                return Ok(Attempt::Done(reply));
            }
            *refusal = Some(reply);
        }
        Err(Failed::NotSent)
    };
    // A follower moves a blocking query on after an election. This agent would notice a silent leader much later.
    let any_server =
        request.call.params.has("stale") || request.call.params.has("max_stale") || Wait::of(host, request).is_some();
    let local = || if any_server { servers(host) } else { servers_from_leader(host) };
    let asked =
        try_each(wan::prefer_federated(host, request.call).unwrap_or_else(local), request.operation(), ask).await;
    let is_stale = request.call.params.has("stale") || request.call.params.has("cached");
    // A server without a leader also hands a stale blocking query back, after it has accepted the token.
    let needs_leader = !is_stale || Wait::of(host, request).is_some();
    let refusal = refusal.lock().unwrap_or_else(PoisonError::into_inner).take();
    match (asked, refusal) {
        // Another server may know the token, and only wait for an election.
        (Ok(Attempt::Unserved(Unserved::NoLeader)), _) if needs_leader => Attempt::Unserved(Unserved::NoLeader),
        (Ok(Attempt::Unserved(_)) | Err(_), Some(refusal)) => Attempt::Done(refusal),
        (Ok(attempt), _) => attempt,
        (Err(reason), None) => Attempt::Done(Reply::text(500, reason)),
    }
}

/// A server's response, unless that server is cut off and this agent knows better: that the token was deleted, or a newer
/// state of the service.
pub(super) async fn unless_outdated<H: Host>(host: &H, request: &RequestContext<'_>, reply: Reply) -> Reply {
    if last_contact_ms(&reply) < CUT_OFF_MS {
        return reply;
    }
    if request.route.permission != Permission::Open {
        // Boxed, so that this rare case does not make every waiting query larger.
        match Box::pin(authorize::resolve(host, &host.view(), &request.secret)).await {
            Err(error) => return stranger(error, request.route.permission),
            Ok(None) if host.speakers().config().down == DownPolicy::Deny => return Reply::text(403, UNCONFIRMED),
            Ok(_) => {}
        }
    }
    answer(host, request, true).filter(|cached| cached.index() > reply.index()).unwrap_or(reply)
}

/// The answer of a client agent to a read of a service that may be stale, from the part of the catalog that it holds. `late`:
/// no server can answer, so that any state will do.
pub(super) fn answer<H: Host>(host: &H, request: &RequestContext<'_>, late: bool) -> Option<Reply> {
    let (call, speakers) = (request.call, host.speakers());
    let asks = call.params.has("cached");
    let plain = call.method == Method::Get && call.cache_control.is_empty() && !call.params.has("index");
    if !plain || !(asks || call.params.has("stale")) {
        return None;
    }
    // What the token of DNS may see is not what another one may.
    if speakers.enabled() && (!late || request.secret != speakers.secret_for_dns()) {
        return None;
    }
    let (local, now) = (host.local(), host.now());
    let caller = speakers.anyone();
    let plan = {
        let (view, facts, unix_ms) = (&View::default(), host.facts(), host.unix_ms());
        (request.route.handler)(
            &Context { view, local: &local, facts, now, unix_ms, speaker: &caller },
            call,
            &request.rest,
        )
    };
    let Ok(Plan::Read(read)) = plan else { return None };
    let (name, scope): (_, fn(String) -> Scope) = match &read.subject {
        Subject::Catalog(Query::HealthService { name, .. } | Query::ServiceNodes { name, .. }) => {
            (name, Scope::Service)
        }
        Subject::Catalog(Query::Mesh(MeshQuery::Endpoints(EndpointQuery {
            service, origin: Origin::Mesh, ..
        }))) => (service, Scope::Connect),
        _ => return None,
    };
    // The part has no coordinate of another node.
    if read.encoding.near.is_some() || name.len() > NAME_MAX {
        return None;
    }
    let scope = scope(folded(name).into_owned());
    let Some(held) = host.held(&scope, late) else {
        if asks {
            host.want(scope);
        }
        return None;
    };
    let view = Arc::new(View { store: (*held.store).clone(), ..View::default() });
    let datacenter = &host.facts().config.datacenter;
    let found = hub::find(&view, &local, (&read.subject, &read.encoding, &May::default()), datacenter);
    let freshness = Freshness { known_leader: !late, last_contact: held.age };
    let read = Read { consistency: Consistency::Stale, ..read };
    let reply = answer::read_reply(&read, found.index, &found.encoded, freshness, false);
    Some(if asks { answer::cached(reply, &read.subject, Some(held.age)) } else { reply })
}
