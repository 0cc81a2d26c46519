//! A process that ends a program, with all that it has started, when its supervisor is killed. The parent-death signal reaches
//! only the direct child, and a change of user clears it.

use super::clock;
use super::exec::own_path;
use super::process::{POLL_INTERVAL, ProcessSet};
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io;
use std::process::{ExitCode, Stdio};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The first argument of a watchdog process. The program's pid and the grace period in ms follow.
pub(super) const ARGUMENT: &str = "--watchdog";

/// Starts a watchdog for `program`. Dropping the result ends the watchdog, and leaves the program running.
///
/// # Errors
/// When the process cannot be started.
pub(super) fn start(program: Pid, grace: Duration) -> io::Result<Child> {
    let mut command = Command::new(own_path()?);
    command.args([ARGUMENT, &program.to_string(), &grace.as_millis().to_string()]).process_group(0).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());

    // The watchdog inherits this mask, and so survives a signal that is sent to all of its supervisor's processes.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let spawned = command.spawn();
    mask.thread_set_mask()?;
    spawned
}

pub(super) fn run(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let program = Pid::from_raw(arguments.next()?.to_str()?.parse().ok().filter(|pid| *pid > 1)?);
    let grace = Duration::from_millis(arguments.next()?.to_str()?.parse().ok()?);
    let mut processes = ProcessSet::of(program);

    // Stdin is a pipe from the supervisor, so this returns when the supervisor has died.
    io::copy(&mut io::stdin(), &mut io::sink()).ok()?;

    let deadline = clock::now() + grace;
    let mut signal = Some(Signal::SIGTERM);
    while processes.signal(signal) && signal != Some(Signal::SIGKILL) {
        std::thread::park_timeout(POLL_INTERVAL);
        signal = (clock::now() >= deadline).then_some(Signal::SIGKILL);
    }
    Some(ExitCode::SUCCESS)
}
