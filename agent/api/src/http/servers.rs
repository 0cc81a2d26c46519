//! `/v1/status/servers`: the leader, and the state of each server. An addition to Consul's API. It is meant for
//! outages too, so without a leader any server responds with what it knows.

use super::answer::Freshness;
use super::{Context, options, wire};
use crate::call::{Call, Plan, Reply};
use lictor_catalog::Authorizer as _;
use lictor_catalog::model::ServerState;
use lictor_core::server::standing::Standing;
use lictor_core::view::Server;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

/// The leader, the quorum and the state of each server.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Servers<'a> {
    /// The name of the leader; empty if there is none, or if the token may not read it.
    leader: &'a str,
    /// When the leader was lost; empty while there is one.
    leaderless_since: String,
    /// When the responding server last heard from the leader. Advances every second in a healthy cluster.
    last_contact: String,
    /// How many servers may fail before the cluster loses its quorum.
    failure_tolerance: usize,
    /// How many servers must come back to restore the quorum.
    missing: usize,
    servers: Vec<ServerRow<'a>>,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ServerStanding")]
#[serde(rename_all = "PascalCase")]
struct ServerRow<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    node: &'a str,
    voter: bool,
    /// The server's state: `leads`, `follows`, `trails` (its log lags behind) or `silent` (it does not respond).
    #[schemars(with = "String")]
    state: &'static str,
    /// The number of log entries by which the server lags, if its state is `trails`.
    behind: u64,
}

/// A server's state as the leader tracks it. Other servers derive it from gossip and the leader's last report.
pub(super) fn state(context: &Context<'_>, server: &Server) -> ServerState {
    let view = context.view;
    if let Some(state) = server.state(view.applied, view.store.autopilot()) {
        return state;
    }

    let known_leader = Freshness::of(view, context.now).known_leader;
    let member = context.local.members.iter().find(|member| member.id == server.id);
    if server.id != context.facts.node_id && !Standing::of_node(member).is_running() {
        return ServerState::Silent;
    }
    if server.leader && known_leader {
        return ServerState::Leads;
    }

    match view.store.server_state(&server.name) {
        Some((state, _)) if known_leader && !state.is_well() => state,
        _ => ServerState::Follows,
    }
}

/// How many voters may fail before there is no majority, and how many must come back before there is one.
pub(super) fn quorum_margin<'a>(servers: impl Iterator<Item = (&'a Server, bool)> + Clone) -> (usize, usize) {
    let voters = servers.filter(|(server, _)| server.voter);
    let majority = voters.clone().count() / 2 + 1;
    let healthy = voters.filter(|(_, healthy)| *healthy).count();
    (healthy.saturating_sub(majority), majority.saturating_sub(healthy))
}

/// Lists the servers. The leader responds, or this server if there is no leader or the request has `?stale`.
pub(crate) fn list<'a>(context: &Context<'a>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let view = context.view;
    let known_leader = Freshness::of(view, context.now).known_leader;
    if !view.leading && known_leader && !call.params.has("stale") {
        return Ok(Plan::Leader);
    }

    let all: Vec<(&'a Server, ServerState)> =
        view.servers.iter().map(|server| (server, state(context, server))).collect();
    let (failure_tolerance, missing) = quorum_margin(all.iter().map(|(server, state)| (*server, state.is_well())));
    let visible = all.iter().filter(|(server, _)| context.speaker.may.node_read(&server.name));
    let leader = visible.clone().find(|(_, state)| *state == ServerState::Leads);
    let age = view.age(context.now).min(context.now.since(view.heard));
    let last_contact =
        wire::rfc3339(context.unix_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));

    let shown = |(server, state): &(&'a Server, ServerState)| {
        let (state, behind) = wire::server_state(*state);
        ServerRow { id: server.id, node: &server.name, voter: server.voter, state, behind }
    };
    let answer = Servers {
        leader: leader.map_or("", |(server, _)| &server.name),
        leaderless_since: if known_leader { String::new() } else { last_contact.clone() },
        last_contact,
        failure_tolerance,
        // A lagging server is unhealthy, but still counts towards the quorum.
        missing: if known_leader { 0 } else { missing },
        servers: visible.map(shown).collect(),
    };
    Ok(Plan::Answer(wire::reply(context, call, &answer)))
}
