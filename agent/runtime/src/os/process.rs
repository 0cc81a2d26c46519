//! Child processes and their process groups.

use super::manager;
use nix::sys::signal::{Signal, killpg};
pub use nix::unistd::Pid;
use std::io;
use tokio::process::{Child, Command};

/// Keeps a child of the agent from reporting to the service manager in the agent's name.
pub fn hide_manager(command: &mut Command) {
    for name in manager::VARIABLES {
        command.env_remove(name);
    }
}

/// `None` once the child has been waited for.
pub fn pid(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw)
}

/// A process group that is killed when this value is dropped, unless it is released.
pub(crate) struct Group(Option<Pid>);

impl Group {
    /// Starts a child of the agent as the leader of a new group.
    pub(crate) fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        hide_manager(command);
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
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
            // ESRCH: the whole group has ended already.
            let _gone = killpg(group, Signal::SIGKILL);
        }
    }
}
