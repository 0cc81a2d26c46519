//! Messages that bypass the log, such as errors before it has started. With `log_json` they have the form of its lines,
//! so that a collector can parse all output of the process.

pub(crate) mod format;

use lictor_base::escape;
use lictor_config::LogLevel;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};

static JSON: AtomicBool = AtomicBool::new(false);

/// From now on, messages and panics of this process are written as JSON.
pub fn use_json() {
    if !JSON.swap(true, Ordering::Relaxed) {
        std::panic::set_hook(Box::new(|panic| {
            let backtrace = std::backtrace::Backtrace::capture();
            write(LogLevel::Error, &format!("{panic}\nbacktrace: {backtrace}"));
        }));
    }
}

/// Whether [`use_json`] was called.
pub fn is_json() -> bool {
    JSON.load(Ordering::Relaxed)
}

/// Writes a message to standard error, at any log level. Unlike `eprintln!`, it does not panic when the reader has gone.
pub fn write(level: LogLevel, text: &str) {
    let line = if is_json() {
        format::json_line(level, text.trim_start_matches("==> ").trim_end())
    } else {
        format!("{}\n", escape::lines(text))
    };
    let _ = std::io::stderr().write_all(line.as_bytes());
}
