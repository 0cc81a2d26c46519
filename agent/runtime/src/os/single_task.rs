//! Keeps the work of one connection in one task.
//!
//! tokio wakes a second worker thread whenever a task wakes itself, or wakes two other tasks. For a single request that
//! worker finds nothing to do, and waking it costs more than the request.

use super::task;
use futures_util::future::{BoxFuture, join};
use futures_util::task::AtomicWaker;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use std::convert::identity;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;

/// After so many polls in a row, other tasks get their turn.
const POLLS_MAX: usize = 8;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// A waker that wakes its task between polls, and only sets a flag during a poll.
#[derive(Default)]
struct PollWaker {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

/// Polls a future again at once if it is woken while it is polled, instead of scheduling its task again.
pub(crate) fn repoll<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> {
    let shared = Arc::new(PollWaker::default());
    let waker = Waker::from(Arc::clone(&shared));
    poll_fn(move |context| {
        shared.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            shared.state.swap(POLLING, Ordering::AcqRel);
            let result = future.poll_unpin(&mut Context::from_waker(&waker));
            if result.is_ready() || shared.state.swap(IDLE, Ordering::AcqRel) == POLLING {
                return result;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// An executor for hyper that runs all futures in one task. The task ends with the last future and the last clone.
#[derive(Clone, Debug)]
pub(crate) struct SingleTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl SingleTask {
    pub(crate) fn start() -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let futures = stream::poll_fn(move |context| queue.poll_recv(context));
        task::spawn(repoll(futures.into_future().then(run).boxed()));
        Self(sender)
    }
}

/// Drives hyper's futures. `first` writes to the socket, so it is polled last, when the others have queued their data.
async fn run<F: Future<Output = ()>>((first, others): (Option<F>, impl Stream<Item = F>)) {
    if let Some(first) = first {
        // Without `unconstrained`, a burst of requests would use up tokio's task budget before `first` is polled.
        join(unconstrained(others.for_each_concurrent(None, identity)), first).await;
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for SingleTask {
    fn execute(&self, future: F) {
        // Fails only while the runtime shuts down.
        let _ = self.0.send(Box::pin(future));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::rt::Executor as _;
    use std::sync::atomic::AtomicUsize;
    use tokio::sync::oneshot;

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future once that wakes itself so often. Returns whether it has ended, and how often its task was woken.
    fn poll_once(mut self_wakes: usize) -> (bool, usize) {
        let future = poll_fn(|context| {
            let Some(left) = self_wakes.checked_sub(1) else { return Poll::Ready(()) };
            self_wakes = left;
            context.waker().wake_by_ref();
            Poll::Pending
        });
        let count = Arc::new(WakeCount::default());
        let result = repoll(future).poll_unpin(&mut Context::from_waker(&Arc::clone(&count).into()));
        (result.is_ready(), count.0.load(Ordering::Relaxed))
    }

    #[test]
    fn a_future_that_wakes_itself_is_polled_again_but_not_for_ever() {
        assert_eq!(poll_once(POLLS_MAX - 1), (true, 0));
        assert_eq!(poll_once(POLLS_MAX), (false, 1));
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost() {
        let (sender, mut numbers) = mpsc::channel(1);
        std::thread::spawn(move || (0..20_000).try_for_each(|number| sender.blocking_send(number)));
        assert_eq!(repoll(stream::poll_fn(|context| numbers.poll_recv(context)).count()).await, 20_000);
    }

    #[tokio::test]
    async fn all_futures_run_in_one_task_that_outlives_the_executor() {
        let executor = SingleTask::start();
        let (first_sender, first) = oneshot::channel();
        let (ids_sender, ids) = oneshot::channel();
        executor.execute(async { first_sender.send(tokio::task::id()).unwrap() });
        executor.execute(async { ids_sender.send((first.await.unwrap(), tokio::task::id())).unwrap() });
        drop(executor);

        let (first, second) = ids.await.unwrap();
        assert_eq!(first, second);
    }
}
