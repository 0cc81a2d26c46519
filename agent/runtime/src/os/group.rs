//! A child of the agent, with the processes that it starts.

use super::process::{Process, hide_manager};
use super::signals::Signal;
use std::io;
use tokio::process::Command;

/// A child process and its process group, which is killed on drop unless it was released.
pub(crate) struct Group {
    pub(crate) leader: Process,
    needs_kill: bool,
}

impl Group {
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        hide_manager(&mut command);
        super::hide_invitation(&mut command);
        command.kill_on_drop(true);
        Ok(Self { leader: Process::spawn(command, true)?, needs_kill: true })
    }

    /// Lets the group's remaining processes outlive this value.
    pub(crate) const fn release(&mut self) {
        self.needs_kill = false;
    }

    /// Kills the process group, unless it was released.
    pub(crate) fn kill(&mut self) {
        if std::mem::take(&mut self.needs_kill) {
            self.leader.signal(Signal::SIGKILL);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}
