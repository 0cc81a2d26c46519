//! Executes a read from this agent's own state.

use super::blocking;
use crate::acl::Speaker;
use crate::authorize;
use crate::call::{Consistency, Read, Reply, Subject};
use crate::forward::{CALL_TIMEOUT, RequestContext, trusted};
use crate::host::{Attempt, Host};
use crate::http::answer::{self, Freshness};
use crate::wan::{self, rows};
use lictor_catalog::Query;
use lictor_core::view::View;
use std::sync::Arc;
use std::time::Duration;

/// Answers a read here, once the view is fresh enough, waiting if the read blocks.
pub(super) async fn read<H: Host>(
    host: &H,
    view: Arc<View>,
    mut read: Read,
    (caller, request): (&Speaker, &RequestContext<'_>),
) -> Attempt<Reply> {
    // A blocking query may have used up its deadline at another server.
    let deadline = if read.blocking.is_some() { host.now() + CALL_TIMEOUT } else { request.deadline };
    let view = match trusted(host, view, read.consistency, deadline).await {
        Ok(view) => view,
        Err(why) => return Attempt::Unserved(why),
    };
    if let Err(refusal) = authorize::read(host, &view, &mut read, caller, request.route.permission).await {
        return Attempt::Done(refusal);
    }
    let (found, cached) = match read.blocking {
        Some(blocking) => {
            let found = match blocking::wait(host, request, &read, blocking).await {
                Ok(found) => found,
                Err(ended) => return ended,
            };
            // The hub gets a view before readers do: the client's next read must not show an older one.
            host.reach(found.view.applied, host.now() + CALL_TIMEOUT).await;
            match authorize::after_wait(host, &found.view, &mut read, request).await {
                Ok(true) => (found, false),
                Ok(false) => match blocking::find(host, request, &found.view, &read).await {
                    Ok(found) => found,
                    Err(ended) => return ended,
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
                Err(ended) => return ended,
            }
        }
    };
    let mut freshness = Freshness::of(&found.view, host.now());
    // A quorum has just confirmed the leader, even if that took longer than a lease lasts.
    freshness.known_leader |= read.blocking.is_none() && read.consistency != Consistency::Stale;
    let filtered = found.filtered && caller.hears_of_filters();
    let failover = match &read.subject {
        Subject::Catalog(Query::Execute(_)) if wan::federated(host).is_some() => {
            Box::pin(rows::failover_response(host, &found.view, &read, &request.secret)).await
        }
        _ => None,
    };
    let reply =
        answer::read_reply(&read, found.index, failover.as_ref().unwrap_or(&found.encoded), freshness, filtered);
    let asks = request.call.params.has("cached");
    // What was cached is dropped when the state changes.
    let age = cached.then_some(Duration::ZERO);
    Attempt::Done(if asks { answer::cached(reply, &read.subject, age) } else { reply })
}
