//! Spawns tasks with their futures in a separate allocation.
//!
//! tokio aligns a task to 128 bytes, and glibc before 2.38 does not reuse a freed aligned block for the next one of its size.
//! With large, short-lived tasks, the heap then grows to several times what is in use.

use tokio::task::JoinHandle;

pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    tokio::spawn(Box::pin(future))
}

/// [`spawn`] for hyper.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}
