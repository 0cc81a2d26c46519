//! Child processes, each in a job object with the processes that it starts.

pub(crate) use tokio::net::windows::named_pipe::NamedPipeServer as OutputPipe;

use super::signals::Signal;
use process_wrap::tokio::{ChildWrapper, CommandWrap, CreationFlags, JobObject};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::windows::io::AsHandle as _;
use std::process::ExitStatus;
use tokio::net::windows::named_pipe::ServerOptions;
use tokio::process::{ChildStdin, ChildStdout, Command};

/// The creation flag for a process that the console's Ctrl-C does not reach.
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;

/// Does nothing: on Windows, a child cannot report to the service control manager in the agent's name.
pub const fn hide_manager(_command: &mut Command) {}

/// A pipe for a child's output. It has a name, since reading an anonymous one would hold a thread for as long as any
/// process keeps it open.
pub(crate) async fn output_pipe() -> io::Result<(OutputPipe, File)> {
    let name = format!(r"\\.\pipe\lictor-{:x}", RandomState::new().hash_one(()));
    let reader =
        ServerOptions::new().first_pipe_instance(true).max_instances(1).access_outbound(false).create(&name)?;
    let writer = File::options().write(true).open(&name)?;
    reader.connect().await?;
    Ok((reader, writer))
}

/// This process's standard error, without the lock of `Stderr`.
pub(crate) fn unlocked_stderr() -> io::Result<File> {
    Ok(File::from(io::stderr().as_handle().try_clone_to_owned()?))
}

/// The exit code of a child, or 255 if it is larger.
pub fn exit_code(status: ExitStatus) -> u8 {
    status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// A child, and the processes that it starts.
pub struct Process {
    job: Box<dyn ChildWrapper>,
    has_own_group: bool,
}

impl Process {
    pub fn spawn(command: Command, has_own_group: bool) -> io::Result<Self> {
        let flags = CreationFlags(if has_own_group { CREATE_NEW_PROCESS_GROUP } else { 0 });
        let job = CommandWrap::from(command).wrap(flags).wrap(JobObject).spawn()?;
        Ok(Self { job, has_own_group })
    }

    /// Windows has no watchdog.
    pub const fn start_watchdog(&mut self, _grace: std::time::Duration) -> io::Result<()> {
        Ok(())
    }

    /// Signals all processes of the job, which on Windows is the same as [`Self::signal`].
    pub fn signal_all(&mut self, signal: Signal) {
        self.signal(signal);
    }

    /// Waits until all the processes have ended.
    pub async fn wait_for_all(&mut self) {
        let _ = self.job.wait().await;
    }

    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.job.stdin().take()
    }

    pub(crate) fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.job.stdout().take()
    }

    /// Waits for the child, but not for the processes that it has started.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.job.inner_mut().wait().await
    }

    /// Kills all processes for a stop signal, since Windows cannot ask them to stop. SIGINT is skipped if the console
    /// has already sent them its Ctrl-C.
    pub fn signal(&mut self, signal: Signal) {
        if matches!(signal, Signal::SIGTERM | Signal::SIGKILL) || (signal == Signal::SIGINT && self.has_own_group) {
            let _ = self.job.start_kill();
        }
    }
}
