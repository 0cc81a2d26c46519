//! Stale reads at a client agent: when the client cache serves them instead of a server.

use super::doors;
use super::host::Host;
use super::walk::Way;
use crate::acl::May;
use crate::call::{Consistency, Method, Plan, Read, Reply, Subject};
use crate::http::Context;
use crate::http::acl::stranger;
use crate::http::answer::{self, Freshness};
use crate::http::route::Permission;
use crate::hub;
use lictor_catalog::Query;
use lictor_catalog::model::folded;
use lictor_catalog::store::Scope;
use lictor_config::DownPolicy;
use lictor_core::view::View;
use std::sync::Arc;

/// Maximum length of a name that an agent holds a part for, in bytes. DNS has no longer ones.
const NAME_MAX: usize = 255;
/// The `X-Consul-LastContact` from which a server may be cut off, in ms.
const CUT_OFF_MS: u64 = 500;
const UNCONFIRMED: &str = "Permission denied: no leader has confirmed the token within acl.token_ttl, and \
                           acl.down_policy is deny; try again when the cluster has a leader";

/// A server's response, unless that server is cut off and this agent knows better: that the token was deleted, or a newer
/// state of the service.
pub(super) async fn unless_outdated<H: Host>(host: &H, way: &Way<'_>, reply: Reply) -> Reply {
    let last_contact = reply.header("x-consul-lastcontact").and_then(|ms| ms.parse::<u64>().ok());
    if last_contact.is_none_or(|ms| ms < CUT_OFF_MS) {
        return reply;
    }
    if way.route.permission != Permission::Open {
        // Boxed, so that this rare case does not make every waiting query larger.
        match Box::pin(doors::resolve(host, &host.view(), &way.secret)).await {
            Err(error) => return stranger(error, way.route.permission),
            Ok(None) if host.speakers().config().down == DownPolicy::Deny => return Reply::text(403, UNCONFIRMED),
            Ok(_) => {}
        }
    }
    answer(host, way, true).filter(|cached| cached.index() > reply.index()).unwrap_or(reply)
}

/// The answer of a client agent to a read of a service that may be stale, from the part of the catalog that it holds. `late`:
/// no server can answer, so that any state will do.
pub(super) fn answer<H: Host>(host: &H, way: &Way<'_>, late: bool) -> Option<Reply> {
    let (call, speakers) = (way.call, host.speakers());
    let asks = call.params.has("cached");
    let plain = call.method == Method::Get && call.cache_control.is_empty() && !call.params.has("index");
    if !plain || !(asks || call.params.has("stale")) {
        return None;
    }
    // What the token of DNS may see is not what another one may.
    if speakers.enabled() && (!late || way.secret != speakers.secret_for_dns()) {
        return None;
    }
    let (local, now) = (host.local(), host.now());
    let speaker = speakers.anyone();
    let plan = {
        let (view, facts, unix_ms) = (&View::default(), host.facts(), host.unix_ms());
        (way.route.handler)(&Context { view, local: &local, facts, now, unix_ms, speaker: &speaker }, call, &way.rest)
    };
    let Ok(Plan::Read(read)) = plan else { return None };
    let Subject::Catalog(Query::HealthService { name, .. } | Query::ServiceNodes { name, .. }) = &read.subject else {
        return None;
    };
    // The part has no coordinate of another node.
    if read.encoding.near.is_some() || name.len() > NAME_MAX {
        return None;
    }
    let scope = Scope::Service(folded(name).into_owned());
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
