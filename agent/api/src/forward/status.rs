//! What a server and gossip can say about the servers without a leader.

use crate::host::Host;
use crate::http::answer::Freshness;
use crate::rpc::status::{Digest, ServerStatus};
use lictor_catalog::command::CONDITIONS_LEVEL;
use lictor_core::view::LocalView;
use lictor_gossip::MemberStatus;

/// This server's status, for the agent on `node`.
pub(crate) fn of<H: Host>(host: &H, node: Option<&str>) -> ServerStatus {
    let (view, now) = (host.view(), host.now());
    let is_current = view.caught_up && !view.is_outdated(now) && view.store.feature_level() >= CONDITIONS_LEVEL;
    let node = node.filter(|node| is_current && view.store.node(node).is_some());
    ServerStatus {
        unix_ms: host.unix_ms(),
        has_leader: Freshness::of(&view, now).known_leader,
        conditions: node.map(|node| Digest::of(view.store.conditions_of(node))),
    }
}

/// The names of the servers that gossip lists as failed.
pub(crate) fn failed_servers(local: &LocalView) -> impl Iterator<Item = &str> {
    let failed = local.members.iter().filter(|member| member.status == MemberStatus::Dead && member.is_server());
    failed.map(|member| member.name.as_str())
}
