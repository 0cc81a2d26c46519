//! `sync`: copies services from another system into the catalog.

pub(super) mod docker;
pub(super) mod kubernetes;

use super::args::{is_on, required, text};
use super::verb::CommandError;
use clap::{Arg, ArgMatches};
use lictor_config::flags::switch;
use lictor_config::{LogConfig, LogLevel, Rotation};
use lictor_runtime::telemetry::log;

/// What [`service_name`] accepts.
const SERVICE_NAME_FORM: &str = "up to 255 letters, digits, - _ and ., and not consul";

fn log_arguments() -> [Arg; 2] {
    [
        text("log-level", "LEVEL", "trace, debug, info, warn or error").default_value("info"),
        switch("log-json", "Write the log as JSON"),
    ]
}

/// The log is written until the result is dropped.
fn start_log(matches: &ArgMatches) -> Result<impl Sized, CommandError> {
    let level = LogLevel::named(&required(matches, "log-level")?)
        .ok_or_else(|| CommandError::Usage("-log-level must be trace, debug, info, warn or error".to_owned()))?;
    let json = is_on(matches, "log-json");
    let log = LogConfig { level, json, file: None, rotation: Rotation::default(), syslog: None };
    log::start(&log).map_err(|error| CommandError::Refused(error.to_string()))
}

fn service_name(text: &str) -> Option<&str> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    (is_plain && (1..=255).contains(&text.len()) && !text.eq_ignore_ascii_case("consul")).then_some(text)
}

/// Splits at each comma that follows no backslash.
fn tags(text: &str) -> Vec<String> {
    let mut tags: Vec<String> = Vec::new();
    for part in text.split(',') {
        match tags.last_mut().filter(|last| last.ends_with('\\')) {
            Some(last) => last.replace_range(last.len() - 1.., &format!(",{part}")),
            None => tags.push(part.to_owned()),
        }
    }
    tags.iter().map(|tag| tag.trim().to_owned()).filter(|tag| !tag.is_empty()).collect()
}
