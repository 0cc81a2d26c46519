//! `/v1/operator/autopilot/...`: the settings of autopilot, and the health of the servers.

use super::handler::decode_body;
use super::{Context, options, servers, wire};
use crate::call::{Call, Plan, Reply, Report, Survey, WriteAnswer};
use lictor_base::time::format_duration;
use lictor_bodies::operator::AutopilotSettings;
use lictor_catalog::{Autopilot, Command, Index};
use lictor_core::view::{Health, Server};
use lictor_gossip::{Member, MemberStatus};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AutopilotConfiguration")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Configuration<'a> {
    cleanup_dead_servers: bool,
    last_contact_threshold: String,
    max_trailing_logs: u64,
    min_quorum: u32,
    server_stabilization_time: String,
    redundancy_zone_tag: &'a str,
    disable_upgrade_migration: bool,
    upgrade_version_tag: &'a str,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Autopilot> for Configuration<'a> {
    fn from(settings: &'a Autopilot) -> Self {
        let Autopilot {
            cleanup_dead_servers,
            last_contact_threshold,
            max_trailing_logs,
            min_quorum,
            server_stabilization_time,
            redundancy_zone_tag,
            disable_upgrade_migration,
            upgrade_version_tag,
            create_index,
            modify_index,
        } = settings;
        Self {
            cleanup_dead_servers: *cleanup_dead_servers,
            last_contact_threshold: format_duration(*last_contact_threshold),
            max_trailing_logs: *max_trailing_logs,
            min_quorum: *min_quorum,
            server_stabilization_time: format_duration(*server_stabilization_time),
            redundancy_zone_tag,
            disable_upgrade_migration: *disable_upgrade_migration,
            upgrade_version_tag,
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

pub(crate) fn configuration(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    if !context.view.leading && !call.params.has("stale") {
        return Ok(Plan::Leader);
    }
    let settings = Configuration::from(context.view.store.autopilot());
    Ok(Plan::Answer(wire::reply(context, call, &settings)))
}

/// Replaces all settings; absent ones get their defaults.
pub(crate) fn set_configuration(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let cas = call.params.get("cas").map(|text| {
        let bad = || Reply::text(400, format!("Error parsing cas value: {text:?} is no index"));
        options::go_u64(text).map(Index).ok_or_else(bad)
    });
    let cas = cas.transpose()?;
    let settings: AutopilotSettings =
        decode_body(call).map_err(|cause| Reply::text(400, format!("Error parsing autopilot config: {cause}")))?;
    Ok(Plan::Write(Command::Autopilot { settings: Box::new(settings.into()), cas }, WriteAnswer::Boolean))
}

pub(crate) fn health(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    plan_report(context, call, Report::Health)
}

pub(crate) fn state(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    plan_report(context, call, Report::State)
}

/// Only the leader tracks the servers' health. With `stale`, a server without a leader reports what it knows instead
/// of waiting for one.
fn plan_report(context: &Context<'_>, call: &Call, report: Report) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let here = context.view.leading || context.view.leader.is_none() && call.params.has("stale");
    Ok(if here { Plan::Survey(Survey::Servers(report)) } else { Plan::Leader })
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HealthReport<'a> {
    healthy: bool,
    failure_tolerance: usize,
    servers: Vec<ServerHealth<'a>>,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerHealth<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    address: &'a str,
    serf_status: &'a str,
    version: &'a str,
    leader: bool,
    last_contact: &'a str,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    voter: bool,
    stable_since: &'a str,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StateReport<'a> {
    healthy: bool,
    failure_tolerance: usize,
    optimistic_failure_tolerance: usize,
    servers: BTreeMap<Uuid, ServerState<'a>>,
    leader: Option<Uuid>,
    voters: Vec<Uuid>,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerState<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    address: &'a str,
    node_status: &'a str,
    version: &'a str,
    last_contact: &'a str,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    stable_since: &'a str,
    read_replica: bool,
    status: &'static str,
    meta: &'a BTreeMap<String, String>,
    node_type: &'static str,
}

/// A server, with what gossip and the leader know about it.
struct ServerInfo<'a> {
    server: &'a Server,
    member: Option<&'a Member>,
    healthy: bool,
    last_contact: String,
    stable_since: String,
}

impl<'a> ServerInfo<'a> {
    fn of(context: &Context<'a>, server: &'a Server, unix_ms: u64) -> Self {
        let member = context.local.members.iter().find(|member| member.id == server.id);
        // Only the leader has contact with all servers; any other server estimates.
        let estimated_health =
            || Health { healthy: servers::state(context, server).is_well(), last_contact: None, since: context.now };
        let Health { healthy, last_contact, since } = server.health.unwrap_or_else(estimated_health);

        let stable_ms = u64::try_from(context.now.since(since).as_millis()).unwrap_or(u64::MAX);
        // Without any contact, report the time since the server's health last changed.
        let last_contact = last_contact.unwrap_or_else(|| context.now.since(since));
        Self {
            server,
            member,
            healthy,
            last_contact: format_duration(Duration::from_millis(
                u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX),
            )),
            stable_since: wire::rfc3339(unix_ms.saturating_sub(stable_ms)),
        }
    }

    fn serf_status(&self) -> &'static str {
        match self.member.map(|member| member.status) {
            Some(MemberStatus::Alive | MemberStatus::Suspect) => "alive",
            Some(MemberStatus::Dead) => "failed",
            Some(MemberStatus::Left) => "left",
            None => "none",
        }
    }

    fn version(&self) -> &'a str {
        self.member.map_or("", lictor_core::server::tags::version)
    }

    fn health(&self, term: u64) -> ServerHealth<'_> {
        ServerHealth {
            id: self.server.id,
            name: &self.server.name,
            address: &self.server.address,
            serf_status: self.serf_status(),
            version: self.version(),
            leader: self.server.leader,
            last_contact: &self.last_contact,
            last_term: term,
            last_index: self.server.last_index.0,
            healthy: self.healthy,
            voter: self.server.voter,
            stable_since: &self.stable_since,
        }
    }

    fn state<'k>(&'k self, term: u64, none: &'k BTreeMap<String, String>) -> ServerState<'k> {
        let status = match (self.server.leader, self.server.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        ServerState {
            id: self.server.id,
            name: &self.server.name,
            address: &self.server.address,
            node_status: self.serf_status(),
            version: self.version(),
            last_contact: &self.last_contact,
            last_term: term,
            last_index: self.server.last_index.0,
            healthy: self.healthy,
            stable_since: &self.stable_since,
            read_replica: false,
            status,
            meta: self.member.map_or(none, |member| &member.tags),
            // There are no read replicas: every non-voter is about to be promoted.
            node_type: "voter",
        }
    }
}

/// The combined health of the servers, as their leader sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthSummary {
    pub healthy: bool,
    /// Number of voters that may fail before the cluster loses its quorum.
    pub failure_tolerance: usize,
}

impl HealthSummary {
    pub fn of(servers: &[Server]) -> Self {
        Self::count(servers.iter().map(|server| (server, server.health.is_some_and(|health| health.healthy))))
    }

    /// Counts servers, each paired with whether it is healthy.
    fn count<'a>(servers: impl Iterator<Item = (&'a Server, bool)> + Clone) -> Self {
        let (failure_tolerance, _) = servers::quorum_margin(servers.clone());
        Self { healthy: servers.into_iter().all(|(_, healthy)| healthy), failure_tolerance }
    }
}

/// A report on the servers, by their leader. The terms of other servers' logs are not known: as far as the leader knows
/// a follower's log, it is of the current term.
pub fn report(context: &Context<'_>, call: &Call, report: Report) -> Reply {
    let servers: Vec<ServerInfo<'_>> =
        context.view.servers.iter().map(|server| ServerInfo::of(context, server, context.unix_ms)).collect();
    let voters = servers.iter().filter(|info| info.server.voter);
    let each = servers.iter().map(|info| (info.server, info.healthy));
    let HealthSummary { healthy, failure_tolerance } = HealthSummary::count(each);
    let term = context.view.epoch;

    match report {
        Report::Health => {
            let servers = servers.iter().map(|info| info.health(term)).collect();
            let reply = wire::reply(context, call, &HealthReport { healthy, failure_tolerance, servers });
            Reply { status: if healthy { 200 } else { 429 }, ..reply }
        }
        Report::State => {
            let none = BTreeMap::new();
            let state = StateReport {
                healthy,
                failure_tolerance,
                optimistic_failure_tolerance: failure_tolerance,
                servers: servers.iter().map(|info| (info.server.id, info.state(term, &none))).collect(),
                leader: servers.iter().find(|info| info.server.leader).map(|info| info.server.id),
                voters: voters.map(|info| info.server.id).collect(),
            };
            wire::reply(context, call, &state)
        }
    }
}
