//! Whether a load balancer may send requests to this agent, and a rollout may go on.
//!
//! Without `?quorum`, an agent stays ready when the quorum is lost: it still answers DNS and stale reads.

use crate::host::Host;
use lictor_api::call::Reply;

pub(super) fn reply<H: Host>(host: &H, needs_quorum: bool) -> Reply {
    let facts = host.facts();
    let view = host.view();
    let problem = if !facts.config.server {
        let has_seen_leader = host.state().servers().lock().has_seen_leader();
        (!has_seen_leader).then_some("this agent has not reached a server with a leader since its start")
    } else if needs_quorum && view.is_outdated(host.now()) {
        Some("this server is not part of a quorum: it is cut off, has no leader, or cannot write")
    } else if view.caught_up {
        let votes = view.servers.iter().any(|server| server.id == facts.node_id && server.voter);
        (!votes).then_some("this server does not vote")
    } else {
        Some("this server has not caught up with a leader since its start")
    };
    problem.map_or_else(|| Reply::text(200, "ready"), |problem| Reply::text(503, problem))
}
