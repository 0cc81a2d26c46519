//! Spawns tasks with their futures in a separate allocation.
//!
//! tokio aligns a task to 128 bytes, and glibc before 2.38 does not reuse a freed aligned block for the next one of its size.
//! With large, short-lived tasks, the heap then grows to several times what is in use.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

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

/// [`spawn`] for hyper.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}
