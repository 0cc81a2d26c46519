//! Computes large answers on blocking threads. Services take turns, so that the questions about one delay no others.

use futures_util::FutureExt as _;
use lictor_catalog::store::Scope;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Number of queues for large answers. A question's queue is chosen by the hash of its scope.
const QUEUES: usize = 64;
/// Maximum number of questions in one queue. Further ones get SERVFAIL.
const WAITING_MAX: usize = 512;

pub(super) struct LargeAnswers {
    threads: Arc<Semaphore>,
    queues: [Queue; QUEUES],
    hasher: RandomState,
}

struct Queue {
    places: Arc<Semaphore>,
    /// Limits how many of this queue's questions may wait for a thread or run on one, so that queues take turns.
    turns: Semaphore,
}

impl Default for LargeAnswers {
    fn default() -> Self {
        // Half of the cores stay free for consensus and other requests.
        let threads = std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2);
        let queue = |_| Queue { places: Arc::new(Semaphore::new(WAITING_MAX)), turns: Semaphore::new(threads) };
        Self {
            threads: Arc::new(Semaphore::new(threads)),
            queues: std::array::from_fn(queue),
            hasher: RandomState::new(),
        }
    }
}

impl LargeAnswers {
    /// The semaphore that limits the length of this scope's queue. A question holds a permit while it waits.
    pub(super) fn places(&self, scope: &Scope) -> &Arc<Semaphore> {
        &self.queue(scope).places
    }

    /// Runs a future on a blocking thread until it first waits, and then in this task. `None` if the runtime shuts down.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        scope: &Scope,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let turn = self.queue(scope).turns.acquire().await.ok()?;
        let thread = Arc::clone(&self.threads).acquire_owned().await.ok()?;
        let mut future = Box::pin(future);
        let first_poll = tokio::task::spawn_blocking(move || {
            let output = future.as_mut().now_or_never();
            drop(thread);
            (output, future)
        });
        let (output, future) = first_poll.await.ok()?;
        drop(turn);

        match output {
            Some(output) => Some(output),
            None => Some(future.await),
        }
    }

    fn queue(&self, scope: &Scope) -> &Queue {
        &self.queues[self.hasher.hash_one(scope) as usize % QUEUES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::{join, join_all};
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn another_service_does_not_wait_for_a_long_queue() {
        let answers = LargeAnswers::default();
        let busy = Scope::Service("busy".to_owned());
        let mut scopes = (0..1000).map(|number| Scope::Service(number.to_string()));
        let other = scopes.find(|scope| !std::ptr::eq(answers.queue(scope), answers.queue(&busy))).unwrap();
        let done = Arc::new(AtomicUsize::new(0));
        let caller = std::thread::current().id();
        let threads = answers.threads.available_permits();
        let answer = |scope| {
            let done = Arc::clone(&done);
            answers.run(scope, async move {
                assert_ne!(std::thread::current().id(), caller);
                done.fetch_add(1, Relaxed)
            })
        };

        let (_, position) = join(join_all((0..400).map(|_| answer(&busy))), answer(&other)).await;
        assert!(position.unwrap() < 200 + threads, "{position:?}");
    }
}
