//! Standard error behind a queue, so that a reader that stops does not block the threads that log.

use lictor_base::sync::lock;
use nix::sys::signal::{SigSet, Signal};
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

const LINES_MAX: usize = 4096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUED: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());
static DROPPED: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone)]
pub(super) struct Queue(SyncSender<Vec<u8>>);

impl Queue {
    pub(super) fn start() -> io::Result<Self> {
        // Its own handle, since `Stderr` has a lock.
        let mut stderr = std::fs::File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let (sender, lines) = sync_channel::<Vec<u8>>(LINES_MAX);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            // With a handler for it, a background job under `stty tostop` would repeat its write for ever.
            let _ = SigSet::from(Signal::SIGTTOU).thread_block();
            for line in lines {
                let _ = stderr.write_all(&line);
                let mut queued = lock(&QUEUED.0);
                *queued -= 1;
                if *queued == 0 {
                    drop(queued);
                    QUEUED.1.notify_all();
                    if let count @ 1.. = DROPPED.swap(0, Relaxed) {
                        tracing::warn!("{count} lines of the log were dropped, because standard error was not read");
                    }
                }
            }
        })?;
        Ok(Self(sender))
    }
}

impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queued = lock(&QUEUED.0);
        match self.0.try_send(line.to_vec()) {
            Ok(()) => *queued += 1,
            Err(_full) => _ = DROPPED.fetch_add(1, Relaxed),
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits briefly for the lines of [`start_on_stderr`](super::log::start_on_stderr), before the process ends.
pub fn flush() {
    let queued = lock(&QUEUED.0);
    drop(QUEUED.1.wait_timeout_while(queued, FLUSH_TIMEOUT, |queued| *queued > 0));
}
