//! Notices when the catalog loses an agent's rows without its doing: in a restore, a recovery, or with its node.
//!
//! Anti-entropy alone would find out at its next full sync, a minute or more later. This task polls a few bytes instead.

use super::dependencies::Dependencies;
use crate::cache::views;
use crate::call::Act;
use crate::host::ClusterMember;
use crate::rpc::views::{REGISTRATION, Registration};
use crate::state::cache::{Position, Relation};
use crate::{forward, rpc};
use bytes::Bytes;
use lictor_core::view::OUTDATED_AFTER;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// Lengthens the interval in large clusters: all agents together poll at most 500 times a second.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_millis(900);

pub async fn run<H: ClusterMember>(host: &H, dependencies: &Dependencies) {
    let (mut position, mut node) = (Position::default(), None);
    loop {
        let (leadership, requested) = (host.leadership(), host.now());
        if let Some(Registration { stamp, node: created }) = poll(host).await {
            let relation = position.advance(&stamp, requested, host.now());
            let replaced = relation == Relation::Successor;
            if replaced {
                host.speakers().invalidate(requested - stamp.age);
            }
            let is_newest = relation != Relation::Superseded && stamp.index == Some(position.index());
            let previous = node;
            node = created.filter(|_| is_newest).or(node);
            // Before the first poll that found the node, it may already have been removed once.
            let recreated = node != previous && (previous.is_some() || !host.local().services.is_empty());
            if replaced || recreated {
                dependencies.resend(host.now());
                host.act(Act::Resync, host.now() + TIMEOUT).await;
            }
        }
        let members = u32::try_from(host.local().members.len()).unwrap_or(u32::MAX);
        host.pause(INTERVAL.max(INTERVAL_PER_MEMBER * members), leadership).await;
    }
}

/// This node's registration, from a server that is in contact with a leader.
async fn poll<H: ClusterMember>(host: &H) -> Option<Registration> {
    if forward::follows_log(host) {
        return views::registration(host, Some(&host.facts().node_name)).ok();
    }
    for server in forward::servers(host) {
        if let Ok(Some(response)) = host.request(server, REGISTRATION, Bytes::new(), TIMEOUT).await
            && let Ok(registration) = rpc::decode::<Registration>(&response)
            && registration.stamp.age < OUTDATED_AFTER
        {
            return Some(registration);
        }
    }
    None
}
