//! Balances TCP connections.

use super::relay::relay;
use super::stream::Stream;
use crate::upstream::{Delivery, Lease, Upstream};
use std::sync::Arc;

/// Without an instance, the connection is closed.
pub(crate) async fn serve(client: Stream, upstream: Arc<Upstream>) {
    // Boxed, so that an established connection does not keep the memory for connecting.
    if let Some((instance, _lease)) = Box::pin(connect(&upstream)).await {
        relay(client, instance).await;
    }
}

async fn connect(upstream: &Arc<Upstream>) -> Option<(Stream, Lease)> {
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
                let Some(next) = upstream.retry(&tried, Delivery::NotSent) else {
                    upstream.failed(&error);
                    return None;
                };
                lease = next;
            }
        }
    }
}
