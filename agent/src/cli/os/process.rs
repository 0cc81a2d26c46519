//! Starting and inspecting processes.

use lictor_runtime::os::signals::Signal;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::ExitStatus;
use tokio::process::Command;

/// A command that runs `line` in the user's shell.
pub(crate) fn shell_command(line: &str) -> Command {
    let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
    let mut command = Command::new(shell.unwrap_or_else(|| "/bin/sh".into()));
    command.arg("-c").arg(line);
    command
}

/// Replaces this process with the command. Returns only if that fails.
pub(crate) fn exec(command: &mut std::process::Command) -> io::Error {
    command.exec()
}

/// The command line of another process, beginning with its program. Fails without Linux's `/proc`.
pub(crate) fn command_line(pid: u32) -> io::Result<Vec<String>> {
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    Ok(line.split_terminator('\0').map(str::to_owned).collect())
}

/// Changes to the working directory of another process. That takes the same user and capabilities, and Linux's `/proc`.
pub(crate) fn enter_directory_of(pid: u32) -> io::Result<()> {
    std::env::set_current_dir(format!("/proc/{pid}/cwd"))
}

/// How a program ended, in Go's words, which Consul prints.
pub(crate) fn describe_exit(status: ExitStatus) -> String {
    let signal = match status.signal().map(Signal::try_from) {
        None => return format!("exit status {}", status.code().unwrap_or_default()),
        Some(Ok(signal)) => signal,
        Some(Err(_unknown)) => return format!("signal {}", status.signal().unwrap_or_default()),
    };
    let word = match signal {
        Signal::SIGHUP => "hangup",
        Signal::SIGINT => "interrupt",
        Signal::SIGQUIT => "quit",
        Signal::SIGABRT => "aborted",
        Signal::SIGKILL => "killed",
        Signal::SIGSEGV => "segmentation fault",
        Signal::SIGPIPE => "broken pipe",
        Signal::SIGTERM => "terminated",
        other => return format!("signal: {other}"),
    };
    format!("signal: {word}")
}

/// Returns standard output, and directs what this process and its children write there to standard error.
pub(crate) fn take_stdout() -> io::Result<impl io::Write> {
    let own = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?;
    nix::unistd::dup2_stdout(io::stderr())?;
    Ok(std::fs::File::from(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_is_described_as_in_go() {
        let check = |raw: i32, expected: &str| assert_eq!(describe_exit(ExitStatus::from_raw(raw)), expected);
        check(0, "exit status 0");
        check(3 << 8, "exit status 3");
        check(15, "signal: terminated");
        check(9, "signal: killed");
        check(10, "signal: SIGUSR1");
    }
}
