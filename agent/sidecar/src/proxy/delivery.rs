//! Knows whether the proxy holds data that would be lost if the sidecar exited now.

use super::Proxy;
use lictor_runtime::os::clock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long open connections get to end after the last data. A peer that writes to a closed socket, if only a TLS session
/// ticket, makes the kernel discard what it has not sent yet.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The number of [`Undelivered`] values.
static UNDELIVERED: AtomicUsize = AtomicUsize::new(0);

/// Exists while data waits for its connection, or for its recipient to read.
pub(super) struct Undelivered(());

impl Undelivered {
    pub(super) fn new() -> Self {
        UNDELIVERED.fetch_add(1, Relaxed);
        Self(())
    }
}

impl Drop for Undelivered {
    fn drop(&mut self) {
        UNDELIVERED.fetch_sub(1, Relaxed);
    }
}

pub(crate) fn has_undelivered_data() -> bool {
    UNDELIVERED.load(Relaxed) > 0
}

impl Proxy {
    /// Waits until no request or connection is in progress.
    pub(crate) async fn idle(&self) {
        self.wait_until_quiet(Duration::MAX).await;
    }

    /// Waits until all data has been passed on. A connection that merely stays open does not count.
    pub(crate) async fn delivered(&self) {
        self.wait_until_quiet(QUIET_TIME).await;
    }

    async fn wait_until_quiet(&self, quiet_time: Duration) {
        let mut last_data = clock::now();
        loop {
            self.handle_ready_sockets().await;
            let is_active = self.registry.load().iter().any(|upstream| upstream.report().counters.active > 0);
            if has_undelivered_data() {
                last_data = clock::now();
            } else if !is_active || clock::now().since(last_data) >= quiet_time {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns once connections in the backlog are accepted, and data in the sockets is read. A runtime polls its sockets before
    /// its timers, and runs tasks in order. The accepting thread comes first, since it hands connections to the others.
    async fn handle_ready_sockets(&self) {
        for runtime in std::iter::once(&self.runtime).chain(self.workers.runtimes()) {
            // An error means that the thread has ended.
            let _ = runtime.spawn(async { sleep(POLL_INTERVAL / 4).await }).await;
        }
    }
}
