//! Shares the cache between requests and background tasks.

use super::Entries;
use futures_util::task::AtomicWaker;
use lictor_base::sync::lock;
use std::net::SocketAddr;
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

/// A handle to the client cache. Clones share its entries.
#[derive(Clone, Debug, Default)]
pub struct ClientCache(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    entries: Mutex<Entries>,
    has_work: AtomicBool,
    subscriber: AtomicWaker,
}

// `AtomicWaker` does not declare it, but a panic cannot leave it inconsistent.
impl RefUnwindSafe for Shared {}

impl ClientCache {
    /// The server of the subscription, if there is one.
    #[doc(hidden)]
    pub fn subscribed_server(&self) -> Option<SocketAddr> {
        self.lock().server
    }

    #[doc(hidden)]
    pub fn lock(&self) -> MutexGuard<'_, Entries> {
        lock(&self.0.entries)
    }

    /// Changes the cache, and wakes the subscription.
    pub fn want(&self, change: impl FnOnce(&mut Entries)) {
        change(&mut self.lock());
        self.0.has_work.store(true, Ordering::Release);
        self.0.subscriber.wake();
    }

    /// Waits for the next [`ClientCache::want`]. Only one task may do so.
    pub(crate) async fn next_change(&self) {
        std::future::poll_fn(|context| {
            self.0.subscriber.register(context.waker());
            if self.0.has_work.swap(false, Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
