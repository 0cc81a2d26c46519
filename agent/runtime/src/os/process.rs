//! Child processes and their process groups.

pub use nix::unistd::Pid;
pub(crate) use tokio::net::unix::pipe::Receiver as OutputPipe;

use super::service_manager;
use nix::sys::signal::{Signal, kill, killpg};
use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::fd::AsFd as _;
use tokio::process::{Child, Command};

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
pub(crate) fn output_pipe() -> io::Result<(OutputPipe, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((OutputPipe::from_owned_fd(reader.into())?, writer))
}

/// This process's standard error, without the lock of `Stderr`.
pub(crate) fn unlocked_stderr() -> io::Result<File> {
    Ok(File::from(io::stderr().as_fd().try_clone_to_owned()?))
}

/// A process group that is killed when this value is dropped, unless it is released.
pub(crate) struct Group(Option<Pid>);

impl Group {
    /// Starts a child of the agent as the leader of a new group.
    pub(crate) fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        hide_manager(command);
        let child = use_own_group(command).kill_on_drop(true).spawn()?;
        let group = Self(pid(&child));
        Ok((child, group))
    }

    pub(crate) fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The whole group may have ended already.
            signal_group(group, Some(Signal::SIGKILL));
        }
    }
}
