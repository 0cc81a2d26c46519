//! Shares the cache between requests and background tasks.

use super::Entries;
use crate::rpc::views::Registration;
use futures_util::task::AtomicWaker;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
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
    heartbeat: Mutex<Option<Heartbeat>>,
    heartbeat_reader: AtomicWaker,
}

/// This node's registration, as a heartbeat of the subscription has reported it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) server: SocketAddr,
    pub(crate) requested: Instant,
    pub(crate) registration: Registration,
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

    pub(crate) fn publish_heartbeat(&self, heartbeat: Heartbeat) {
        *lock(&self.0.heartbeat) = Some(heartbeat);
        self.0.heartbeat_reader.wake();
    }

    /// Waits for the next heartbeat. Only one task may do so.
    pub(crate) async fn next_heartbeat(&self) -> Heartbeat {
        std::future::poll_fn(|context| {
            self.0.heartbeat_reader.register(context.waker());
            lock(&self.0.heartbeat).take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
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
