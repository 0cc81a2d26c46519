//! Responses about other datacenters. A handler cannot see the WAN pool, so it returns a plan with a [`WanTopic`], and
//! the response is then built from a [`WanStatus`].

use super::{Context, acl, options, wire};
use crate::call::{Call, Composite, Plan, Reply, WanTopic, WriteAnswer};
use lictor_base::time::Instant;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::replication::ReplicationCommand;
use lictor_catalog::{Authorizer as _, Command, Store};
use lictor_config::Resolved;
use lictor_core::view::WanView;
use lictor_core::wan;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The header that lists the unreachable datacenters that a response omits, separated by commas.
pub const MISSING: &str = "x-lictor-missing-datacenters";
/// The longest silence of the primary datacenter that a secondary does not count as replication lag.
const HEARTBEAT_MAX: Duration = Duration::from_secs(3);

/// What a server knows about other datacenters.
#[derive(Clone, Debug, Default)]
pub struct WanStatus {
    pub view: Arc<WanView>,
    /// The other datacenters, nearest first, each with the reason if it is unreachable.
    pub datacenters: Vec<(String, Option<String>)>,
    pub replication: ReplicationStatus,
    /// The replication status of each secondary datacenter; known only to the leader of the primary.
    pub secondaries: Vec<SecondaryStatus>,
    /// Whether `primary_datacenter` is set.
    pub names_primary: bool,
    /// The datacenters in which several servers claim to be the leader.
    pub ambiguous: Vec<String>,
}

/// The replication status of a secondary datacenter.
#[derive(Clone, Debug, Default, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecondaryStatus {
    pub datacenter: String,
    /// The primary's index up to which the secondary last reported having replicated; 0 if unknown.
    pub replicated_index: u64,
    /// Why the secondary may lack changes; empty if it is up to date.
    pub problem: String,
}

impl WanStatus {
    /// The names of all datacenters, beginning with `own`.
    pub fn names<'a>(&'a self, own: &'a str) -> Vec<&'a str> {
        std::iter::once(own).chain(self.datacenters.iter().map(|(name, _)| name.as_str())).collect()
    }
}

/// The progress of replication, on the leader of a secondary.
#[derive(Clone, Debug, Default)]
pub struct ReplicationStatus {
    /// When the replica was last known to be up to date, or else when this leader began; `None` if not replicating.
    pub confirmed: Option<Instant>,
    pub success_unix_ms: Option<u64>,
    /// The last error, with its Unix time in ms.
    pub error: Option<(u64, String)>,
    /// This datacenter's own rows that keep replication from starting.
    pub conflicts: Vec<String>,
    /// The accessors of deleted tokens that a rollback of the primary brought back, each with when its warning ends.
    pub returned: BTreeMap<Uuid, Instant>,
    /// Why Vault has not signed the intermediate CA.
    pub vault: Option<lictor_catalog::model::Condition>,
}

impl ReplicationStatus {
    /// For how long changes in the primary may have been missed; `None` while this server does not replicate.
    pub fn lag(&self, now: Instant) -> Option<Duration> {
        let silence = now.since(self.confirmed?);
        Some(if silence < HEARTBEAT_MAX { Duration::ZERO } else { silence })
    }
}

/// The primary datacenter: the stored source of replication once it has started, and otherwise the configured one.
pub fn primary<'a>(config: &'a Resolved, store: &'a Store) -> &'a str {
    store.replication().map_or(&config.primary_datacenter, |replication| &replication.source)
}

/// Whether a response says that the request had no effect because another datacenter was unreachable.
pub fn is_datacenter_unreachable(reply: &Reply) -> bool {
    reply.status == 500 && reply.header(MISSING).is_some()
}

pub fn with_missing<'a>(reply: Reply, datacenters: impl Iterator<Item = &'a str>) -> Reply {
    let names = datacenters.collect::<Vec<_>>().join(",");
    if names.is_empty() { reply } else { reply.with(MISSING, names) }
}

pub(super) fn topic(topic: WanTopic) -> Plan {
    Plan::Composite(Box::new(Composite::Wan(topic)))
}

/// Whether this agent is a server in a WAN pool, even as its only member.
pub(super) fn has_pool(context: &Context<'_>) -> bool {
    let facts = context.facts;
    facts.config.server
        && context.local.members.iter().any(|member| member.id == facts.node_id && wan::has_pool(member))
}

/// Whether this server, or a server of this client agent, knows another datacenter.
pub(super) fn is_federated(context: &Context<'_>) -> bool {
    let facts = context.facts;
    let mut members = context.local.members.iter().filter(|member| !facts.config.server || member.id == facts.node_id);
    members.any(wan::is_federated)
}

pub fn datacenters(context: &Context<'_>, call: &Call, status: &WanStatus) -> Reply {
    wire::reply(context, call, &status.names(&context.facts.config.datacenter))
}

/// Reports the status of replication. On a secondary the leader responds, since only it knows the progress.
pub(crate) fn replication(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let config = &context.facts.config;
    let is_secondary = primary(config, &context.view.store) != config.datacenter;
    let needs_leader =
        is_secondary || (is_federated(context) && is_operator_route(call) && context.view.leader.is_some());
    if !needs_leader {
        return Ok(Plan::Answer(replication_status(context, call, &WanStatus::default())));
    }
    Ok(if context.view.leading { topic(WanTopic::Replication) } else { Plan::Leader })
}

/// Whether the request is for the operator's route, instead of Consul's `/v1/acl/replication`, which needs no token.
fn is_operator_route(call: &Call) -> bool {
    call.path.starts_with("/v1/operator/")
}

/// Forces replication to start, although it deletes local rows that conflict with the primary's.
pub(crate) fn start_replication(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let source = context.facts.config.primary_datacenter.clone();
    if source == context.facts.config.datacenter {
        return Err(Reply::text(
            400,
            format!("{source} is a primary datacenter: set primary_datacenter on its servers"),
        ));
    }
    Ok(Plan::Write(Command::Replication(ReplicationCommand::Start { source, cas: None }), WriteAnswer::Empty))
}

/// Stops replication, which makes this datacenter independent. The rows that were copied stay.
pub(crate) fn stop_replication(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let configured = &context.facts.config.primary_datacenter;
    if context.view.store.replication().is_some_and(|replication| replication.source == *configured) {
        let remedy = "change primary_datacenter on all servers first";
        return Err(Reply::text(400, format!("replication from {configured} would start again: {remedy}")));
    }
    Ok(Plan::Write(Command::Replication(ReplicationCommand::Stop), WriteAnswer::Empty))
}

/// The status of replication from the primary datacenter.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclReplication")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Replication<'a> {
    enabled: bool,
    running: bool,
    source_datacenter: &'a str,
    replication_type: &'static str,
    /// The primary's last replicated index. The indexes for roles and tokens always equal it.
    replicated_index: u64,
    replicated_role_index: u64,
    replicated_token_index: u64,
    last_success: String,
    last_error: String,
    last_error_message: &'a str,
    /// The replication lag in seconds, omitted if 0; an addition to Consul's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_seconds: Option<u64>,
    /// This datacenter's own rows that replication would delete or change; an addition to Consul's API.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    conflicts: &'a [String],
    /// The number of deleted tokens that reappeared when the primary was rolled back; an addition to Consul's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    returned_tokens: Option<usize>,
    /// The setting `primary_datacenter`, if it is set; not in `/v1/acl/replication`.
    #[serde(skip_serializing_if = "Option::is_none")]
    configured_primary: Option<&'a str>,
    /// The status of each secondary, if this is the primary; not in `/v1/acl/replication`.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    secondaries: &'a [SecondaryStatus],
}

pub fn replication_status(context: &Context<'_>, call: &Call, status: &WanStatus) -> Reply {
    let ReplicationStatus { confirmed, success_unix_ms, error, conflicts, returned, .. } = &status.replication;
    let copy = context.view.store.replication();
    let index = copy.and_then(|copy| copy.version).map_or(0, |version| version.index.0);
    let time = |unix_ms: Option<u64>| unix_ms.map_or_else(|| acl::ZERO_TIME.to_owned(), wire::rfc3339);
    let lag_seconds = status.replication.lag(context.now).map(|lag| lag.as_secs());
    let enabled = confirmed.is_some();

    let is_operator_route = is_operator_route(call);
    // Conflicts name policies and tokens, so showing them requires `acl:read`.
    let may_read = is_operator_route && context.speaker.may.allows(Access::Read, Resource::Acl, "");

    let shown = Replication {
        enabled,
        running: enabled && copy.is_some(),
        source_datacenter: if enabled { primary(&context.facts.config, &context.view.store) } else { "" },
        replication_type: if enabled { "tokens" } else { "" },
        replicated_index: index,
        replicated_role_index: index,
        replicated_token_index: index,
        last_success: time(*success_unix_ms),
        last_error: time(error.as_ref().map(|(unix_ms, _)| *unix_ms)),
        last_error_message: error.as_ref().map_or("", |(_, message)| message),
        lag_seconds: lag_seconds.filter(|lag| is_operator_route || *lag > 0),
        returned_tokens: Some(returned.len()).filter(|count| *count > 0),
        configured_primary: (is_operator_route && status.names_primary)
            .then_some(&context.facts.config.primary_datacenter),
        secondaries: if is_operator_route { &status.secondaries } else { &[] },
        conflicts: if may_read { conflicts } else { &[] },
    };
    wire::reply(context, call, &shown)
}
