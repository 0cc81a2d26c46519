//! Bounds the queries in progress. When all slots are taken, the oldest slow query makes way for a new one, so that
//! queries for a zone that never responds cannot starve the others.

use crate::lock;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{sleep, timeout};

/// A query keeps its slot at least this long, which is enough for most responses.
const GRACE: Duration = Duration::from_millis(200);
/// How often a query that waits for a slot tries to evict a slow query.
const RETRY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Slots {
    free: Semaphore,
    /// Cancels the queries whose grace period is over, oldest first.
    slow: Mutex<VecDeque<oneshot::Sender<()>>>,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        Self { free: Semaphore::new(count), slow: Mutex::default() }
    }

    /// Runs `query` in a slot. `None` if it gets no slot within `limit`, or is evicted.
    pub(super) async fn run<T>(&self, query: impl Future<Output = T>, limit: Duration) -> Option<T> {
        let _slot = timeout(limit, self.acquire()).await.ok()??;
        tokio::select! {
            biased;
            response = query => Some(response),
            () = self.evicted() => None,
        }
    }

    async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(slot) = self.free.try_acquire() {
            return Some(slot);
        }
        let evict = async {
            while !self.evict_oldest() {
                sleep(RETRY).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            slot = self.free.acquire() => slot.ok(),
            never = evict => never,
        }
    }

    fn evict_oldest(&self) -> bool {
        let mut slow = self.slow();
        std::iter::from_fn(|| slow.pop_front()).any(|cancel| cancel.send(()).is_ok())
    }

    async fn evicted(&self) {
        sleep(GRACE).await;
        let (cancel, cancelled) = oneshot::channel();
        {
            let mut slow = self.slow();
            slow.retain(|cancel| !cancel.is_closed());
            slow.push_back(cancel);
        }
        let _ = cancelled.await;
    }

    fn slow(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<()>>> {
        lock(&self.slow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_query_that_never_ends_makes_way() {
        let slots = Slots::new(1);
        let limit = Duration::from_secs(60);
        let results =
            tokio::join!(biased; slots.run(std::future::pending::<u8>(), limit), slots.run(async { 1 }, limit));
        assert_eq!(results, (None, Some(1)));
    }
}
