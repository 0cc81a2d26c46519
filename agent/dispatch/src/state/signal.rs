//! Wakes any number of tasks, without a runtime.

use futures_util::future::{AbortHandle, Abortable, abortable};
use std::future::{Pending, pending};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Its listeners complete when it is dropped or replaced.
#[derive(Debug, Default)]
pub(crate) struct Signal(Vec<AbortHandle>);

pub(crate) struct Listener(Abortable<Pending<()>>, AbortHandle);

impl Signal {
    pub(crate) fn listener(&mut self) -> Listener {
        // Forget dropped listeners before the vector grows, at amortized constant cost.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|handle| !handle.is_aborted());
            self.0.reserve(self.0.len());
        }
        let (future, handle) = abortable(pending());
        self.0.push(handle.clone());
        Listener(future, handle)
    }
}

impl Drop for Signal {
    fn drop(&mut self) {
        for handle in &self.0 {
            handle.abort();
        }
    }
}

impl Future for Listener {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(context).map(drop)
    }
}

/// Lets the signal forget it.
impl Drop for Listener {
    fn drop(&mut self) {
        self.1.abort();
    }
}
