//! Standard error behind a queue, so that a reader that stops does not block the threads that log.

use crate::os::{process, signals};
use lictor_base::sync::lock;
use std::io::{self, Write};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

const LINES_MAX: usize = 4096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of lines that are not yet written.
static QUEUED: Mutex<usize> = Mutex::new(0);
static DRAINED: Condvar = Condvar::new();
static DROPPED: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone)]
pub(super) struct Queue(SyncSender<Vec<u8>>);

impl Queue {
    pub(super) fn start() -> io::Result<Self> {
        let mut stderr = process::unlocked_stderr()?;
        let (sender, lines) = sync_channel::<Vec<u8>>(LINES_MAX);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            signals::allow_background_output();
            for line in lines {
                let _ = stderr.write_all(&line);
                let mut queued = lock(&QUEUED);
                *queued -= 1;
                if *queued == 0 {
                    drop(queued);
                    DRAINED.notify_all();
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
        let mut queued = lock(&QUEUED);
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
    let queued = lock(&QUEUED);
    drop(DRAINED.wait_timeout_while(queued, FLUSH_TIMEOUT, |queued| *queued > 0));
}
