//! `-idle-timeout`: the time without data in either direction.

use lictor_base::time::Instant;
use lictor_runtime::os::clock;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

pub(super) struct IdleTimer {
    limit: Duration,
    /// When data last passed, in nanoseconds of the monotonic clock. Clones of the timer share it.
    last_data: Arc<AtomicU64>,
    sleep: Pin<Box<Sleep>>,
}

impl IdleTimer {
    /// Starts a timer. `None` if `limit` is zero, which means no limit.
    pub(super) fn new(limit: Duration) -> Option<Self> {
        (!limit.is_zero()).then(|| Self {
            limit,
            last_data: Arc::new(clock::now().0.into()),
            sleep: Box::pin(sleep(limit)),
        })
    }

    pub(super) fn touch(&self) {
        self.last_data.store(clock::now().0, Relaxed);
    }

    pub(super) fn poll_expiry(timer: &mut Option<Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(timer) = timer else { return Poll::Pending };
        loop {
            ready!(timer.sleep.as_mut().poll(context));
            match timer.limit.checked_sub(clock::now().since(Instant(timer.last_data.load(Relaxed)))) {
                Some(left) => timer.sleep.set(sleep(left)),
                None => return Poll::Ready(()),
            }
        }
    }
}

impl Clone for IdleTimer {
    fn clone(&self) -> Self {
        Self { limit: self.limit, last_data: Arc::clone(&self.last_data), sleep: Box::pin(sleep(self.limit)) }
    }
}
