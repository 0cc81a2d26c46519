//! The proxy's threads. Each has its own runtime, so a request and its connections stay on one. That scheduler also runs
//! tasks in order, which batches their I/O.

use std::io;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::ThreadId;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Starts a thread, which ends when the sender is dropped.
pub(super) fn start() -> io::Result<(Handle, oneshot::Sender<()>)> {
    // Only host names of instances need blocking threads.
    let runtime = Builder::new_current_thread().max_blocking_threads(16).thread_name("proxy").enable_all().build()?;
    let handle = runtime.handle().clone();
    let (stop, stopped) = oneshot::channel();
    std::thread::Builder::new().name("proxy".to_owned()).spawn(move || runtime.block_on(stopped))?;
    Ok((handle, stop))
}

/// The ID of this thread, without the reference count of [`std::thread::current`].
pub(super) fn current() -> ThreadId {
    thread_local!(static ID: ThreadId = std::thread::current().id());
    ID.with(|id| *id)
}

/// The additional proxy threads, which take turns with the accepting thread at serving new connections.
#[derive(Default)]
pub(super) struct Workers {
    threads: Vec<(Handle, oneshot::Sender<()>)>,
    connections: AtomicUsize,
}

impl Workers {
    /// Starts the threads. `count` includes the accepting thread, which runs already.
    pub(super) fn start(count: NonZeroUsize) -> io::Result<Self> {
        let threads = (1..count.get()).map(|_| start()).collect::<io::Result<_>>()?;
        Ok(Self { threads, ..Self::default() })
    }

    /// Moves a connection to the next thread in turn, where the tasks of `spawn` then run.
    pub(super) fn enter(&self, socket: TcpStream, spawn: impl FnOnce(TcpStream)) {
        let turn = self.connections.fetch_add(1, Relaxed) % (self.threads.len() + 1);
        let context = self.threads.get(turn).map(|(runtime, _)| runtime.enter());
        // A socket is registered with one runtime, so moving it means registering it again.
        let socket = if context.is_some() { socket.into_std().and_then(TcpStream::from_std) } else { Ok(socket) };
        match socket {
            Ok(socket) => spawn(socket),
            Err(error) => tracing::warn!("cannot move a connection to its thread: {error}"),
        }
    }
}
