//! Sleeping and timeouts on a [`Host`], without a runtime.

use super::Host;
use futures_util::future::{Either, select};
use lictor_catalog::{Index, Store};
use std::pin::pin;
use std::time::Duration;

/// Waits for all of `duration`, unlike [`Clock::pause`](super::Clock::pause).
pub fn sleep<H: Host>(host: &H, duration: Duration) -> impl Future<Output = ()> + Send {
    host.sleep(duration)
}

/// Waits until this server's store satisfies a condition, and returns whether it does.
pub(crate) async fn await_store<H: Host>(host: &H, timeout: Duration, condition: impl Fn(&Store) -> bool) -> bool {
    let deadline = host.now() + timeout;
    loop {
        let view = host.view();
        let is_met = condition(&view.store);
        let next = Index(view.applied.0 + 1);
        drop(view);
        if is_met || host.now() >= deadline || !host.reach(next, deadline).await {
            return is_met;
        }
    }
}

/// The output of `future`, or `None` if `interrupt` completes first.
pub async fn unless<T>(interrupt: impl Future, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), pin!(interrupt)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// The output of `future`, or `None` if that takes longer than `duration`.
pub fn with_timeout<H: Host, T>(
    host: &H,
    duration: Duration,
    future: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    unless(sleep(host, duration), future)
}
