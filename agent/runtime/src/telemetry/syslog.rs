//! The log for the machine's syslog, over its local socket.
//!
//! A syslog that does not read must not stop the agent. Lines are dropped then, and their number is reported later.

pub use crate::os::syslog::SOCKET;

use crate::console::format;
use crate::os::syslog::SyslogSocket;
use lictor_base::sync::lock;
use lictor_config::{LogLevel, Syslog};
use std::io;
use std::path::Path;
use std::sync::Mutex;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Sends each line as a message of its own.
#[derive(Debug)]
pub struct Sender {
    facility: u8,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    socket: SyslogSocket,
    /// Lines lost since the last report.
    dropped: u64,
}

impl Sender {
    /// Creates a sender to the syslog socket at `path`.
    ///
    /// # Errors
    /// When there can be no socket.
    pub(crate) fn new(path: &Path, Syslog { facility }: Syslog) -> io::Result<Self> {
        let state = State { socket: SyslogSocket::new(path)?, dropped: 0 };
        Ok(Self { facility, state: Mutex::new(state) })
    }

    /// Whether something listens at the path.
    ///
    /// # Errors
    /// When nothing does.
    pub(crate) fn test(&self) -> io::Result<()> {
        lock(&self.state).socket.test()
    }

    fn send(&self, level: LogLevel, line: &str) {
        let State { socket, dropped } = &mut *lock(&self.state);
        if *dropped > 0 {
            let report = format!("[WARN]  agent: log lines dropped while syslog was slow or absent: {dropped}");
            if socket.send(&self.message(LogLevel::Warn, &report)).is_ok() {
                *dropped = 0;
            }
        }
        let (_time, line) = line.split_once(' ').unwrap_or_default();
        *dropped += u64::from(socket.send(&self.message(level, line)).is_err());
    }

    /// A message as in RFC 3164, without the time: syslog adds its own.
    fn message(&self, level: LogLevel, line: &str) -> String {
        let severity = match level {
            LogLevel::Trace | LogLevel::Debug => 7,
            LogLevel::Info => 6,
            LogLevel::Warn => 4,
            LogLevel::Error => 3,
        };
        format!("<{}>lictor[{}]: {}", self.facility * 8 + severity, std::process::id(), line.trim_end())
    }
}

impl<S: Subscriber> Layer<S> for Sender {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        self.send(format::level(event), &format::line(event, false));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::{UnixDatagram, UnixListener};

    #[test]
    fn a_line_is_a_message_of_its_level_and_facility() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("log");
        let facility = Syslog::named("LOCAL3").expect("a facility");
        let sender = Sender::new(&path, facility).expect("a socket");
        assert!(sender.test().is_err(), "nothing listens");
        sender.send(LogLevel::Warn, "2026-01-01T00:00:00Z [WARN]  agent: lost\n");
        let syslog = UnixDatagram::bind(&path).expect("a free path");
        assert!(sender.test().is_ok());
        sender.send(LogLevel::Warn, "2026-01-01T00:00:00Z [WARN]  agent: low disk\n");
        let mut buffer = [0; 200];
        let length = syslog.recv(&mut buffer).expect("a report");
        assert!(buffer[..length].ends_with(b"slow or absent: 1"));
        let length = syslog.recv(&mut buffer).expect("a message");
        let text = std::str::from_utf8(&buffer[..length]).expect("text");
        assert_eq!(text, format!("<156>lictor[{}]: [WARN]  agent: low disk", std::process::id()));
    }

    #[test]
    fn a_stream_socket_works_after_it_was_full_or_closed() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("log");
        let syslog = UnixListener::bind(&path).unwrap();
        let sender = Sender::new(&path, Syslog::named("LOCAL3").unwrap()).unwrap();
        sender.test().unwrap();
        let mut sent = 0;
        while sender.state.lock().unwrap().dropped == 0 {
            sender.send(LogLevel::Info, "time two\nlines\n");
            sent += 1;
        }
        let accept = || BufReader::new(syslog.accept().unwrap().0).lines().map(Result::unwrap);
        let mut lines = accept();
        assert!(lines.by_ref().take(sent - 1).all(|line| line.ends_with(": two lines")));
        sender.send(LogLevel::Info, "time next\n");
        assert!(lines.next().unwrap().ends_with("slow or absent: 1"));
        assert!(lines.next().unwrap().ends_with(": next"));
        drop(lines);
        sender.send(LogLevel::Info, "time again\n");
        assert!(accept().next().unwrap().ends_with(": again"));
    }
}
