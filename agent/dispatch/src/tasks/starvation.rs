//! A leader that lacks CPU time hands over to a responsive follower, since every write waits for the leader.

use crate::host::{Host, sleep};
use crate::servers::Link;
use crate::state::State;
use futures_util::future::{join, join_all};
use lictor_api::call::AgentAction;
use lictor_api::rpc::leader::{Promptness, PromptnessRequest};
use lictor_base::sync::lock;
use lictor_catalog::model::ConditionKind;
use lictor_core::view::Server;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// The timeout of a request or a handover. It is long, because the starved leader itself is slow.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after an attempt to hand over, since writes may stop during each attempt.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// A leader that lacks CPU time this soon after another's handover does not hand over while that lasts: the cause is
/// the leader's own work, which would starve the next one too.
const HANDOVER_GAP: Duration = Duration::from_secs(300);

pub async fn run<H: Host>(host: &H, state: &State) {
    let notice_pauses = async {
        loop {
            state.pause.tick(host.now());
            sleep(host, host.now().until_tick(INTERVAL)).await;
        }
    };
    join(notice_pauses, hand_over_when_starved(host, state)).await;
}

async fn hand_over_when_starved<H: Host>(host: &H, state: &State) {
    loop {
        sleep(host, host.now().until_tick(INTERVAL)).await;
        if !host.view().leading {
            continue;
        }
        let conditions = state.conditions().active(host.now());
        let Some(starvation) = conditions.iter().find(|active| active.kind == ConditionKind::CpuStarved) else {
            continue;
        };
        let Some(successor) = successor(host, host.now().since(starvation.since)).await else { continue };
        tracing::warn!("handing over leadership to {}: this server lacks CPU time", successor.name);
        *lock(&state.last_handover) = Some(host.now());
        host.act(AgentAction::TransferLeadership(Some(successor.id)), host.now() + TIMEOUT).await;
        sleep(host, RETRY_DELAY).await;
    }
}

/// The responsive voter with the longest log, if it has caught up and a handover can help.
async fn successor<H: Host>(host: &H, starved_for: Duration) -> Option<Server> {
    let me = host.facts().node_id;
    let view = host.view();
    let index_min = view.last_index(me).0.saturating_sub(view.store.autopilot().max_trailing_logs);
    let others: Vec<_> = view.servers.iter().filter(|server| server.id != me).cloned().collect();
    drop(view);
    let requests: Vec<_> = others.into_iter().map(|server| request(host, server)).collect();
    let responses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
    let mut handovers = responses.iter().filter_map(|(_, response)| response.since_handover);
    if handovers.any(|age| age < starved_for + HANDOVER_GAP) {
        return None;
    }
    let prompt = responses.into_iter().filter(|(_, response)| response.is_prompt).map(|(server, _)| server);
    prompt.filter(|server| server.voter && server.last_index.0 >= index_min).max_by_key(|server| server.last_index)
}

async fn request<H: Host>(host: &H, server: Server) -> Option<(Server, Promptness)> {
    let promptness =
        Link::background(host, server.address.parse().ok()?).send(&PromptnessRequest, TIMEOUT).await.ok()?;
    Some((server, promptness))
}
