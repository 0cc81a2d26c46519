//! The standard streams of all commands. A terminal gets control characters escaped; a pipe or file gets the exact bytes.

use lictor_base::escape;
use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

pub(super) fn stdout() -> impl Write {
    Escaping(io::stdout())
}

pub(super) fn stderr() -> impl Write {
    Escaping(io::stderr())
}

/// A user's text as part of one line of a list on standard output. Only a terminal gets its line breaks escaped.
pub(super) fn within_line(text: &[u8]) -> Cow<'_, [u8]> {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    if *IS_TERMINAL { escape::line(&String::from_utf8_lossy(text)).into_bytes().into() } else { text.into() }
}

struct Escaping<W>(W);

impl<W: Write + IsTerminal> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.0.is_terminal() {
            return self.0.write(bytes);
        }
        // Invalid UTF-8 is replaced, since some terminals obey 8-bit controls.
        self.0.write_all(escape::lines(&String::from_utf8_lossy(bytes)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
