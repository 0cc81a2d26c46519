//! `/v1/health/troubles` at the agent that the client called.
//!
//! The catalog cannot hold the worst troubles: those that prevent writing or reading it. So this agent falls back to a
//! stale read, adds its own conditions, and adds an entry for whatever it could not see. An empty list is always
//! complete.

use super::serve_route;
use crate::forward::status;
use crate::host::{Host, with_timeout};
use crate::{authorize, servers};
use lictor_api::acl::{Permissions, Principal};
use lictor_api::call::{Call, Params, Reply};
use lictor_api::conditions::{self, Active, is_public, no_leader};
use lictor_api::http::answer::Freshness;
use lictor_api::http::meta::{KNOWN_LEADER, ResponseKind, ResponseMeta};
use lictor_api::http::route::Route;
use lictor_api::http::routes::{self, Found};
use lictor_api::http::wire::{self, ServiceHealth, WireTrouble};
use lictor_api::http::{self, reports};
use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::model::{Condition, ConditionKind, folded};
use lictor_catalog::{AllowAll, Authorizer, Query, Rows};
use lictor_config::facts::Facts;
use lictor_core::view::{LocalView, View};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

pub const PATH: &str = "/v1/health/troubles";

/// How long to wait for the leader (`LEADER_TIMEOUT`), and then for a stale read from any server (`STALE_TIMEOUT`).
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const STALE_TIMEOUT: Duration = Duration::from_secs(4);
/// Age from which a server's state is reported as outdated.
const OUTDATED_AGE: Duration = Duration::from_secs(5);

pub(super) async fn complete<H: Host>(host: &H, call: &Call, route: &'static Route) -> Reply {
    let call = &Call { gzip: false, ..call.clone() };
    let is_remote = http::options::remote_datacenter(host.facts(), call).is_some();
    let reply = if is_remote { Some(serve_plainly(host, call, route).await) } else { read(host, call, route).await };
    if let Some(refusal) = reply.as_ref().filter(|reply| reply.status != 200) {
        return refusal.clone();
    }

    let meta = reply.as_ref().map(ResponseMeta::of);
    let has_leader = meta.is_some_and(|meta| meta.known_leader == Some(true));
    let (reported, hides_reports) = if has_leader { reported(host, call).await } else { Default::default() };
    let secret = host.resolver().secret_for(call.secret());
    let (who, permissions) = match authorize::identify(host, &host.view(), &secret).await {
        Ok(caller) => (caller.who.clone(), caller.may.clone()),
        Err(_) => (Principal::Anonymous, Permissions::nothing()),
    };

    let active = host.state().conditions().active(host.now());
    let recorder = RecordingAuthorizer::new(&permissions);
    let mut known = Vec::new();
    let mut announced = Vec::new();
    if !is_remote {
        // This agent's own conditions come first: they may be why it knows no leader.
        known = of_this_agent(host, &active, &recorder);
        known.extend(no_leader_trouble(host, meta, &active, &permissions));
        announced = of_members(&host.local(), host.facts().node_id, &recorder);
    }
    announced.extend(reported);
    let gaps = visibility_gaps(meta, &who, &permissions, recorder.left_out() || hides_reports);

    let reply = reply.unwrap_or_else(|| {
        // Without a server's response, return the client's own index, so that the index does not fall.
        let index = call.params.get("index").and_then(|index| index.parse::<u64>().ok()).unwrap_or(0).max(1);
        Reply::json("[]").with("x-consul-index", index.to_string()).with(KNOWN_LEADER, "false")
    });
    if known.is_empty() && announced.is_empty() && gaps.is_empty() {
        return reply;
    }
    let Ok(stored) = serde_json::from_slice(&reply.body) else {
        return Reply::text(500, "the server's list of troubles cannot be read: upgrade this agent");
    };
    let mut troubles = merge(known, stored, announced);
    troubles.extend(gaps);
    reply.body(wire::shown(&troubles, http::pretty(host.facts(), call)))
}

/// Serves a read without the troubles that [`complete`] adds.
async fn serve_plainly<H: Host>(host: &H, call: &Call, route: &'static Route) -> Reply {
    Box::pin(serve_route(host, call, route, "".into())).await
}

/// The troubles that the leader lists for a token that may read everything. `active` are the leader's own conditions.
pub fn at_leader(view: &View, local: &LocalView, facts: &Facts, active: &[Active]) -> Vec<WireTrouble> {
    let known = active.iter().map(|active| WireTrouble::of_agent(&facts.node_name, &active.condition)).collect();
    let stored = match Query::Troubles.run(&view.store, &AllowAll) {
        (_, Rows::Troubles(troubles)) => WireTrouble::list(&troubles),
        _ => Vec::new(),
    };
    merge(known, stored, of_members(local, facts.node_id, &AllowAll))
}

/// Merges three lists of troubles, the most precise first. An agent's condition is taken from the first that has it.
fn merge(known: Vec<WireTrouble>, stored: Vec<WireTrouble>, announced: Vec<WireTrouble>) -> Vec<WireTrouble> {
    let mut listed = BTreeSet::new();
    let mut troubles: Vec<_> = known.into_iter().chain(stored).chain(announced).collect();
    troubles.retain(|trouble| {
        !matches!(&*trouble.kind, WireTrouble::AGENT | WireTrouble::CLUSTER)
            || listed.insert((trouble.node.to_lowercase(), trouble.condition.clone()))
    });

    // A service without a usable instance already has a trouble that explains its failed calls.
    let services = ServiceHealth::of_services(&troubles);
    troubles.retain(|trouble| {
        !matches!(&*trouble.condition, WireTrouble::CALLS_UNDELIVERED | WireTrouble::CALLS_FAILING)
            || services.get(&*folded(&trouble.service)) < Some(&ServiceHealth::Missing)
    });

    troubles.sort_by_key(|trouble| Reverse(trouble.is_critical()));
    troubles
}

/// The leader's response, or else that of any server; `None` if none responds.
async fn read<H: Host>(host: &H, call: &Call, route: &'static Route) -> Option<Reply> {
    let config = &host.facts().config;
    let view = host.view();
    let params = &call.params;
    let is_strict = params.has("consistent");
    let has_leader = if config.server { view.leader.is_some() } else { !servers::addresses(host).is_empty() };
    let has_state = if config.server { view.caught_up || has_leader } else { has_leader };
    let within = async |timeout, call| with_timeout(host, timeout, serve_plainly(host, call, route)).await;
    let is_served = |reply: &Reply| is_strict || ResponseKind::of(reply) != ResponseKind::ServerError;

    let first = if is_strict || params.has("index") {
        Some(serve_plainly(host, call, route).await)
    } else if has_leader && !params.has("stale") {
        within(LEADER_TIMEOUT, call).await
    } else {
        None
    };
    let mut stale = Call { params: params.without("index").without("max_stale").without("stale"), ..call.clone() };
    stale.params.push("stale", "");
    match first.filter(is_served) {
        Some(served) => Some(served),
        // Even without a state, the request is validated, and refused if the endpoint is blocked.
        None => within(if has_state { STALE_TIMEOUT } else { Duration::ZERO }, &stale).await.filter(is_served),
    }
}

/// The instances and calls that fail for callers, which only the leader knows, and whether ACLs hide some.
async fn reported<H: Host>(host: &H, call: &Call) -> (Vec<WireTrouble>, bool) {
    let mut params = Params::default();
    for (name, value) in call.params.iter().filter(|(name, _)| ["token", "dc", "datacenter"].contains(name)) {
        params.push(name, value);
    }
    params.push("calls", "");
    let call = Call { path: reports::PATH.to_owned(), params, ..call.clone() };
    let reply = match routes::find(host.facts(), &call) {
        Found::Route(route, _) => with_timeout(host, LEADER_TIMEOUT, serve_plainly(host, &call, route)).await,
        Found::Answer(reply) => Some(reply),
    };

    let listed = reply.and_then(|reply| match reply.status {
        // If the endpoint is blocked, it accepts no reports either, so none is missing.
        403 => Some((Vec::new(), false)),
        _ => Some((serde_json::from_slice(&reply.body).ok()?, ResponseMeta::of(&reply).is_filtered)),
    });
    listed.unwrap_or_else(|| {
        let output = "The leader has not responded, so the instances that fail only for their callers are unknown.";
        (vec![WireTrouble::of_visibility("no-reports", "Reports unavailable", output.to_owned(), "")], false)
    })
}

/// The trouble of a cluster without a leader, if that is the case.
fn no_leader_trouble<H: Host>(
    host: &H,
    response: Option<ResponseMeta>,
    active: &[Active],
    permissions: &Permissions,
) -> Option<WireTrouble> {
    let known = active.iter().find(|active| active.kind == ConditionKind::NoLeader);
    let has_leader = match response {
        Some(meta) => meta.known_leader == Some(true),
        None if host.facts().config.server => Freshness::of(&host.view(), host.now()).known_leader,
        None => known.is_none(),
    };
    // `NoCluster` already explains why there is no leader.
    if has_leader || active.iter().any(|active| active.kind == ConditionKind::NoCluster) {
        return None;
    }
    let shown = |server: String| if permissions.node_read(&server) { server } else { "(hidden)".to_owned() };
    let condition = no_leader(status::failed_servers(host).into_iter().map(shown));
    let since = known.map(|active| since(host, active)).unwrap_or_default();
    Some(WireTrouble { since, ..WireTrouble::of_agent("", &condition) })
}

fn of_this_agent<H: Host>(host: &H, active: &[Active], permissions: &RecordingAuthorizer<'_>) -> Vec<WireTrouble> {
    let name = &host.facts().node_name;
    let detailed = permissions.allows(Access::Read, Resource::Agent, name);
    let trouble = |active: &Active| {
        let is_named = detailed || permissions.node_read(name);
        let detail = if detailed { active.condition.detail.clone() } else { String::new() };
        let condition = Condition { detail, ..active.condition.clone() };
        let trouble = WireTrouble::of_agent(if is_named { name } else { "" }, &condition);
        (is_named || is_public(active.kind)).then(|| WireTrouble { since: since(host, active), local: true, ..trouble })
    };
    active.iter().filter(|active| active.kind != ConditionKind::NoLeader).filter_map(trouble).collect()
}

/// The conditions that other agents announce by gossip, because they may be unable to write to the catalog.
fn of_members(local: &LocalView, own_id: Uuid, permissions: &dyn Authorizer) -> Vec<WireTrouble> {
    let others = local.members.iter().filter(|member| member.id != own_id && member.is_live() && !member.is_foreign());
    let announced =
        others.flat_map(|member| conditions::of_member(member).map(move |condition| (&member.name, condition)));
    let visible = announced.filter(|(node, _)| permissions.node_read(node));
    visible.map(|(node, condition)| WireTrouble::of_agent(node, &condition)).collect()
}

/// Why the list may be incomplete. `is_filtered`: this agent has left something out.
fn visibility_gaps(
    response: Option<ResponseMeta>,
    who: &Principal,
    permissions: &Permissions,
    is_filtered: bool,
) -> Vec<WireTrouble> {
    let Some(meta) = response else {
        let output = "No server has responded, so the troubles of services and of other agents are unknown.";
        let remedy = "Run `lictor doctor` on this machine.";
        let title = "Catalog unavailable";
        return vec![WireTrouble::of_visibility(WireTrouble::NO_CATALOG, title, output.to_owned(), remedy)];
    };

    let mut found = Vec::new();
    if meta.age >= OUTDATED_AGE {
        let output = "The server that responded has lost contact with the leader, so newer troubles are missing.";
        found.push(WireTrouble::of_visibility("outdated", "List outdated", output.to_owned(), ""));
    }

    // A client without a token does not learn whether anything is hidden, only that it may be.
    let reads_all = permissions.reads_all(Resource::Node) && permissions.reads_all(Resource::Service);
    let hidden = match who {
        Principal::Anonymous => {
            (!reads_all).then_some("The request has no token, and may not read all nodes and services.")
        }
        _ => (is_filtered || meta.is_filtered).then_some("There are troubles that this token may not read."),
    };
    found.extend(hidden.map(|output| {
        let remedy = "Use a token that may read all nodes and services.";
        WireTrouble::of_visibility("permission", "Troubles may be hidden", output.to_owned(), remedy)
    }));
    found
}

fn since<H: Host>(host: &H, active: &Active) -> String {
    // Computed from the offset between the boot clock and the wall clock, so that every request shows the same time.
    let zero_ms = host.now().unix_ms_at_zero(host.unix_ms());
    wire::rfc3339(active.since.unix_ms(zero_ms))
}
