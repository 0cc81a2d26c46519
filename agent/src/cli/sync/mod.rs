//! `sync`: the flags that both syncs have.

pub(super) mod docker;
pub(super) mod kubernetes;

use super::args::{is_on, required, text};
use super::verb::CommandError;
use clap::{Arg, ArgMatches};
use lictor_config::flags::switch;
use lictor_config::{LogConfig, LogLevel, Rotation};
use lictor_runtime::telemetry::log;

fn log_arguments() -> [Arg; 2] {
    [
        text("log-level", "LEVEL", "trace, debug, info, warn or error").default_value("info"),
        switch("log-json", "Write the log as JSON"),
    ]
}

/// Starts logging as the flags specify. Logging stops when the result is dropped.
fn start_log(matches: &ArgMatches) -> Result<impl Sized, CommandError> {
    let level = LogLevel::named(&required(matches, "log-level")?)
        .ok_or_else(|| CommandError::usage("-log-level must be trace, debug, info, warn or error"))?;
    let json = is_on(matches, "log-json");
    let log = LogConfig { level, json, file: None, rotation: Rotation::default(), syslog: None };
    log::start(&log).map_err(CommandError::refused)
}
