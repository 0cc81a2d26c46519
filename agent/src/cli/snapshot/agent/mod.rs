//! `snapshot agent`: saves snapshots to a directory on a schedule.

mod config_file;
mod settings;

pub(crate) use settings::arguments;

use crate::backup::{Settings, serve};
use crate::cli::client::{Client, Options};
use crate::cli::verb::{CommandError, Environment, Output, stop_signals};
use clap::ArgMatches;
use lictor_runtime::os::signals;
use lictor_runtime::telemetry::log;
use settings::RawSettings;

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let given = RawSettings::read(matches).map_err(CommandError::usage)?;
    let settings = Settings::new(&given).map_err(CommandError::usage)?;
    // The client is never stale: `-stale` applies only to the snapshot, not to the lock.
    let options = Options::resolve(&|flag| given.text(flag), false, &environment.env)?;
    let _log = log::start(&settings.log).map_err(CommandError::refused)?;
    for warning in given.warnings.iter().chain(&options.warnings) {
        tracing::warn!("{warning}");
    }
    signals::survive_harmless().map_err(CommandError::no_signals)?;
    let client = Client::new(options)?;
    client.block_on(async { serve(&client, &settings, stop_signals()?).await.map_err(CommandError::refused) })?;
    Ok(Output::default())
}
