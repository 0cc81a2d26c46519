//! Shows the progress of long operations on standard error, if that is a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{IsTerminal, Read};

/// A progress bar, which is hidden unless standard error is a terminal.
#[derive(Clone, Debug)]
pub(crate) struct Progress(ProgressBar);

const BYTES: &str = "{prefix} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}";
const ITEMS: &str = "{prefix} {wide_bar} {pos}/{len} {eta}";
const UNKNOWN: &str = "{prefix} {spinner} {bytes} {bytes_per_sec}";

impl Progress {
    /// A progress bar for a known number of bytes.
    pub(crate) fn of(what: &'static str, bytes: u64) -> Self {
        Self::new(what, Some(bytes), BYTES)
    }

    /// A progress bar for a known number of items.
    pub(crate) fn counted(what: &'static str, items: usize) -> Self {
        Self::new(what, Some(items as u64), ITEMS)
    }

    /// A progress indicator for an unknown number of bytes.
    pub(crate) fn unbounded(what: &'static str) -> Self {
        Self::new(what, None, UNKNOWN)
    }

    fn new(what: &'static str, len: Option<u64>, template: &str) -> Self {
        let terminal = std::io::stderr().is_terminal();
        let target = if terminal { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_bad| ProgressStyle::default_bar());
        Self(ProgressBar::with_draw_target(len, target).with_style(style).with_prefix(what))
    }

    pub(crate) fn inc(&self, by: u64) {
        self.0.inc(by);
    }

    /// Counts the bytes that are read from `input`.
    pub(crate) fn reader(&self, input: impl Read) -> impl Read {
        self.0.wrap_read(input)
    }

    /// Clears the line.
    pub(crate) fn finish(&self) {
        self.0.finish_and_clear();
    }
}
