//! Notices when the catalog loses this agent's rows through a restore, a recovery or the removal of its node. Also
//! notices when the catalog asks this agent to deregister an instance, or has other tags for an instance than the agent.
//!
//! Anti-entropy alone would find out at its next full sync, a minute or more later. This task reads a few bytes
//! instead: from the heartbeats of the home server, or by polling while there are none.

use crate::cache::state::{Position, Relation};
use crate::cache::views;
use crate::forward;
use crate::host::{Host, unless};
use crate::servers::state::{Heartbeat, READ_TIMEOUT};
use crate::servers::{self, Link, Policy, Urgency, Verdict};
use crate::tasks::dependencies::Dependencies;
use futures_util::future::join_all;
use lictor_api::call::AgentAction;
use lictor_api::rpc::views::Registration;
use lictor_catalog::Index;
use lictor_catalog::model::ConditionKind;
use lictor_core::server::rpc_addresses;
use lictor_core::server::tags::ServerTags;
use lictor_core::view::OUTDATED_AFTER;
use lictor_gossip::MemberStatus;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long after the first poll the node should be in the catalog.
const FIRST_SYNC_TIME: Duration = Duration::from_secs(2);
/// Maximum number of failed servers that one poll tries.
const FAILED_MAX: usize = 7;

pub async fn run<H: Host>(host: &H, dependencies: &Dependencies) {
    let state = host.state();
    // Use only heartbeats that agree with gossip: only a poll finds the servers that it wrongly lists as failed.
    let is_alive = |server| servers::table(host).agrees_with_gossip(server);
    let mut position = Position::default();
    let mut node = None;
    let mut first_poll = None;
    let mut is_new = true;
    let mut known_change = None;

    loop {
        let leadership = host.leadership();
        let (requested, registration) = match state.servers().heartbeat().filter(|heartbeat| is_alive(heartbeat.server))
        {
            Some(Heartbeat { requested, registration, .. }) => (requested, Some(registration)),
            None => (host.now(), poll(host, &position).await),
        };

        state.is_examination_due.fetch_or(registration.is_none(), Relaxed);
        if let Some(Registration { stamp, node: created }) = registration {
            let relation = position.advance(&stamp, requested, host.now());
            let replaced = relation == Relation::Successor;
            if replaced {
                host.resolver().invalidate(requested - stamp.age);
                state.cache().lock().clear_responses();
            }

            let is_newest = relation != Relation::Superseded && stamp.index == Some(position.index());
            let previous = node;
            // A removal counts too: where gossip is not trusted, the leader does not create the node again.
            node = if is_newest { created } else { node };
            // Before the first poll that found the node, it may already have been removed once.
            let recreated = node != previous && (previous.is_some() || !host.local().services.is_empty());
            // A restore between the first sync and the first poll shows only in a node that does not appear.
            let is_overdue = is_newest && requested.since(*first_poll.get_or_insert(requested)) >= FIRST_SYNC_TIME;
            let is_missing = is_overdue && is_new && node.is_none();
            is_new &= !is_overdue;

            if replaced || recreated || is_missing {
                state.is_examination_due.store(true, Relaxed);
                dependencies.resend(host.now());
                host.act(AgentAction::Resync, host.now() + READ_TIMEOUT).await;
            }
        }

        let change = last_change(host);
        if change.is_some() && change != known_change && !has_twin(host) {
            known_change = change;
            host.act(AgentAction::Resync, host.now() + READ_TIMEOUT).await;
        }

        unless(host.pause(servers::timing(host).poll_interval(), leadership), state.servers().new_heartbeat.notified())
            .await;
    }
}

/// Whether another agent uses this node. If both synced, they would overwrite each other at every heartbeat.
fn has_twin<H: Host>(host: &H) -> bool {
    let active = host.state().conditions().active(host.now());
    active.iter().any(|active| active.condition.kind() == Some(ConditionKind::DuplicateAgent))
}

fn last_change<H: Host>(host: &H) -> Option<Index> {
    match host.facts().config.server {
        true => host.view().store.last_change_for_agent(&host.facts().node_name),
        false => host.state().servers().heartbeat()?.status.last_change,
    }
}

/// This node's registration, from a server that is in contact with a leader.
async fn poll<H: Host>(host: &H, position: &Position) -> Option<Registration> {
    if forward::follows_log(host) {
        servers::table(host).set_responding(Vec::new());
        return views::registration(host, Some(&host.facts().node_name)).ok();
    }

    let failed = failed_servers(host);
    let mut live = servers::addresses(host);
    live.retain(|server| !failed.contains(server));
    let policy = Policy { among: Some(&live), ..Policy::read(Urgency::Background) };
    let judge = |response| if is_current(&response) { Verdict::Accept(response) } else { Verdict::Next };
    if let Ok(registration) =
        servers::send(host, policy, |link| async move { link.registration(READ_TIMEOUT).await }, judge).await
    {
        servers::table(host).set_responding(Vec::new());
        return Some(registration);
    }

    // Try the servers that gossip lists as failed, since only gossip may be cut off. Check their cluster, since another
    // one may have these addresses by now.
    let probe = async |server: &SocketAddr| {
        let response = Link::background(host, *server).registration(READ_TIMEOUT).await.ok()?;
        position.is_same_cluster(&response.stamp).then_some((*server, response))
    };
    let responses: Vec<_> = join_all(failed.iter().take(FAILED_MAX).map(probe)).await.into_iter().flatten().collect();
    servers::table(host).set_responding(responses.iter().map(|(server, _)| *server).collect());
    responses.into_iter().map(|(_, registration)| registration).find(is_current)
}

fn is_current(registration: &Registration) -> bool {
    registration.stamp.age < OUTDATED_AFTER
}

/// The servers that gossip lists as failed, in random order.
fn failed_servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    let members = &host.local().members;
    let failed = members.iter().filter(|member| member.status == MemberStatus::Dead).filter_map(ServerTags::of);
    let mut servers: Vec<_> = failed.map(|tags| tags.rpc).collect();
    if !servers.is_empty() {
        let live = rpc_addresses(members, &host.facts().config.datacenter);
        servers.retain(|server| !live.contains(server));
        host.rng().shuffle(&mut servers);
    }
    servers
}
