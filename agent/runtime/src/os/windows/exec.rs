//! Windows has no limit of open files to restore, so programs start directly.

use super::open_files::OpenFiles;
use std::io;
use std::process::{Command, ExitCode};

impl OpenFiles {
    pub const fn start(self, _program: &str, _arguments: &[String]) -> io::Result<(Command, ExecErrorPipe)> {
        match self {}
    }
}

/// A program that cannot start fails at once.
#[derive(Debug)]
pub enum ExecErrorPipe {}

impl ExecErrorPipe {
    pub const fn read(self) -> Option<io::Error> {
        match self {}
    }
}

pub const fn has_sockets_from_systemd(_process: u32) -> bool {
    false
}

/// No process is started as a helper.
pub const fn run_helper() -> Option<ExitCode> {
    None
}
