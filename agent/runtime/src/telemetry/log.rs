//! Starts the log, with its levels and its destinations: standard output, files, syslog and the monitor.

use super::log_file::LogFile;
use super::monitor::{Monitor, MonitorLayer};
use super::syslog;
use crate::console::{self, format};
use lictor_base::cause::cause;
use lictor_config::{LogConfig, LogLevel};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, reload};

pub use format::ACCESS_TARGET;

struct LineFormat {
    json: bool,
}

const fn threshold(level: LogLevel) -> Level {
    match level {
        LogLevel::Trace => Level::TRACE,
        LogLevel::Debug => Level::DEBUG,
        LogLevel::Info => Level::INFO,
        LogLevel::Warn => Level::WARN,
        LogLevel::Error => Level::ERROR,
    }
}

impl<S, N> FormatEvent<S, N> for LineFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        writer.write_str(&format::line(event, self.json))
    }
}

/// The log's targets. Libraries log only warnings and errors.
fn targets(level: LogLevel) -> Targets {
    let own = threshold(level);
    let others = own.min(Level::WARN);
    Targets::new().with_default(others).with_target("lictor", own).with_target(ACCESS_TARGET, Level::INFO)
}

/// Changes the level of the log while it is written.
pub(crate) type SetLevel = Box<dyn Fn(LogLevel) + Send>;

/// Access to the log of this process, once it has started.
pub struct LogHandle {
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) set_level: SetLevel,
}

/// Why the log cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot start the log: {}", cause(.0))]
    Queue(io::Error),
    #[error("log_file {}: {}; give a path that it may write to", path.display(), cause(error))]
    File { path: PathBuf, error: io::Error },
    #[error("enable_syslog: {0}")]
    Syslog(io::Error),
}

/// Starts logging to standard output, to files, and to the clients of the monitor.
pub fn start(config: &LogConfig) -> Result<LogHandle, LogError> {
    start_on(BoxMakeWriter::new(io::stdout), config)
}

/// As [`start`], but on standard error, for a process whose standard output belongs to another program.
pub fn start_on_stderr(config: &LogConfig) -> Result<LogHandle, LogError> {
    let queue = super::queue::Queue::start().map_err(LogError::Queue)?;
    start_on(BoxMakeWriter::new(move || queue.clone()), config)
}

fn start_on(stream: BoxMakeWriter, config: &LogConfig) -> Result<LogHandle, LogError> {
    let level = config.level;
    let json = config.json;
    if json {
        console::use_json();
    }

    let writer = match &config.file {
        None => stream,
        Some(path) => {
            let file =
                LogFile::open(path, &config.rotation).map_err(|error| LogError::File { path: path.clone(), error })?;
            BoxMakeWriter::new(stream.and(Mutex::new(file)))
        }
    };

    let (monitor_filter, handle) = reload::Layer::new(Targets::new());
    let monitor = Monitor::new(Box::new(move |level| {
        // Fails only when there is no subscriber.
        let _ = handle.reload(level.map_or_else(Targets::new, targets));
    }));
    let monitor_layer = MonitorLayer(Arc::clone(&monitor));

    let lines = tracing_subscriber::fmt::layer().log_internal_errors(false);
    let lines = lines.event_format(LineFormat { json }).with_writer(writer);
    let (output_filter, output_handle) = reload::Layer::new(targets(level));

    let syslog = config.syslog.map(|syslog| syslog::Sender::new(Path::new(syslog::SOCKET), syslog)).transpose();
    let syslog = syslog.map_err(LogError::Syslog)?;
    let syslog_error = syslog.as_ref().and_then(|syslog| syslog.test().err());
    let (syslog_filter, syslog_handle) = reload::Layer::new(targets(level));

    let _ = tracing_subscriber::registry()
        .with(lines.with_filter(output_filter))
        .with(monitor_layer.with_filter(monitor_filter))
        .with(syslog.with_filter(syslog_filter))
        .try_init();
    if let Some(error) = syslog_error {
        tracing::warn!("enable_syslog: nothing listens at {} yet: {error}; start syslog", syslog::SOCKET);
    }

    let set_level = Box::new(move |level| {
        let _ = output_handle.reload(targets(level));
        let _ = syslog_handle.reload(targets(level));
    });
    Ok(LogHandle { monitor, set_level })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_names_its_module_and_obeys_the_level() {
        for (target, name) in [
            ("lictor_agent", "agent"),
            ("lictor_agent::cli::watches", "agent.cli"),
            ("lictor_dispatch::tasks::join", "agent.tasks"),
            ("lictor_core::agent", "agent.agent"),
            ("lictor_core::server::role", "agent.server"),
            ("lictor_dns::server", "dns.server"),
            ("lictor_local::state", "agent.local"),
            (module_path!(), "agent.runtime"),
        ] {
            assert_eq!(format::module(target), name);
            assert!(targets(LogLevel::Debug).would_enable(target, &Level::DEBUG), "{target}");
        }
    }
}
