//! Log lines in Consul's format: `<RFC 3339> [INFO]  module: message: key=value`.

use super::log_file::LogFile;
use super::monitor::{Ear, Monitor};
use super::{console, syslog};
use lictor_base::cause::cause;
use lictor_base::{escape, redact};
use lictor_config::{LogConfig, LogLevel};
use std::fmt::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use tracing::{Event, Level, Subscriber, field};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, reload};

/// Maximum length of a message or field in bytes.
const FIELD_MAX: usize = 4 << 10;

struct Lines {
    json: bool,
}

/// Collects an event's message and its other fields.
#[derive(Default)]
struct Fields {
    message: String,
    rest: Vec<(&'static str, String)>,
}

impl field::Visit for Fields {
    fn record_str(&mut self, field: &field::Field, value: &str) {
        let value = truncated(redact::urls(value));
        match field.name() {
            "message" => self.message = value,
            name => self.rest.push((name, value)),
        }
    }

    fn record_debug(&mut self, field: &field::Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// Cuts a text that is too long for a log.
pub(crate) fn truncated(mut text: String) -> String {
    if text.len() > FIELD_MAX {
        text.truncate((0..=FIELD_MAX).rfind(|&end| text.is_char_boundary(end)).unwrap_or_default());
        text.push_str("...");
    }
    text
}

pub(crate) fn level(event: &Event<'_>) -> LogLevel {
    match *event.metadata().level() {
        Level::TRACE => LogLevel::Trace,
        Level::DEBUG => LogLevel::Debug,
        Level::INFO => LogLevel::Info,
        Level::WARN => LogLevel::Warn,
        Level::ERROR => LogLevel::Error,
    }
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

/// The module that a line names. Scripts filter by it, so it does not follow the crates: `lictor_core::server::role` is
/// `agent.server`.
fn module(target: &str) -> String {
    let mut parts = target.split("::");
    let first = parts.next().unwrap_or_default();
    match (first.strip_prefix("lictor_").unwrap_or(first), parts.next()) {
        (name @ ("gossip" | "consensus" | "local" | "config" | "runtime" | "mesh" | "xds"), _)
        | ("base" | "core" | "api", Some(name)) => {
            format!("agent.{name}")
        }
        (name, Some(second)) => format!("{name}.{second}"),
        (name, None) => name.to_owned(),
    }
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        writer.write_str(&line(event, self.json))
    }
}

/// An event as one line, with a newline.
pub(crate) fn line(event: &Event<'_>, json: bool) -> String {
    let mut fields = Fields::default();
    event.record(&mut fields);
    compose(json, level(event), &module(event.metadata().target()), fields)
}

/// A line of the monitor itself, formatted as if it had been logged.
pub(crate) fn own_line(json: bool, message: &str) -> String {
    compose(json, LogLevel::Warn, "agent.monitor", Fields { message: message.to_owned(), rest: Vec::new() })
}

/// A message as a line of JSON, formatted as if it had been logged.
pub(super) fn json_line(level: LogLevel, message: &str) -> String {
    compose(true, level, "agent", Fields { message: redact::urls(message), rest: Vec::new() })
}

fn compose(json: bool, level: LogLevel, module: &str, fields: Fields) -> String {
    let mut time = String::new();
    // A line without its time is better than none.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    if json {
        let mut object = serde_json::Map::new();
        let mut set = |key: &str, value: String| object.insert(key.to_owned(), value.into());
        set("@level", level.name().to_lowercase());
        set("@message", fields.message);
        set("@module", module.to_owned());
        set("@timestamp", time);
        for (key, value) in fields.rest {
            set(key, value);
        }
        return escape::line(&serde_json::Value::Object(object).to_string()) + "\n";
    }
    let level = format!("[{}]", level.name());
    let mut line = format!("{time} {level:<7} {module}: {}", fields.message);
    if !fields.rest.is_empty() {
        line.push(':');
    }
    for (key, value) in fields.rest {
        let _ = write!(line, " {key}={value}");
    }
    escape::line(&line) + "\n"
}

/// The log's targets. Libraries log only warnings and errors.
fn targets(level: LogLevel) -> Targets {
    let own = threshold(level);
    let others = own.min(Level::WARN);
    Targets::new().with_default(others).with_target("lictor", own)
}

/// Changes the level of the log while it is written.
pub type SetLevel = Box<dyn Fn(LogLevel) + Send>;

/// Starts logging to standard output, to files, and to the clients of the monitor.
///
/// # Errors
/// When the log file cannot be created, or no socket for the syslog.
pub fn start(config: &LogConfig) -> Result<(Arc<Monitor>, SetLevel), String> {
    start_on(BoxMakeWriter::new(std::io::stdout), config)
}

/// As [`start`], but on standard error, for a process whose standard output belongs to another program.
///
/// # Errors
/// As [`start`].
pub fn start_on_stderr(config: &LogConfig) -> Result<(Arc<Monitor>, SetLevel), String> {
    let queue = super::queue::Queue::start().map_err(|error| format!("cannot start the log: {}", cause(&error)))?;
    start_on(BoxMakeWriter::new(move || queue.clone()), config)
}

fn start_on(stream: BoxMakeWriter, config: &LogConfig) -> Result<(Arc<Monitor>, SetLevel), String> {
    let level = config.level;
    let json = config.json;
    if json {
        console::use_json();
    }
    let writer = match &config.file {
        None => stream,
        Some(path) => {
            let file = LogFile::open(path, &config.rotation).map_err(|error| {
                format!("log_file {}: {}; give a path that it may write to", path.display(), cause(&error))
            })?;
            BoxMakeWriter::new(stream.and(Mutex::new(file)))
        }
    };
    let (heard, handle) = reload::Layer::new(Targets::new());
    let monitor = Monitor::new(Box::new(move |level| {
        // Fails only when there is no subscriber.
        let _ = handle.reload(level.map_or_else(Targets::new, targets));
    }));
    let lines = tracing_subscriber::fmt::layer().log_internal_errors(false);
    let lines = lines.event_format(Lines { json }).with_writer(writer);
    let ear = Ear(Arc::clone(&monitor));
    let (written, written_handle) = reload::Layer::new(targets(level));
    let syslog = config.syslog.map(|syslog| syslog::Sender::new(Path::new(syslog::SOCKET), syslog)).transpose();
    let syslog = syslog.map_err(|error| format!("enable_syslog: {error}"))?;
    let silent = syslog.as_ref().and_then(|syslog| syslog.test().err());
    let (sent, sent_handle) = reload::Layer::new(targets(level));
    let _ = tracing_subscriber::registry()
        .with(lines.with_filter(written))
        .with(ear.with_filter(heard))
        .with(syslog.with_filter(sent))
        .try_init();
    if let Some(error) = silent {
        tracing::warn!("enable_syslog: nothing listens at {} yet: {error}; start syslog", syslog::SOCKET);
    }
    Ok((
        monitor,
        Box::new(move |level| {
            drop(written_handle.reload(targets(level)));
            drop(sent_handle.reload(targets(level)));
        }),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_released_module_and_level() {
        for (target, name) in [
            ("lictor_agent", "agent"),
            ("lictor_agent::cli::watches", "agent.cli"),
            ("lictor_api::forward::join", "agent.forward"),
            ("lictor_core::agent", "agent.agent"),
            ("lictor_core::server::role", "agent.server"),
            ("lictor_dns::server", "dns.server"),
            ("lictor_local::state", "agent.local"),
            (module_path!(), "agent.runtime"),
        ] {
            assert_eq!(module(target), name);
            assert!(targets(LogLevel::Debug).would_enable(target, &Level::DEBUG), "{target}");
        }
    }
}
