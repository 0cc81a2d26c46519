//! Wakes any number of tasks, without a runtime.

use futures_util::FutureExt as _;
use futures_util::future::{AbortHandle, Abortable, Shared, abortable};
use std::future::{Pending, pending};

/// Its listeners complete when it is dropped or replaced.
#[derive(Debug)]
pub(crate) struct Signal {
    handle: AbortHandle,
    listener: Listener,
}

pub(crate) type Listener = Shared<Abortable<Pending<()>>>;

impl Signal {
    pub(crate) fn listener(&self) -> Listener {
        self.listener.clone()
    }
}

impl Default for Signal {
    fn default() -> Self {
        let (future, handle) = abortable(pending());
        Self { handle, listener: future.shared() }
    }
}

impl Drop for Signal {
    fn drop(&mut self) {
        self.handle.abort();
    }
}
