//! Starting and inspecting processes.

use std::io;
use std::process::ExitStatus;
use tokio::process::Command;

/// A command that runs `line` in `cmd`. That has its own rules for quotes: with `/S`, it removes only the outer pair.
pub(crate) fn shell_command(line: &str) -> Command {
    let mut command = Command::new(std::env::var_os("ComSpec").unwrap_or_else(|| "cmd".into()));
    command.args(["/S", "/C"]).raw_arg(format!("\"{line}\""));
    command
}

/// Always fails, since a Windows process cannot replace itself.
pub(crate) fn exec(_command: &mut std::process::Command) -> io::Error {
    io::ErrorKind::Unsupported.into()
}

pub(crate) fn command_line(_pid: u32) -> io::Result<Vec<String>> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn enter_directory_of(_pid: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// How a program ended, in Go's words, which Consul prints.
pub(crate) fn describe_exit(status: ExitStatus) -> String {
    match status.code().unwrap_or_default().cast_unsigned() {
        code @ 0x1_0000.. => format!("exit status {code:#x}"),
        code => format!("exit status {code}"),
    }
}

/// Returns standard output. No browser of Windows writes to it.
pub(crate) fn take_stdout() -> io::Result<impl io::Write> {
    Ok(io::stdout())
}
