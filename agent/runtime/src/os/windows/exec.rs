//! Windows has no limit of open files to restore, so programs start directly.

use super::open_files::OpenFiles;
use std::io;
use std::process::{Command, ExitCode};

impl OpenFiles {
    pub const fn start(self, _program: &str, _arguments: &[String]) -> io::Result<(Command, ExecErrorPipe)> {
        match self {}
    }
}

/// Has no values: on Windows, the spawn itself reports that a program cannot start.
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

/// Returns `None`: on Windows, lictor never starts itself as a helper process.
pub const fn run_helper() -> Option<ExitCode> {
    None
}
