//! Balances TCP connections.

use super::relay::relay;
use super::stream::Stream;
use crate::failover::Fallbacks;
use crate::upstream::{Delivery, Lease, Upstream};
use std::sync::Arc;

/// Without an instance, the connection is closed.
pub(crate) async fn serve(client: Stream, upstream: Arc<Upstream>, fallbacks: Fallbacks) {
    // Boxed, so that an established connection does not keep the memory for connecting.
    if let Some((instance, _lease)) = Box::pin(connect(upstream, fallbacks)).await {
        relay(client, instance).await;
    }
}

async fn connect(mut upstream: Arc<Upstream>, mut fallbacks: Fallbacks) -> Option<(Stream, Lease)> {
    let mut lease = upstream.pick().inspect_err(|error| upstream.failed(error)).ok()?;
    let mut tried = Vec::new();
    loop {
        match lease.endpoint.connect().await {
            Ok(stream) => {
                lease.succeeded();
                return Some((stream, lease));
            }
            Err(error) => {
                lease.failed();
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
