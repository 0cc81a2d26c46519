//! Shares the cache between requests and background tasks.

use super::Entries;
use lictor_base::sync::lock;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// A handle to the client cache. Clones share its entries.
#[derive(Clone, Debug, Default)]
pub struct ClientCache(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    entries: Mutex<Entries>,
    change: Notify,
}

impl ClientCache {
    pub fn lock(&self) -> MutexGuard<'_, Entries> {
        lock(&self.0.entries)
    }

    /// Changes the cache, and wakes the subscription.
    pub fn want(&self, change: impl FnOnce(&mut Entries)) {
        change(&mut self.lock());
        self.0.change.notify_one();
    }

    /// Waits for the next [`ClientCache::want`]. Only one task may do so.
    pub(crate) async fn next_change(&self) {
        self.0.change.notified().await;
    }
}
