//! This agent's gossip with the servers, and its keys.

use crate::host::{Host, perform};
use lictor_api::call::AgentAction;
use lictor_core::effect::Answer;
use lictor_core::view::LocalView;
use lictor_gossip::{Key, Member};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum time for the state machine to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of servers that are listed.
const SERVERS_MAX: usize = 16;

/// The live servers.
pub(crate) fn server_members(local: &LocalView) -> impl Iterator<Item = &Member> {
    local.members.iter().filter(|member| member.is_live() && member.is_server()).take(SERVERS_MAX)
}

/// The gossip addresses of the live servers, at most `SERVERS_MAX`.
pub(crate) fn live_servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    server_members(&host.local()).map(|member| member.address).collect()
}

/// Whether gossip shows a client agent no live server, or a server no majority of the voters.
pub(crate) fn is_isolated<H: Host>(host: &H) -> bool {
    let local = host.local();
    let live = || local.members.iter().filter(|member| member.is_live() && member.is_server());
    if !host.facts().config.server {
        return live().next().is_none();
    }
    let view = host.view();
    let voters = || view.servers.iter().filter(|server| server.voter);
    2 * voters().filter(|voter| live().any(|member| member.id == voter.id)).count() <= voters().count()
}

/// This agent's gossip keys, the primary key first. `None` if the state machine has not responded.
pub(crate) async fn keys<H: Host>(host: &H) -> Option<Vec<Key>> {
    match host.act(AgentAction::ListOwnKeys, host.now() + TIMEOUT).await {
        Answer::OwnKeys(keys) => Some(keys),
        _ => None,
    }
}

/// Adopts a server's gossip keys if their primary key differs from this agent's. Returns whether they were adopted.
pub(crate) async fn adopt_keys<H: Host>(host: &H, new: Vec<Key>) -> bool {
    let differs = !new.is_empty() && keys(host).await.is_none_or(|own| own.first() != new.first());
    differs && perform(host, AgentAction::AdoptKeys(new), TIMEOUT).await
}
