//! The status of the servers, as far as it is known without a leader.

use crate::host::Host;
use lictor_api::http::answer::Freshness;
use lictor_api::rpc::status::{Digest, ServerStatus};
use lictor_gossip::MemberStatus;

/// This server's status, for the agent on `node`.
pub(crate) fn of<H: Host>(host: &H, node: Option<&str>) -> ServerStatus {
    let view = host.view();
    let now = host.now();
    let is_current = view.caught_up && !view.is_outdated(now);
    let node = node.filter(|node| is_current && view.store.node(node).is_some());
    ServerStatus {
        unix_ms: host.unix_ms(),
        has_leader: Freshness::of(&view, now).known_leader,
        conditions: node.map(|node| Digest::of(view.store.conditions_of(node))),
    }
}

/// The names of the servers that gossip lists as failed, and of the voters that it does not know.
pub(crate) fn failed_servers<H: Host>(host: &H) -> Vec<String> {
    let local = host.local();
    let view = host.view();
    let failed = local.members.iter().filter(|member| member.status == MemberStatus::Dead && member.is_server());
    let voters = view.servers.iter().filter(|server| server.voter);
    let unknown = voters.filter(|voter| local.members.iter().all(|member| member.id != voter.id));
    let name = |id| view.store.node_by_id(id).map_or_else(|| id.to_string(), |node| node.name.to_string());
    failed.map(|member| member.name.to_string()).chain(unknown.map(|voter| name(voter.id))).collect()
}
