//! Spawns tasks with their futures in a separate allocation.
//!
//! tokio aligns a task to 128 bytes, and glibc before 2.38 does not reuse a freed aligned block for the next one of its size.
//! With large, short-lived tasks, the heap then grows to several times what is in use.

use std::future::poll_fn;
use std::task::Poll;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

/// Number of tasks after which tokio resumes one that has yielded: its default `event_interval`.
const YIELD_TASKS_MAX: usize = 61;

pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    tokio::spawn(Box::pin(future))
}

/// Runs blocking work in place. Unlike `block_in_place`, it does not panic on a single-threaded runtime.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Waits until the tasks that are ready now have run. tokio's `yield_now` returns after [`YIELD_TASKS_MAX`] of them.
pub(crate) async fn yield_to_all() {
    for _ in 0..=Handle::current().metrics().global_queue_depth() / YIELD_TASKS_MAX {
        tokio::task::yield_now().await;
    }
    // A task that wakes itself goes to the end of its worker's queue.
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// [`spawn`] for hyper.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_yield_to_all_ends_after_the_tasks_that_were_ready() {
        let unfinished = spawn(async {
            let running = Arc::new(());
            for _ in 0..200 {
                let running = Arc::clone(&running);
                spawn(async move { drop(running) });
            }
            yield_to_all().await;
            Arc::strong_count(&running) - 1
        });
        assert_eq!(unfinished.await.unwrap(), 0);
    }
}
