//! Saves snapshots to a directory on a schedule.
//!
//! [`saver`] contends for the lock and saves while it holds it. It keeps a [`status::Status`], which [`registration`]
//! reports as health checks. The lock's value is the time of the last snapshot, so all savers share one schedule.

pub(crate) mod download;
mod registration;
mod saver;
mod status;

use lictor_client::Download;
use lictor_config::LogConfig;
use lictor_runtime::os::clock;
use lictor_runtime::os::signals::Signals;
use lictor_runtime::storage::backups::Directory;
use registration::Registration;
use saver::{AttemptError, Saver};
use status::Status;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Settings {
    /// The time between snapshots. With zero, one snapshot is saved.
    pub(crate) interval: Duration,
    /// The absolute path of the snapshot directory.
    pub(crate) path: PathBuf,
    /// How many snapshots to keep; zero keeps all.
    pub(crate) retain: usize,
    pub(crate) stale: bool,
    pub(crate) lock_key: String,
    /// How many consecutive saves may fail before the lock is given up; zero means no limit.
    pub(crate) max_failures: usize,
    pub(crate) service: String,
    /// How long after its liveness check turns critical the saver's service is deregistered; zero means never.
    pub(crate) deregister_after: Duration,
    pub(crate) log: LogConfig,
}

/// Runs the snapshot agent until a signal arrives. If the interval is zero, saves one snapshot and returns.
pub(crate) async fn serve(client: &impl Download, settings: &Settings, mut stop: Signals) -> Result<(), AttemptError> {
    let directory = Directory::new(&settings.path);
    let status = watch::Sender::new(Status::new(settings.interval, clock::unix_ms()));
    let saver = Saver::new(client, settings, &directory, &status);
    if settings.interval.is_zero() {
        return tokio::select! {
            saved = saver.save() => saved,
            _ = stop.next() => Err(AttemptError::Stopped),
        };
    }
    let registration = Registration::new(client, settings);
    tracing::info!(service_id = registration.id(), path = %settings.path.display(), "snapshot agent running");
    tokio::select! {
        () = saver.run(&mut stop) => {}
        never = registration.maintain(status.subscribe()) => match never {},
    }
    registration.report_stop().await;
    tracing::info!("snapshot agent stopped");
    Ok(())
}
