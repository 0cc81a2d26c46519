//! The limit of open files. The agent raises its own, since each client takes one, and reserves some for its own work,
//! its checks above all. Programs that it starts get the original limit: some cannot cope with more (`select`), or
//! iterate over all possible descriptors.
//!
//! Safe Rust can run nothing between fork and exec. Such a program therefore starts as lictor itself, which restores
//! the limit and then execs the program.

use super::lack::Seldom;
use rlimit::Resource;
use std::ffi::OsString;
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

/// Number of open files reserved for the agent; at most half of the limit.
const RESERVED: u64 = 1024;
/// First argument of a process that is to become another program. The soft and the hard limit follow, then the program.
const BECOME: &str = "--become";

/// The limits of open files that this process was started with.
#[derive(Clone, Copy, Debug)]
pub struct OpenFiles {
    soft: u64,
    hard: u64,
}

impl OpenFiles {
    /// Raises the soft limit to the hard one; `None` when it stays.
    #[must_use]
    pub fn raise() -> Option<Self> {
        let (soft, hard) = Resource::NOFILE.get().ok()?;
        match rlimit::increase_nofile_limit(u64::MAX) {
            Ok(raised) => (raised > soft).then_some(Self { soft, hard }),
            Err(error) => {
                tracing::warn!("the limit of {soft} open files cannot be raised: {error}");
                None
            }
        }
    }

    /// A command that starts a program with these limits and no input, and the pipe that reports whether it started.
    ///
    /// # Errors
    /// When the system gives no pipe, or the path of lictor is unknown.
    pub fn start(self, program: &str, arguments: &[String]) -> io::Result<(Command, Refusal)> {
        let own = if cfg!(target_os = "linux") { PathBuf::from("/proc/self/exe") } else { std::env::current_exe()? };
        let (refusal, told) = io::pipe()?;
        let mut command = Command::new(own);
        command.args([BECOME, &self.soft.to_string(), &self.hard.to_string(), program]).args(arguments).stdin(told);
        Ok((command, Refusal(refusal)))
    }
}

/// Why a program could not be started. Known when its process has ended.
#[derive(Debug)]
pub struct Refusal(PipeReader);

impl Refusal {
    /// The error, if there was one.
    #[must_use]
    pub fn read(mut self) -> Option<io::Error> {
        let mut code = [0; 4];
        self.0.read_exact(&mut code).ok()?;
        Some(io::Error::from_raw_os_error(i32::from_ne_bytes(code)))
    }
}

/// Execs another program if this process was started for that; otherwise does nothing. Must be called before anything
/// else.
#[must_use]
pub fn become_another() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != BECOME {
        return None;
    }
    let limit = |text: OsString| text.to_str()?.parse().ok();
    let (soft, hard, program) = (limit(arguments.next()?)?, limit(arguments.next()?)?, arguments.next()?);
    // Closed by the exec, which tells the agent that it succeeded.
    let refusal = io::stdin().as_fd().try_clone_to_owned();
    let error = match Resource::NOFILE.set(soft, hard) {
        Ok(()) => Command::new(program).args(arguments).stdin(Stdio::null()).exec(),
        Err(error) => error,
    };
    if let Ok(refusal) = refusal {
        // The agent may have dropped its end of the pipe.
        let _ = std::fs::File::from(refusal).write_all(&error.raw_os_error().unwrap_or_default().to_ne_bytes());
    }
    Some(ExitCode::FAILURE)
}

/// Whether a client's connection uses a file descriptor reserved for the agent; it must then be closed. The system
/// gives the lowest free number, so the number tells how many files are open.
#[must_use]
pub fn is_reserved(connection: &impl AsRawFd) -> bool {
    static TOLD: Seldom = Seldom::new();
    let Ok(limit) = Resource::NOFILE.get_soft() else { return false };
    let reserved = u64::try_from(connection.as_raw_fd()).is_ok_and(|file| file >= limit - RESERVED.min(limit / 2));
    if reserved && TOLD.lets() {
        tracing::warn!("too many clients for {limit} open files: raise the limit (LimitNOFILE, ulimit -Hn)");
    }
    reserved
}
