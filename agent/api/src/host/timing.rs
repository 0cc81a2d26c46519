//! Sleeping and timeouts on a [`Host`], without a runtime.

use super::Host;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

/// Waits for all of `span`, unlike [`Host::pause`].
pub async fn sleep<H: Host>(host: &H, span: Duration) {
    let deadline = host.now() + span;
    while host.now() < deadline {
        host.pause(deadline.since(host.now()), host.leadership()).await;
    }
}

/// The output of `future`, or `None` if `interrupt` completes first.
pub async fn unless<T>(interrupt: impl Future, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), pin!(interrupt)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
