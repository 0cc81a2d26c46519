//! A thread with a runtime of its own, for tasks that should not share the workers.

use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A thread that runs its own tokio runtime. The thread and its tasks end when this is dropped.
#[derive(Debug)]
pub(crate) struct RuntimeThread {
    handle: Handle,
    _stop: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(Self { handle, _stop: stop })
    }

    pub(crate) const fn handle(&self) -> &Handle {
        &self.handle
    }
}
