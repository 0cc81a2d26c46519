//! Executes a read from this agent's own state.

use super::blocking;
use crate::authorize;
use crate::forward::{CALL_TIMEOUT, RequestContext, consistent_view};
use crate::host::{Attempt, Host};
use crate::wan::{self, rows};
use lictor_api::acl::Caller;
use lictor_api::call::{Consistency, Read, Reply, Subject};
use lictor_api::http::answer::{self, Freshness};
use lictor_api::http::staleness::AgeLimits;
use lictor_api::http::wan::with_missing;
use lictor_api::hub::Found;
use lictor_catalog::{Index, Query};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::Arc;
use std::time::Duration;

/// Serves a read once the view is as consistent as it requires. A blocking read waits for a change first.
pub(super) async fn read<H: Host>(
    host: &H,
    view: Arc<View>,
    mut read: Read,
    caller: &Caller,
    request: &RequestContext<'_>,
) -> Attempt<Reply> {
    // A blocking query may have used up its deadline at another server.
    let deadline = if read.blocking.is_some() { host.now() + CALL_TIMEOUT } else { request.deadline };
    let view = match consistent_view(host, view, read.consistency, deadline).await {
        Ok(view) => view,
        Err(reason) => return Attempt::Unserved(reason),
    };

    if let Err(refusal) = authorize::read(host, &view, &mut read, caller, request.route.permission).await {
        return Attempt::Done(refusal);
    }

    if let Some(blocking) = &mut read.blocking
        && read.subject.index_rises()
        && blocking.min_index > view.store.highest_index()
    {
        // Boxed, so that this rare case does not make every waiting query larger.
        match Box::pin(blocking::catch_up(host, request, *blocking)).await {
            Ok(true) => {}
            // The index is from another cluster, so respond at once.
            Ok(false) => blocking.min_index = Index(0),
            Err(attempt) => return attempt,
        }
    }

    let (found, cached) = match read.blocking {
        Some(blocking) => {
            // A waiting query must not keep an old catalog in memory.
            drop(view);
            let found = match blocking::wait(host, request, &read, blocking).await {
                Ok(found) => found,
                Err(attempt) => return attempt,
            };
            // The hub receives a view before it is published. Wait for that, or the client's next read could see an
            // older state.
            host.reach(found.view.applied, host.now() + CALL_TIMEOUT).await;
            match authorize::after_wait(host, &found.view, &mut read, request).await {
                Ok(true) => (found, false),
                // The caller's permissions changed during the wait, so evaluate again with the new ones.
                Ok(false) => match blocking::find(host, request, &found.view, &read).await {
                    Ok(found) => found,
                    Err(attempt) => return attempt,
                },
                Err(refusal) => return Attempt::Done(refusal),
            }
        }
        None => {
            if let Subject::Catalog(Query::Execute(execution)) = &mut read.subject {
                // Shuffled anew for each request, to spread the clients over the instances.
                execution.seed = host.rng().number();
            }
            match blocking::find(host, request, &view, &read).await {
                Ok(found) => found,
                Err(attempt) => return attempt,
            }
        }
    };

    respond(host, &read, &found, cached, caller, request).await
}

/// Builds the response to an evaluated read. `is_shared`: the result was reused from an equal read of the same state.
async fn respond<H: Host>(
    host: &H,
    read: &Read,
    found: &Found,
    is_shared: bool,
    caller: &Caller,
    request: &RequestContext<'_>,
) -> Attempt<Reply> {
    let mut freshness = Freshness::of(&found.view, host.now());
    let is_too_old = |limits: AgeLimits| {
        if limits.is_stale {
            limits.max_stale.is_some_and(|max| freshness.last_contact > max)
        } else {
            limits.is_cached && freshness.last_contact > limits.in_outage()
        }
    };
    // The state may have aged during the wait.
    if read.blocking.is_some()
        && read.subject.index_rises()
        && read.consistency == Consistency::Stale
        && AgeLimits::of(request.call).is_ok_and(is_too_old)
    {
        return Attempt::Unserved(Unserved::NoLeader);
    }

    // A quorum has just confirmed the leader, even if that took longer than a lease lasts.
    freshness.known_leader |= read.blocking.is_none() && read.consistency != Consistency::Stale;
    let filtered = found.filtered && caller.hears_of_filters();

    let failover = match &read.subject {
        Subject::Catalog(Query::Execute(_)) if wan::federated(host).is_some() || wan::is_unjoined(host) => {
            Box::pin(rows::failover_response(host, &found.view, read, &request.secret)).await
        }
        _ => None,
    };
    let reply = |encoded| answer::read_reply(read, found.index, encoded, freshness, filtered);
    let reply = match &failover {
        Some((encoded, missing)) => with_missing(reply(encoded), missing.iter().map(String::as_str)),
        None => reply(&found.encoded),
    };

    let wants_cached = request.call.params.has("cached");
    // Shared results are dropped when the state changes, so their age is always zero.
    let age = is_shared.then_some(Duration::ZERO);
    Attempt::Done(if wants_cached { answer::cached(reply, &read.subject, age) } else { reply })
}
