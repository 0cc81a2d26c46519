//! Runs a blocking query at a server whose state is current, and moves it when that is no longer so.
//!
//! A query that needs the leader is forwarded to each new leader. A stale query leaves a server whose view is outdated:
//! it goes to the leader if one is known, and otherwise back to its sender. There it waits for its remaining time.

use crate::admission;
use crate::forward::{
    BLOCKED_MIN, CALL_TIMEOUT, Placement, RequestContext, confirmed_view, consistent_view, ensure_leader,
    forward_to_leader, place_write,
};
use crate::host::{Attempt, Host, sleep, with_timeout};
use lictor_api::call::{Blocking, Consistency, Read, Reply, Subject};
use lictor_api::hub::{BULK, Found, Unheard, estimate_indexed_size};
use lictor_catalog::{Index, Store};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::Arc;
use std::time::Duration;

/// How long a query waits for this server to reach its index before the leader is consulted. This also limits the
/// request rate of a client that keeps sending an index which this cluster never returned.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// Waits until this server has the state that the client has seen. `Ok(false)`: the leader lacks it too, so the index
/// is from another cluster. `Err` is the result of a query that has moved, or must move.
pub(super) async fn catch_up<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    blocking: Blocking,
) -> Result<bool, Attempt<Reply>> {
    let deadline = host.now() + CATCH_UP_TIMEOUT.min(blocking.wait);
    // After a restore, the indexes that clients see may be ahead of the log's.
    let log_index =
        |store: &Store| Index(blocking.min_index.0.saturating_sub(store.highest_index().0 - store.index().0));
    let index = log_index(&host.view().store);
    if host.reach(index, deadline).await {
        return Ok(true);
    }
    match (confirmed_view(host, host.now() + BLOCKED_MIN).await, place_write(&host.view())) {
        (Ok(view), _) => Ok(view.applied >= log_index(&view.store)),
        (Err(_), Placement::There(leader)) => Err(forward_to_leader(host, request, leader).await),
        (Err(_), _) => Err(Attempt::Unserved(Unserved::NotCaughtUp)),
    }
}

/// Waits at this server. `Err` is the result of a query that was refused, or has moved.
pub(super) async fn wait<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    read: &Read,
    blocking: Blocking,
) -> Result<Found, Attempt<Reply>> {
    // With jitter, as in Consul, so that clients do not all return at once.
    let until = request.begun + blocking.wait + host.rng().span(blocking.wait / 16);
    let is_replicated = matches!(read.subject, Subject::Catalog(_));
    // A direct client gets one early response when the leader is lost. If the view is already outdated when its query
    // arrives, the client has retried, and waits here.
    let waits_here = request.hops == 0 && host.view().is_outdated(host.now());

    loop {
        let ahead = if is_replicated { host.view().leader_ahead(host.now()) } else { None };
        if let Some(leader) = ahead
            && let done @ Attempt::Done(_) = forward_to_leader(host, request, leader).await
        {
            return Err(done);
        }

        let found = host.wait(read, until).await.map_err(wait_failure)?;
        if !is_replicated {
            return Ok(found);
        }

        let now = host.now();
        let index_has_fallen =
            found.index < blocking.min_index && blocking.min_index < found.view.store.restore_index();
        if index_has_fallen && now < request.begun + CATCH_UP_TIMEOUT {
            // A restore has lowered the index, and a client that keeps its old one would retry in a tight loop.
            // Evaluate again after the delay, because the lease in this result will have expired by then.
            sleep(host, (request.begun + CATCH_UP_TIMEOUT).since(now)).await;
            continue;
        }

        // The hub ends waits early, without a change, when this server's view is outdated.
        let is_released = found.view.is_outdated(now) && found.index <= blocking.min_index && now < until;
        if read.consistency == Consistency::Stale {
            if is_released
                && (waits_here || found.view.leader_ahead(now).is_some() || regains_leader(host, request).await)
            {
                continue;
            }
            return Ok(found);
        }

        match place_write(&found.view) {
            Placement::Here if is_released => {
                consistent_view(host, found.view, read.consistency, now + CALL_TIMEOUT)
                    .await
                    .map_err(Attempt::Unserved)?;
            }
            Placement::Here => return Ok(found),
            Placement::There(leader) => return Err(forward_to_leader(host, request, leader).await),
            Placement::Nowhere(reason) => return Err(Attempt::Unserved(reason)),
        }
    }
}

/// Whether this server is current or knows a leader. A process that was suspended needs a moment to find one, so this
/// waits for a direct client, which has no other server to try.
async fn regains_leader<H: Host>(host: &H, request: &RequestContext<'_>) -> bool {
    let has_leader = || !host.view().is_outdated(host.now()) || host.view().leader_ahead(host.now()).is_some();
    if request.hops == 0 && !has_leader() {
        sleep(host, CATCH_UP_TIMEOUT).await;
    }
    has_leader()
}

fn wait_failure(error: Unheard) -> Attempt<Reply> {
    match error {
        Unheard::Full(full) => Attempt::Done(Reply::text(429, full.to_string())),
        Unheard::Stopped => Attempt::Unserved(Unserved::Unreachable),
    }
}

/// Evaluates a read in `view` or a later state, as `host.find` does. A large one goes through the hub, which runs it
/// on another thread, within the memory budget, and once for equal reads.
pub(super) async fn find<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    view: &Arc<View>,
    read: &Read,
) -> Result<(Found, bool), Attempt<Reply>> {
    let whole = read.subject.estimate_size(&view.store);
    let size = estimate_indexed_size(&view.store, &read.subject, &read.encoding, &read.may)
        .map_or(whole, |size| size.min(whole));
    if size < host.state().thresholds.large {
        return Ok(host.find(view, read));
    }
    if request.batched {
        return Err(Attempt::Unserved(Unserved::Busy));
    }
    // Reads of `BULK` size wait for memory instead, and must not take the slots of the other large reads.
    let _permit =
        if size < BULK { admission::large_read(host, request).await.map_err(Attempt::Unserved)? } else { None };
    // Boxed, so that it does not make every waiting query larger.
    let found = Box::pin(find_large(host, read)).await?;
    Ok(found.map_or_else(|| host.find(view, read), |found| (found, false)))
}

/// Evaluates a large read in the hub. `None` if the hub is full of blocking queries: the caller then evaluates it.
async fn find_large<H: Host>(host: &H, read: &Read) -> Result<Option<Found>, Attempt<Reply>> {
    let read = Read { blocking: Some(Blocking { min_index: Index(0), wait: Duration::ZERO }), ..read.clone() };
    let until = host.now() + CALL_TIMEOUT;
    let found = with_timeout(host, CALL_TIMEOUT, host.wait(&read, until)).await;
    let found = match found.ok_or(Attempt::Unserved(Unserved::Busy))? {
        Err(Unheard::Full(_)) => return Ok(None),
        found => found.map_err(wait_failure)?,
    };
    if read.consistency != Consistency::Stale {
        ensure_leader(&found.view).map_err(Attempt::Unserved)?;
    }
    // The hub receives a view before it is published. Wait for that, or the client's next read could see an older
    // state.
    host.reach(found.view.applied, until).await;
    Ok(Some(found))
}
