//! Contends for the lock, and saves snapshots on schedule while holding it. No failure stops the saver: it records the
//! failure in the status, and retries.

use super::Settings;
use super::download::{self, SaveError};
use super::status::{Status, grace};
use lictor_api::conditions::BackupSchedule;
use lictor_client::Download;
use lictor_client::lock::{self, Lock, LockError, Slots};
use lictor_runtime::os::clock::unix_ms;
use lictor_runtime::os::signals::Signals;
use lictor_runtime::storage::backups::{Directory, DirectoryError};
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Backoff after a failure, and the longest sleep before the clock is read again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const SAVE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How often a failed lock request is retried, once a second, before the lock counts as lost. Enough for an election.
const LOCK_RETRIES: u32 = 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AttemptError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error("the snapshot was not saved within {} minutes; check the disk and the network", SAVE_TIMEOUT.as_secs() / 60)]
    Timeout,
    #[error("stopped by a signal before the snapshot was saved")]
    Stopped,
}

pub(super) struct Saver<'a, A> {
    client: &'a A,
    settings: &'a Settings,
    directory: &'a Directory<'a>,
    status: &'a watch::Sender<Status>,
    /// The schedule in the lock's value, as last read or written.
    recorded: Cell<Option<BackupSchedule>>,
}

impl<'a, A: Download> Saver<'a, A> {
    pub(super) const fn new(
        client: &'a A,
        settings: &'a Settings,
        directory: &'a Directory<'a>,
        status: &'a watch::Sender<Status>,
    ) -> Self {
        Self { client, settings, directory, status, recorded: Cell::new(None) }
    }

    /// Contends for the lock and saves snapshots until a signal arrives, then releases the lock.
    pub(super) async fn run(&self, stop: &mut Signals) {
        let mut delay = Duration::ZERO;
        loop {
            let lock = tokio::select! {
                biased;
                _ = stop.next() => return,
                lock = self.open_session(delay) => lock,
            };
            tracing::info!(key = self.settings.lock_key, "waiting for the lock");
            tokio::select! {
                biased;
                _ = stop.next() => return self.release(lock).await,
                result = lock.hold(|value| self.observe(value), async |_| self.save_on_schedule(&lock).await) => match result {
                    Ok(()) => tracing::warn!("giving up the lock, so that another snapshot agent can try"),
                    Err(error) => self.note_lock_error(&error),
                },
            }
            self.release(lock).await;
            delay = RETRY_DELAY;
        }
    }

    /// Opens a lock session once the directory is writable, so that a saver that cannot save leaves the lock to others.
    async fn open_session(&self, mut delay: Duration) -> Lock<'a, A> {
        loop {
            sleep(std::mem::replace(&mut delay, RETRY_DELAY)).await;
            let error = self.directory.probe(unix_ms()).err().map(|error| error.to_string());
            let is_usable = error.is_none();
            self.set_error(|status| &mut status.directory_error, error);
            if !is_usable {
                continue;
            }
            let slots = Slots::with_value(&self.settings.lock_key);
            match Lock::open(self.client, slots, lock::session("lictor snapshot agent"), LOCK_RETRIES).await {
                Ok(lock) => return lock,
                Err(error) => self.note_lock_error(&error.into()),
            }
        }
    }

    /// Saves a snapshot whenever one is due. Returns `Ok` after `max_failures` consecutive failures.
    async fn save_on_schedule(&self, lock: &Lock<'_, A>) -> Result<(), LockError> {
        // Also use the times of the files: a saver may have died before it recorded its last snapshot in the lock.
        let times = self.directory.times().into_iter().flatten();
        self.status.send_modify(|status| {
            status.is_active = true;
            times.for_each(|at_ms| status.note_snapshot(at_ms, unix_ms()));
        });
        let mut failures = 0;
        loop {
            self.record(lock).await?;
            let wait = self.status.borrow().due_in(unix_ms());
            if !wait.is_zero() {
                sleep(wait.min(RETRY_DELAY)).await;
                continue;
            }
            let Err(error) = self.save().await else {
                failures = 0;
                continue;
            };
            failures += 1;
            tracing::error!(failures, "{error}");
            self.status.send_modify(|status| status.save_error = Some(error.to_string()));
            if failures == self.settings.max_failures {
                return Ok(());
            }
            sleep(self.settings.interval.min(RETRY_DELAY)).await;
        }
    }

    /// Saves one snapshot, and only then removes old ones.
    pub(super) async fn save(&self) -> Result<(), AttemptError> {
        let began_ms = unix_ms();
        // Remove partial files before saving, since they may be what fills the disk.
        let cleaned = self.directory.remove_partial(began_ms.saturating_sub(SAVE_TIMEOUT.as_secs() * 1000));
        let path = self.directory.next_path(began_ms)?;
        let saved = timeout(SAVE_TIMEOUT, download::save(self.client, self.settings.stale, &path, |_| ())).await;
        let saved = saved.map_err(|_elapsed| AttemptError::Timeout)??;
        self.status.send_modify(|status| status.note_snapshot(began_ms, unix_ms()));
        tracing::info!(path = %path.display(), index = saved.index, "saved snapshot");
        if saved.may_be_outdated {
            tracing::warn!("{}", download::OUTDATED);
        }
        let retained = if self.settings.retain == 0 {
            Ok(())
        } else {
            self.directory.retain_of_newest_cluster(self.settings.retain)
        };
        let error = retained.and(cleaned).err().map(|error| format!("old backups are not removed: {error}"));
        self.set_error(|status| &mut status.retention_error, error);
        Ok(())
    }

    /// Updates the status from the lock's value.
    fn observe(&self, value: &[u8]) {
        self.recorded.set(serde_json::from_slice(value).ok());
        self.set_error(|status| &mut status.lock_error, None);
        if let Some(BackupSchedule { last_snapshot_unix_ms: at_ms, .. }) = self.recorded.get() {
            self.status.send_modify(|status| status.note_snapshot(at_ms, unix_ms()));
        }
    }

    /// Writes the schedule into the lock's value if they differ, as after a save, a restore, or an interval change.
    async fn record(&self, lock: &Lock<'_, A>) -> Result<(), LockError> {
        let last_ms = self.status.borrow().last_ms(unix_ms());
        let allowed = self.settings.interval + grace(self.settings.interval);
        let schedule = last_ms.map(|last_ms| BackupSchedule {
            last_snapshot_unix_ms: last_ms,
            overdue_unix_ms: last_ms.saturating_add(u64::try_from(allowed.as_millis()).unwrap_or(u64::MAX)),
        });
        if schedule.is_some() && schedule != self.recorded.get() {
            lock.store(serde_json::json!(schedule).to_string().into_bytes()).await?;
            self.recorded.set(schedule);
        }
        Ok(())
    }

    async fn release(&self, mut lock: Lock<'_, A>) {
        lock.stop_retrying();
        if self.status.send_if_modified(|status| std::mem::take(&mut status.is_active)) {
            // A signal may have arrived after a save but before its time was written to the lock.
            let _ = timeout(RETRY_DELAY, self.record(&lock)).await;
        }
        if let Err(error) = lock.release().await {
            tracing::warn!("cannot release the lock; it is free once its session has expired: {error}");
        }
    }

    fn note_lock_error(&self, error: &LockError) {
        let cause = match error {
            // These errors are normal after a restore or an agent's restart, and a new session resolves them.
            LockError::SessionEnded(_) | LockError::Taken(_) => return tracing::warn!("lost the lock: {error}"),
            other => other.message_with_missing_rule(),
        };
        let error = format!("cannot use the lock {}: {cause}", self.settings.lock_key);
        self.set_error(|status| &mut status.lock_error, Some(error));
    }

    /// Sets or clears one error field of the status, and logs the error if it is new.
    fn set_error(&self, field: fn(&mut Status) -> &mut Option<String>, error: Option<String>) {
        self.status.send_if_modified(|status| {
            let is_new = *field(status) != error;
            if is_new && let Some(error) = &error {
                tracing::error!("{error}");
            }
            *field(status) = error;
            is_new
        });
    }
}
