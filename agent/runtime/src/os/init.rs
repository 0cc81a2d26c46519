//! The duties of PID 1, which inherits every orphan of its container and must reap it.
//!
//! Reaping any child in the working process would take the exit statuses of that process's own children. So PID 1
//! starts the same command as its child, and itself only reaps and passes signals on.

use std::process::ExitCode;

/// Returns the command's exit code if this process has served as its init, and `None` if it is to run the command
/// itself. Must be called before any thread is started.
pub fn run() -> Option<ExitCode> {
    #[cfg(target_os = "linux")]
    if std::process::id() == 1 {
        use {crate::console, lictor_config::LogLevel};
        let warn = |error: &std::io::Error| console::write(LogLevel::Warn, &format!("orphans are not reaped: {error}"));
        return linux::run().inspect_err(warn).ok();
    }
    None
}

#[cfg(target_os = "linux")]
mod linux {
    use crate::os::exec::own_path;
    use nix::sys::signal::{SigSet, Signal, kill};
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
    use nix::unistd::Pid;
    use std::io;
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, ExitCode};

    pub(super) fn run() -> io::Result<ExitCode> {
        let signals = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_CLOEXEC)?;
        let mut arguments = std::env::args_os();
        let child = Command::new(own_path()?).arg0(arguments.next().unwrap_or_default()).args(arguments).spawn()?;
        let child = Pid::from_raw(child.id().cast_signed());

        // Block signals only after the spawn, since a child inherits the mask. This cannot fail with a valid set.
        let _ = SigSet::all().thread_block();

        loop {
            if let Some(code) = reap(child) {
                return Ok(ExitCode::from(code));
            }

            // Do not forward signals from the kernel, such as Ctrl-C: the terminal has sent them to the child too.
            let received = signals.read_signal().ok().flatten().filter(|info| info.ssi_code != nix::libc::SI_KERNEL);
            let signal = received.and_then(|info| Signal::try_from(info.ssi_signo.cast_signed()).ok());
            if let Some(signal) = signal.filter(|signal| *signal != Signal::SIGCHLD) {
                let _ = kill(child, signal);
            }
        }
    }

    /// Reaps the processes that have ended, and returns the exit code of `child` if it is one of them.
    fn reap(child: Pid) -> Option<u8> {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) if pid == child => return Some(code as u8),
                Ok(WaitStatus::Signaled(pid, signal, _)) if pid == child => return Some(128 + signal as u8),
                Ok(WaitStatus::StillAlive) => return None,
                Err(nix::errno::Errno::ECHILD) => return Some(u8::MAX),
                _ => {}
            }
        }
    }
}
