//! The thread that writes the log store: all queued batches go into one transaction with one sync.
//!
//! When the disk is full, the batches stay queued and unacknowledged while the store is closed and reopened, and are
//! then written again. A failed sync is never retried: the agent stops.

use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::os::clock;
use crate::telemetry::meter::Metric;
use lictor_base::time::Instant;
use lictor_consensus::Write;
use lictor_consensus::store::{States, Storage, WriteError};
use lictor_core::effect::Job;
use lictor_core::event::Event;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// Time between two attempts to write to a full disk.
const FULL_DISK_BACKOFF: Duration = Duration::from_secs(1);
/// How often to check whether a suspended log compaction may continue.
const HOLD_POLL: Duration = Duration::from_millis(100);
/// Maximum number of further batches in one transaction.
const BATCHES_MAX: usize = 256;

/// Reopens the store after the disk was full.
pub(crate) type Reopen = Box<dyn FnMut() -> Result<Box<dyn Storage>, String> + Send>;

/// Starts the thread.
///
/// # Errors
/// If the thread cannot be created.
pub(crate) fn start(
    storage: Box<dyn Storage>,
    reopen: Reopen,
    handle: Arc<Handle>,
    on_fatal: impl Fn(String) + Send + 'static,
) -> std::io::Result<(Sender<Job>, std::thread::JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let disk = Disk { storage: Some(storage), reopen, handle, compaction_start: None };
    let thread = std::thread::Builder::new().name("disk".to_owned()).spawn(move || {
        if let Err(error) = disk.run(&jobs) {
            on_fatal(error.to_string());
        }
    })?;
    Ok((sender, thread))
}

struct Disk {
    /// The log store. `None` while the disk is full.
    storage: Option<Box<dyn Storage>>,
    reopen: Reopen,
    handle: Arc<Handle>,
    /// When the current compaction began.
    compaction_start: Option<Instant>,
}

impl Disk {
    fn run(mut self, jobs: &Receiver<Job>) -> Result<(), WriteError> {
        let mut has_maintenance = true;
        loop {
            let first = match (has_maintenance, self.is_compaction_held()) {
                (true, false) => jobs.recv_timeout(Duration::ZERO),
                (true, true) => jobs.recv_timeout(HOLD_POLL),
                (false, _) => jobs.recv().map_err(RecvTimeoutError::from),
            };
            match first {
                Ok(first) => self.write_batch(first, jobs)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            has_maintenance = self.is_compaction_held() || self.maintain()?;
        }
    }

    fn is_compaction_held(&self) -> bool {
        !self.handle.compaction_holds.is_closed()
    }

    /// Does one step of preallocation and compaction, which no write waits for. When the disk is full it stops until
    /// the next write succeeds.
    fn maintain(&mut self) -> Result<bool, WriteError> {
        match self.storage.as_mut().map(|storage| storage.go_on()) {
            Some(Ok(true)) => {
                self.compaction_start.get_or_insert_with(clock::now);
                Ok(true)
            }
            Some(Ok(false)) => {
                if let Some(start) = self.compaction_start.take() {
                    let took = clock::now().since(start);
                    self.handle.meter.took(Metric::Compaction, took);
                    tracing::info!("compacted the log in {took:.1?}");
                }
                Ok(false)
            }
            Some(Err(error @ WriteError::Full(_))) => {
                tracing::error!("{error}");
                self.storage = None;
                Ok(false)
            }
            Some(Err(error)) => Err(error),
            None => Ok(false),
        }
    }

    /// Writes all queued batches as one.
    fn write_batch(&mut self, first: Job, jobs: &Receiver<Job>) -> Result<(), WriteError> {
        let mut batch = vec![first];
        batch.extend(jobs.try_iter().take(BATCHES_MAX));
        let sync = batch.iter().any(|job| job.sync);
        let states: States = batch.iter().filter_map(Job::state).collect();
        let writes: Vec<Write> = batch.iter_mut().flat_map(|job| std::mem::take(&mut job.writes)).collect();
        self.write(&writes, &states, sync, batch[0].batch)?;
        for job in batch {
            let _ = self.handle.mailbox.push(Lane::Disk, Event::Stored { batch: job.batch });
        }
        Ok(())
    }

    /// Writes, and retries as long as the disk is full.
    fn write(&mut self, writes: &[Write], states: &States, sync: bool, first: u64) -> Result<(), WriteError> {
        loop {
            if self.storage.is_none() {
                match (self.reopen)() {
                    Ok(storage) => self.storage = Some(storage),
                    Err(problem) => tracing::error!("the log store cannot be opened again yet: {problem}"),
                }
            }
            let start = clock::now();
            match self.storage.as_mut().map(|storage| storage.write(writes, states, sync)) {
                Some(Ok(())) => {
                    let leading = self.handle.view.load().leading;
                    let metric = if leading { Metric::DispatchLog } else { Metric::StoreLogs };
                    self.handle.meter.took(metric, clock::now().since(start));
                    return Ok(());
                }
                Some(Err(error @ WriteError::Full(_))) => tracing::error!("{error}"),
                Some(Err(error)) => return Err(error),
                None => {}
            }
            self.storage = None;
            let _ = self.handle.mailbox.push(Lane::Disk, Event::StoreFull { batch: first });
            std::thread::park_timeout(FULL_DISK_BACKOFF);
        }
    }
}
