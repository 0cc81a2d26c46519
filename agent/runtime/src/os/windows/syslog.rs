//! Windows has no syslog.

use std::io;
use std::path::Path;

pub const SOCKET: &str = "";

#[derive(Debug)]
pub(crate) enum SyslogSocket {}

impl SyslogSocket {
    pub(crate) fn new(_path: &Path) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "syslog is not available on Windows; set log_file instead"))
    }

    pub(crate) const fn test(&self) -> io::Result<()> {
        match *self {}
    }

    pub(crate) const fn send(&mut self, _message: &str) -> io::Result<()> {
        match *self {}
    }
}
