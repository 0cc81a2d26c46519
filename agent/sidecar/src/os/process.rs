//! Signals for processes and process groups.
//!
//! Sending no signal (`None`) tests whether the recipient exists.

use lictor_runtime::os::process::Pid;
use lictor_runtime::os::signals::Signal;
use nix::sys::signal::{kill, killpg};
use nix::unistd::{getpgid, getpgrp};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use tokio::process::Command;

/// Makes the child the leader of a new process group.
pub(crate) fn use_own_group(command: &mut Command) {
    command.process_group(0);
}

/// Returns whether the process was reached.
pub(crate) fn signal(pid: Pid, signal: Option<Signal>) -> bool {
    kill(pid, signal).is_ok()
}

/// Returns whether any process of the group was reached.
pub(crate) fn signal_group(leader: Pid, signal: Option<Signal>) -> bool {
    killpg(leader, signal).is_ok()
}

pub(crate) fn is_in_our_group(pid: Pid) -> bool {
    getpgid(Some(pid)) == Ok(getpgrp())
}

/// The children of a process's main thread. Empty without Linux's `/proc`.
pub(crate) fn children(pid: Pid) -> Vec<Pid> {
    let list = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split_whitespace().flat_map(str::parse).map(Pid::from_raw).collect()
}

/// The exit code as a shell reports it: 128 plus the signal's number if a signal ended the process.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}
