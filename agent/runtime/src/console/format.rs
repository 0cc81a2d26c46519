//! Log lines in Consul's format: `<RFC 3339> [INFO]  module: message: key=value`.

use lictor_base::{escape, redact};
use lictor_config::LogLevel;
use serde_json::Value;
use std::fmt::{self, Write as _};
use tracing::{Event, Level, field};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

/// The `tracing` target of a sidecar's access log. It ignores the log level, and its JSON has unquoted numbers.
pub const ACCESS_TARGET: &str = "lictor_sidecar::upstream::access";
/// Maximum length of a message or field in bytes.
const FIELD_MAX: usize = 4 << 10;

/// Collects an event's message and its other fields.
#[derive(Default)]
struct Fields {
    message: String,
    rest: Vec<(&'static str, Value)>,
    keeps_numbers: bool,
}

impl field::Visit for Fields {
    fn record_str(&mut self, field: &field::Field, value: &str) {
        let value = truncated(redact::urls(value));
        match field.name() {
            "message" => self.message = value,
            name => self.rest.push((name, value.into())),
        }
    }

    fn record_u64(&mut self, field: &field::Field, value: u64) {
        self.rest.push((field.name(), if self.keeps_numbers { value.into() } else { value.to_string().into() }));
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

/// The module that a line names, in the style of Consul: `lictor_core::server::role` is `agent.server`.
pub(crate) fn module(target: &str) -> String {
    let mut parts = target.split("::");
    let first = parts.next().unwrap_or_default();
    match (first.strip_prefix("lictor_").unwrap_or(first), parts.next()) {
        (name @ ("gossip" | "consensus" | "local" | "config" | "runtime" | "mesh" | "xds"), _)
        | ("base" | "core" | "api" | "dispatch", Some(name)) => {
            format!("agent.{name}")
        }
        ("client", _) | ("agent", Some("sync" | "backup")) => "agent.cli".to_owned(),
        (name, Some(second)) => format!("{name}.{second}"),
        (name, None) => name.to_owned(),
    }
}

/// An event as one line, with a newline.
pub(crate) fn line(event: &Event<'_>, json: bool) -> String {
    let mut fields = Fields { keeps_numbers: event.metadata().target() == ACCESS_TARGET, ..Fields::default() };
    event.record(&mut fields);
    compose(json, level(event), &module(event.metadata().target()), fields)
}

/// Formats a warning that only one client of `agent/monitor` gets, as if it had been logged.
pub(crate) fn own_line(json: bool, message: &str) -> String {
    compose(json, LogLevel::Warn, "agent.monitor", Fields { message: message.to_owned(), ..Fields::default() })
}

/// A message as a line of JSON, formatted as if it had been logged.
pub(super) fn json_line(level: LogLevel, message: &str) -> String {
    compose(true, level, "agent", Fields { message: redact::urls(message), ..Fields::default() })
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
        object.extend(fields.rest.into_iter().map(|(key, value)| (key.to_owned(), value)));
        return escape::line(&Value::Object(object).to_string()) + "\n";
    }

    let level = format!("[{}]", level.name());
    let mut line = format!("{time} {level:<7} {module}: {}", fields.message);
    if !fields.rest.is_empty() {
        line.push(':');
    }
    for (key, value) in fields.rest {
        let _ = match value {
            Value::String(text) => write!(line, " {key}={text}"),
            number => write!(line, " {key}={number}"),
        };
    }
    escape::line(&line) + "\n"
}
