//! The group, children and exit code of a process.

use lictor_runtime::os::process::Pid;
use nix::unistd::{getpgid, getpgrp};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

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
