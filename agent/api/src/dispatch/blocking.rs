//! Keeps a blocking query at a server that receives changes.
//!
//! A query that needs the leader follows the leadership. A stale one leaves a server whose view is outdated: for the
//! leader if that server knows one, else back to its sender. Wherever it goes, it waits for the rest of its time.

use crate::call::{Blocking, Consistency, Read, Reply, Subject};
use crate::forward::{CALL_TIMEOUT, Placement, RequestContext, pass_to_leader, place_write, still_leads, trusted};
use crate::host::{Attempt, Host, large_size, sleep, unless};
use crate::hub::{Found, Unheard};
use lictor_catalog::Index;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::Arc;
use std::time::Duration;

/// Waits at this server. `Err` is the result of a query that was refused, or has moved.
pub(super) async fn wait<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    read: &Read,
    blocking: Blocking,
) -> Result<Found, Attempt<Reply>> {
    let until = request.begun + blocking.wait + host.rng().span(blocking.wait / 16);
    let replicated = matches!(read.subject, Subject::Catalog(_));
    // This server's own client is told once that the leader is lost. If it repeats the query, it wants to wait here.
    let stays = request.hops == 0 && host.view().is_outdated(host.now());
    loop {
        let ahead = host.view().leader_ahead(host.now()).filter(|_| replicated);
        if let Some(leader) = ahead
            && let done @ Attempt::Done(_) = pass_to_leader(host, request, leader).await
        {
            return Err(done);
        }
        let found = host.wait(read, until).await.map_err(unanswered)?;
        if !replicated {
            return Ok(found);
        }
        let now = host.now();
        let released = found.view.is_outdated(now) && found.index <= blocking.min_index && now < until;
        if read.consistency == Consistency::Stale {
            let only_the_hub_lags = !host.view().is_outdated(now);
            if released && (stays || only_the_hub_lags || found.view.leader_ahead(now).is_some()) {
                continue;
            }
            return Ok(found);
        }
        match place_write(&found.view) {
            Placement::Here if released => {
                trusted(host, found.view, read.consistency, now + CALL_TIMEOUT).await.map_err(Attempt::Unserved)?;
            }
            Placement::Here => return Ok(found),
            Placement::There(leader) => return Err(pass_to_leader(host, request, leader).await),
            Placement::Nowhere(why) => return Err(Attempt::Unserved(why)),
        }
    }
}

fn unanswered(unheard: Unheard) -> Attempt<Reply> {
    match unheard {
        Unheard::Full(full) => Attempt::Done(Reply::text(429, full.to_string())),
        Unheard::Stopped => Attempt::Unserved(Unserved::Unreachable),
    }
}

/// Evaluates a read in `view` or a later state, as [`Host::find`] does. A large one goes through the hub, which runs it
/// on another thread, within the memory budget, and once for equal reads.
pub(super) async fn find<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    view: &Arc<View>,
    read: &Read,
) -> Result<(Found, bool), Attempt<Reply>> {
    if read.subject.estimate_size(&view.store) < large_size(host) {
        return Ok(host.find(view, read));
    }
    if request.batched {
        return Err(Attempt::Unserved(Unserved::Busy));
    }
    // Boxed, so that it does not make every waiting query larger.
    let found = Box::pin(find_large(host, read)).await?;
    Ok(found.map_or_else(|| host.find(view, read), |found| (found, false)))
}

/// `None` if the hub is full of blocking queries, which must not keep plain reads out.
async fn find_large<H: Host>(host: &H, read: &Read) -> Result<Option<Found>, Attempt<Reply>> {
    let read = Read { blocking: Some(Blocking { min_index: Index(0), wait: Duration::ZERO }), ..read.clone() };
    let until = host.now() + CALL_TIMEOUT;
    let found = unless(sleep(host, CALL_TIMEOUT), host.wait(&read, until)).await;
    let found = match found.ok_or(Attempt::Unserved(Unserved::Busy))? {
        Err(Unheard::Full(_)) => return Ok(None),
        found => found.map_err(unanswered)?,
    };
    if read.consistency != Consistency::Stale {
        still_leads(&found.view).map_err(Attempt::Unserved)?;
    }
    // The hub gets a view before readers do: the client's next read must not show an older one.
    host.reach(found.view.applied, until).await;
    Ok(Some(found))
}
