//! The leader collects when agents last contacted any server: agents without gossip, and those that gossip has lost in
//! a mass failure (*doubted* agents). It also sends its list of silent agents (*suspects*) to the other servers, one of
//! which will be its successor.

use crate::host::Host;
use crate::servers::Link;
use crate::state::State;
use futures_util::future::{join, join_all};
use lictor_api::call::AgentAction;
use lictor_api::rpc::leader::{CONTACTS_MAX, ContactsRequest, SuspectsRequest};
use lictor_api::rpc::request::Request;
use lictor_base::time::Instant;
use lictor_core::contacts::{SilenceReport, Suspects};
use lictor_core::effect::Answer;
use lictor_core::view::{OUTDATED_AFTER, Server};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between collections while the list of agents that gossip has lost in a mass failure changes.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// How often old contacts are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(1);
/// A warning is logged once for this many incomplete collections in a row.
const WARN_EVERY: u64 = 30;
/// Maximum number of nodes in one request, with room for their encoding.
const BATCH_MAX: usize = CONTACTS_MAX / (2 * size_of::<Uuid>());

pub async fn run<H: Host>(host: &H, state: &State) {
    join(report_doubted(host), report_silence(host, state)).await;
}

async fn report_doubted<H: Host>(host: &H) {
    if !host.facts().config.mass_failure_brake {
        return;
    }
    let mut doubted = Vec::new();
    loop {
        let leadership = host.leadership();
        let collected_at = host.now();
        // A follower reports too, which enables its `mass_failure_brake` before it leads.
        let mut interval = if host.view().leading { INTERVAL } else { SWEEP_INTERVAL };
        let contacts = Vec::from_iter(collect(host, &doubted).await.contacts);
        match host.act(AgentAction::ReportContacts { collected_at, contacts }, host.now() + TIMEOUT).await {
            Answer::Doubted(nodes) if nodes == doubted => {}
            Answer::Doubted(nodes) => {
                doubted = nodes;
                interval = SHORT_INTERVAL;
            }
            _ => interval = INTERVAL,
        }
        host.pause((collected_at + interval).since(host.now()), leadership).await;
    }
}

async fn report_silence<H: Host>(host: &H, state: &State) {
    let mut next_sweep = host.now();
    let mut failures = 0_u64;
    let mut is_follower_overloaded = false;

    loop {
        let leadership = host.leadership();
        let collected_at = host.now();
        if collected_at >= next_sweep {
            state.contacts.remove_expired(collected_at);
            next_sweep = collected_at + SWEEP_INTERVAL;
        }

        let count = host.view().store.estimate_nodes_without_gossip();
        state.servers().lock().assume_members(host.local().members.len() + count);
        let timing = state.servers().lock().timing();
        if host.view().leading && count > 0 {
            let mut nodes = Vec::from_iter(host.view().store.nodes_without_gossip().cloned());
            // Sort the nodes, since each later step looks them up by ID, which is faster in order.
            nodes.sort_by_cached_key(|node| node.id);
            let ids = Vec::from_iter(nodes.iter().filter_map(|node| node.id));

            let Collection { contacts, missing } = collect(host, &ids).await;
            failures = if missing.is_some() { failures + 1 } else { 0 };
            if let Some(server) = &missing
                && failures.is_multiple_of(WARN_EVERY)
            {
                tracing::warn!("no agent without gossip can fail, since {server} does not report its contacts");
            }

            let contacts = nodes.into_iter().zip(ids.iter().map(|id| contacts.get(id).copied())).collect();
            let limit = missing.is_none().then(|| timing.silence_limit());
            let (suspects, suspected_at) = state.contacts.suspects(collected_at);
            let report = SilenceReport::new(collected_at, contacts, limit, timing.reconnection_delay())
                .with_overload(is_follower_overloaded || state.contacts.is_overloaded(host.now()))
                .with_suspects(suspects, suspected_at);
            if let Answer::Suspects(suspects) = host.act(AgentAction::ReportSilence(report), host.now() + TIMEOUT).await
            {
                state.contacts.set_suspects(suspects.clone(), collected_at);
                is_follower_overloaded = share_suspects(host, &suspects).await;
            }
        } else {
            is_follower_overloaded = false;
        }

        let next_collection = collected_at + collected_at.until_tick(timing.collection_interval());
        host.pause(next_collection.since(host.now()), leadership).await;
    }
}

/// Sends the suspects to the other servers. Returns whether any of them is overloaded.
async fn share_suspects<H: Host>(host: &H, suspects: &Suspects) -> bool {
    // Send only one batch. The other suspects are sent once these have been marked as failed.
    let first = &suspects[..suspects.len().min(BATCH_MAX)];
    let servers = host.view().servers.to_vec();
    let others = servers.iter().filter(|server| server.id != host.facts().node_id);
    let responses = join_all(others.map(|server| request(host, server, SuspectsRequest(first.to_vec())))).await;
    responses.contains(&Some(true))
}

struct Collection {
    /// The latest contact of each node with any server, by node ID.
    contacts: BTreeMap<Uuid, Instant>,
    /// The address of a server that follows the log, and so may have agents, but has not responded.
    missing: Option<String>,
}

async fn collect<H: Host>(host: &H, nodes: &[Uuid]) -> Collection {
    let start = host.now();
    let servers = host.view().servers.to_vec();
    let mut ages = host.state().contacts.ages(nodes, start);
    // For a follower, its last response to the leader's log replication counts as a contact.
    let log_contact = |server: &Server| server.health?.last_contact;
    let listed = servers.iter().filter(|server| nodes.contains(&server.id));
    ages.extend(listed.filter_map(|server| Some((server.id, log_contact(server)?))));

    let others = servers.iter().filter(|server| server.id != host.facts().node_id);
    let batches = Vec::from_iter(others.flat_map(|server| nodes.chunks(BATCH_MAX).map(move |batch| (server, batch))));
    let requests = batches.iter().map(|(server, batch)| request(host, server, ContactsRequest(batch.to_vec())));
    let responses = join_all(requests).await;

    let mut missing = None;
    for ((server, _), response) in batches.iter().zip(responses) {
        match response {
            Some(response) => ages.extend(response),
            None if log_contact(server).is_some_and(|age| age < OUTDATED_AFTER) => {
                missing = Some(server.address.clone())
            }
            None => {}
        }
    }
    ages.sort_unstable();
    ages.dedup_by_key(|(node, _)| *node);
    Collection { contacts: ages.into_iter().map(|(node, age)| (node, start - age)).collect(), missing }
}

/// Sends a request to another server; `None` if it does not respond.
async fn request<H: Host, R: Request>(host: &H, server: &Server, request: R) -> Option<R::Response> {
    Link::background(host, server.address.parse().ok()?).send(&request, TIMEOUT).await.ok()
}
