//! The evidence for the brake on mass failures: the leader collects when the agents that it doubts have last talked to
//! any server.

use crate::host::Host;
use crate::servers::Link;
use crate::servers::request::EncodedRequest;
use crate::state::State;
use futures_util::future::join_all;
use lictor_api::call::AgentAction;
use lictor_api::rpc;
use lictor_api::rpc::leader::CONTACTS;
use lictor_base::time::Instant;
use lictor_core::effect::Answer;
use std::time::Duration;
use uuid::Uuid;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while the list of doubted agents changes.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// How often old contacts are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(1);

pub async fn run<H: Host>(host: &H, state: &State) {
    let is_enabled = state.options().mass_failure_brake();
    let mut doubted = Vec::new();
    let mut next_sweep = host.now();
    loop {
        let leadership = host.leadership();
        let collected_at = host.now();
        if collected_at >= next_sweep {
            state.contacts.remove_expired(collected_at);
            next_sweep = collected_at + SWEEP_INTERVAL;
        }
        let mut interval = if is_enabled && host.view().leading { INTERVAL } else { SWEEP_INTERVAL };
        // A follower reports too, which switches its brake on before it leads.
        if is_enabled {
            let contacts = last_contacts(host, state, &doubted).await;
            let action = AgentAction::ReportContacts { collected_at, contacts };
            match host.act(action, host.now() + TIMEOUT).await {
                Answer::Doubted(nodes) if nodes == doubted => {}
                Answer::Doubted(nodes) => {
                    doubted = nodes;
                    interval = SHORT_INTERVAL;
                }
                _ => interval = INTERVAL,
            }
        }
        host.pause((collected_at + interval).since(host.now()), leadership).await;
    }
}

/// The contacts of these nodes with all servers that respond. A node may occur several times.
async fn last_contacts<H: Host>(host: &H, state: &State, nodes: &[Uuid]) -> Vec<(Uuid, Instant)> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let start = host.now();
    let servers = host.view().servers.to_vec();
    let mut ages = state.contacts.ages(nodes, start);
    // A follower's contact is its response to the log.
    ages.extend(servers.iter().filter_map(|server| Some((server.id, server.health?.last_contact?))));
    let request = &EncodedRequest(CONTACTS, rpc::encode(&nodes));
    let others = servers.iter().filter(|server| server.id != host.facts().node_id);
    let addresses: Vec<_> = others.filter_map(|server| server.address.parse().ok()).collect();
    let send = |server| async move { Link::background(host, server).send(request, TIMEOUT).await };
    for response in join_all(addresses.into_iter().map(send)).await.into_iter().flatten() {
        ages.extend(rpc::decode::<Vec<(Uuid, Duration)>>(&response).into_iter().flatten());
    }
    ages.into_iter().map(|(node, age)| (node, start - age)).collect()
}
