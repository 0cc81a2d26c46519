//! Balances TCP connections.

use super::connections::{Owner, Undelivered};
use super::idle::IdleTimer;
use super::relay::relay;
use super::stream::Stream;
use crate::balancer::{Fault, Outcome};
use crate::failover::Fallbacks;
use crate::upstream::{Delivery, Lease, Upstream};
use std::sync::Arc;

/// Without an instance, the connection is closed.
pub(crate) async fn serve(mut client: Stream, upstream: Arc<Upstream>, fallbacks: Fallbacks, owner: Owner) {
    // The client may write, close and exit before the instance has accepted.
    let connecting = Undelivered::new(&owner, true);
    // Boxed, so that an established connection does not keep the memory for connecting.
    if let Some((mut instance, mut lease)) = Box::pin(connect(upstream, fallbacks)).await {
        drop(connecting);
        client.set_reset_on_close(true);
        instance.set_reset_on_close(true);
        let outcome = relay(client, instance, IdleTimer::new(lease.options().idle_timeout), &owner).await;
        lease.report(|_| outcome);
    }
}

async fn connect(mut upstream: Arc<Upstream>, mut fallbacks: Fallbacks) -> Option<(Stream, Lease)> {
    let mut lease = upstream.pick().inspect_err(|error| upstream.failed(error)).ok()?;
    let mut tried = Vec::new();
    loop {
        match lease.endpoint.connect().await {
            Ok(stream) => {
                lease.report(Outcome::Started);
                return Some((stream, lease));
            }
            Err(error) => {
                lease.failed(Fault::Connect);
                tried.push(lease.id);
                let next = upstream.retry(&tried, Delivery::NotSent).or_else(|| {
                    tried.clear();
                    fallbacks.abandon(&mut upstream)
                });
                let Some(next) = next else {
                    upstream.failed(&error);
                    return None;
                };
                lease = next;
            }
        }
    }
}
