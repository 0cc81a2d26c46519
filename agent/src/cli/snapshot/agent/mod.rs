//! `snapshot agent`: saves snapshots to a directory on a schedule.
//!
//! [`saver`] contends for the lock and saves while it holds it. It keeps a [`status::Status`], which [`registration`]
//! reports as health checks. The lock's value is the time of the last snapshot, so all savers share one schedule.

mod config_file;
mod directory;
mod registration;
mod saver;
mod settings;
mod status;

pub(crate) use settings::arguments;

use crate::cli::client::{Client, Options};
use crate::cli::verb::{CommandError, Environment, Output, stop_signals};
use clap::ArgMatches;
use directory::Directory;
use lictor_client::Download;
use lictor_runtime::os::clock;
use lictor_runtime::os::signals::{self, Signals};
use lictor_runtime::telemetry::log;
use registration::Registration;
use saver::{AttemptError, Saver};
use settings::{RawSettings, Settings};
use status::Status;
use tokio::sync::watch;

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let refused = |error: settings::SettingsError| CommandError::Usage(error.to_string());
    let given = RawSettings::read(matches).map_err(refused)?;
    let settings = Settings::new(&given).map_err(refused)?;
    // Not stale: that applies to the snapshot, and never to the lock.
    let options = Options::resolve(&|flag| given.text(flag), false, &environment.env)?;
    let _log = log::start(&settings.log).map_err(|error| CommandError::Refused(error.to_string()))?;
    for warning in given.warnings.iter().chain(&options.warnings) {
        tracing::warn!("{warning}");
    }
    signals::survive_harmless().map_err(CommandError::no_signals)?;
    let client = Client::new(options)?;
    client.block_on(async { serve(&client, &settings, stop_signals()?).await.map_err(CommandError::refused) })?;
    Ok(Output::default())
}

/// Returns after a signal, or without an interval after one snapshot.
async fn serve(client: &impl Download, settings: &Settings, mut stop: Signals) -> Result<(), AttemptError> {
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
