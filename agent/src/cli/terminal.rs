//! The standard streams of all commands. A terminal gets control characters escaped; a pipe or file gets the exact bytes.

use lictor_base::escape;
use std::io::{self, IsTerminal, Write};

pub(super) fn stdout() -> impl Write {
    Escaping(io::stdout())
}

pub(super) fn stderr() -> impl Write {
    Escaping(io::stderr())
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
