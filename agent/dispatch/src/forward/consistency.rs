//! Where a request can be served, and which state is recent enough for it.
//!
//! A stale read uses the view of any server that has caught up. A default read uses the leader's while its lease lasts.
//! Without a lease, and for a consistent read, a quorum first confirms the leader's view.

use crate::host::Host;
use lictor_api::call::{Consistency, Plan, Read, Subject};
use lictor_base::time::Instant;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a read that waits for an index checks that this server still follows the log.
const REACH_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time to confirm a state with a quorum; below the time that clients wait for a response.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(600);

/// Where a request can be served, as far as this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    Here,
    /// At the leader, which has this RPC address.
    There(SocketAddr),
    Nowhere(Unserved),
}

/// Where a plan can be executed: any server that has caught up serves stale reads; everything else about the
/// catalog needs the leader.
pub(crate) fn place(plan: &Plan, view: &View) -> Placement {
    match plan {
        Plan::Answer(_)
        | Plan::Act(_)
        | Plan::Readiness
        | Plan::Survey(_)
        | Plan::Stream(_)
        | Plan::Leaf(_)
        | Plan::Acts(_)
        | Plan::Composite(_) => Placement::Here,
        Plan::Read(Read { subject: Subject::Events { .. } | Subject::Service { .. }, .. }) => Placement::Here,
        Plan::Read(Read { consistency, .. }) => place_read(*consistency, view),
        Plan::Write(..) | Plan::Granted(..) | Plan::Certify(_) | Plan::Verify(_) | Plan::Leader => place_write(view),
    }
}

/// Where a read can be served.
pub fn place_read(consistency: Consistency, view: &View) -> Placement {
    match consistency {
        Consistency::Stale if view.caught_up => Placement::Here,
        Consistency::Stale => Placement::Nowhere(Unserved::NotCaughtUp),
        Consistency::Default | Consistency::Consistent => place_write(view),
    }
}

/// Where a write can be proposed.
pub(crate) fn place_write(view: &View) -> Placement {
    match &view.leader {
        _ if view.leading => Placement::Here,
        Some(leader) => Placement::There(leader.rpc),
        None => Placement::Nowhere(Unserved::NoLeader),
    }
}

/// Checks that a view which a quorum has confirmed may serve a read that is not stale. A server that was deposed
/// meanwhile may have entries that the new leader has not applied yet. If it showed them, a later read under the new
/// leader's lease could go back to an older state.
///
/// # Errors
/// [`Unserved::NoLeader`]: retry at the new leader.
pub(crate) const fn ensure_leader(view: &View) -> Result<(), Unserved> {
    if view.leading { Ok(()) } else { Err(Unserved::NoLeader) }
}

/// Whether this agent's own state is kept current. A server with a full disk queries the others, as a client agent
/// does.
pub(crate) fn follows_log<H: Host>(host: &H) -> bool {
    host.facts().config.server && host.view().leader_ahead(host.now()).is_none()
}

/// A view that satisfies `consistency`: the given one for a stale read or under the leader's lease, and otherwise one
/// that a quorum has confirmed.
pub async fn consistent_view<H: Host>(
    host: &H,
    view: Arc<View>,
    consistency: Consistency,
    deadline: Instant,
) -> Result<Arc<View>, Unserved> {
    let leased = view.lease_until.is_some_and(|until| host.now() < until);
    if consistency == Consistency::Stale || (consistency == Consistency::Default && leased) {
        return Ok(view);
    }
    let view = confirmed_view(host, deadline).await?;
    ensure_leader(&view).map(|()| view)
}

/// This server's view, once it has applied everything that was committed before this call (Raft's ReadIndex).
///
/// # Errors
/// [`Unserved`] if no majority responds in time.
pub async fn confirmed_view<H: Host>(host: &H, deadline: Instant) -> Result<Arc<View>, Unserved> {
    let index = host.read_index(deadline).await?;
    while !host.reach(index, deadline.min(host.now() + REACH_INTERVAL)).await {
        if host.now() >= deadline || host.view().is_outdated(host.now()) {
            return Err(Unserved::NoLeader);
        }
    }
    Ok(host.view())
}

/// This server's view and its age. A view older than `max_age` is confirmed with a quorum if possible, and is otherwise
/// returned as it is.
pub(crate) async fn recent_view<H: Host>(host: &H, max_age: Duration) -> Result<(Arc<View>, Duration), Unserved> {
    let view = host.view();
    if !view.caught_up {
        return Err(Unserved::NotCaughtUp);
    }
    let age = view.age(host.now());
    if age > max_age
        && view.leader.is_some()
        && let Ok(view) = confirmed_view(host, host.now() + QUORUM_TIMEOUT).await
    {
        return Ok((view, Duration::ZERO));
    }
    Ok((view, age))
}
