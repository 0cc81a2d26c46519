//! A process that ends a program's process group when its sidecar is killed. The parent-death signal reaches only the direct
//! child, and a change of user clears it.

use super::clock;
use super::exec::own_path;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io;
use std::process::{ExitCode, Stdio};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The first argument of that process. The group and the grace period in ms follow.
pub(super) const ARGUMENT: &str = "--watchdog";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Dropping the result ends the watchdog, and leaves the group alone.
///
/// # Errors
/// When the process cannot be started.
pub fn start(group: Pid, grace: Duration) -> io::Result<Child> {
    let mut command = Command::new(own_path()?);
    command.args([ARGUMENT, &group.to_string(), &grace.as_millis().to_string()]).process_group(0).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

pub(super) fn run(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let group = Pid::from_raw(arguments.next()?.to_str()?.parse().ok().filter(|group| *group > 1)?);
    let grace = Duration::from_millis(arguments.next()?.to_str()?.parse().ok()?);
    // The pipe ends with the sidecar.
    io::copy(&mut io::stdin(), &mut io::sink()).ok()?;
    let deadline = clock::now() + grace;
    let mut signal = Some(Signal::SIGTERM);
    while killpg(group, signal).is_ok() && signal != Some(Signal::SIGKILL) {
        std::thread::park_timeout(POLL_INTERVAL);
        signal = (clock::now() >= deadline).then_some(Signal::SIGKILL);
    }
    Some(ExitCode::SUCCESS)
}
