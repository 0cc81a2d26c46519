//! Child processes and their process groups.

pub use nix::unistd::Pid;
pub(crate) use tokio::net::unix::pipe::Receiver as OutputPipe;

use super::service_manager;
use nix::sys::signal::{Signal, kill, killpg};
use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::fd::AsFd as _;
use std::process::ExitStatus;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Keeps a child of the agent from reporting to the service manager in the agent's name.
pub fn hide_manager(command: &mut Command) {
    for name in service_manager::VARIABLES {
        command.env_remove(name);
    }
}

/// `None` once the child has been waited for.
pub fn pid(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw)
}

/// Makes the child the leader of a new process group, which [`signal_group`] reaches.
pub fn use_own_group(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// Returns whether the process was reached. Sending `None` only tests that.
pub fn signal(pid: Pid, signal: Option<Signal>) -> bool {
    kill(pid, signal).is_ok()
}

/// Returns whether any process of the group was reached. Sending `None` only tests that.
pub fn signal_group(leader: Pid, signal: Option<Signal>) -> bool {
    killpg(leader, signal).is_ok()
}

/// A pipe for a child's output, which the agent reads without blocking.
pub(crate) async fn output_pipe() -> io::Result<(OutputPipe, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((OutputPipe::from_owned_fd(reader.into())?, writer))
}

/// This process's standard error, without the lock of `Stderr`.
pub(crate) fn unlocked_stderr() -> io::Result<File> {
    Ok(File::from(io::stderr().as_fd().try_clone_to_owned()?))
}

/// A child, and with its own group also the processes that it starts.
pub struct Process {
    child: Child,
    /// Unlike the child's id, this outlasts its exit.
    group: Option<Pid>,
}

impl Process {
    pub fn spawn(mut command: Command, has_own_group: bool) -> io::Result<Self> {
        if has_own_group {
            use_own_group(&mut command);
        }
        let child = command.spawn()?;
        let group = pid(&child).filter(|_| has_own_group);
        Ok(Self { child, group })
    }

    pub const fn has_own_group(&self) -> bool {
        self.group.is_some()
    }

    pub const fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    pub(crate) const fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Waits for the child, but not for the processes that it has started.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Processes that have ended meanwhile need no signal, so this cannot fail.
    pub fn signal(&mut self, signal: Signal) {
        if let Some(group) = self.group {
            signal_group(group, Some(signal));
        } else if let Some(pid) = pid(&self.child) {
            self::signal(pid, Some(signal));
        }
    }
}
