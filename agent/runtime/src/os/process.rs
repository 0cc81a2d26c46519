//! Child processes and their process groups.

pub use nix::unistd::Pid;
pub(crate) use tokio::net::unix::pipe::Receiver as OutputPipe;

use super::{service_manager, watchdog};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{getpgid, getsid};
use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// How often to check whether processes have ended. The system sends no event for those that are not children.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Keeps a child of the agent from reporting to the service manager in the agent's name.
pub fn hide_manager(command: &mut Command) {
    for name in service_manager::VARIABLES {
        command.env_remove(name);
    }
}

/// The child's process ID. `None` once the child has been waited for.
pub fn pid(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw)
}

/// Sends a signal, and returns whether the process was reached. `None` only tests whether it can be.
pub fn signal(pid: Pid, signal: Option<Signal>) -> bool {
    kill(pid, signal).is_ok()
}

/// The exit code as a shell reports it: 128 plus the signal's number if a signal ended the process.
pub fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// A pipe for a child's output, which the agent reads without blocking.
pub(crate) async fn output_pipe() -> io::Result<(OutputPipe, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((OutputPipe::from_owned_fd(reader.into())?, writer))
}

/// This process's standard error, without the lock of `Stderr`.
pub(crate) fn unlocked_stderr() -> io::Result<File> {
    Ok(File::from(io::stderr().as_fd().try_clone_to_owned()?))
}

/// A program and the processes that it starts. Those that begin a session of their own are daemons, and are left out.
pub(super) struct ProcessSet {
    program: Pid,
    /// Whether the program has its own process group. One that reads from a terminal must stay in the foreground group.
    leads_group: bool,
    session: Option<Pid>,
    /// The program and its known descendants, tracked by parent since some, such as `timeout`, leave the group.
    members: Vec<Pid>,
}

impl ProcessSet {
    pub(super) fn of(program: Pid) -> Self {
        Self::new(program, !getpgid(Some(program)).is_ok_and(|group| group != program))
    }

    fn new(program: Pid, leads_group: bool) -> Self {
        Self { program, leads_group, session: getsid(None).ok(), members: vec![program] }
    }

    /// Adds the current descendants to `members`. They can no longer be found once their parents have exited.
    fn update(&mut self) {
        let mut pending = std::mem::take(&mut self.members);
        while let Some(pid) = pending.pop() {
            // Skip a process in another session: it is a daemon, or an unrelated process that has reused the pid.
            let is_related =
                getsid(Some(pid)).is_ok_and(|session| Some(session) == self.session || session == self.program);
            if is_related && !self.members.contains(&pid) {
                self.members.push(pid);
                pending.extend(children(pid));
            }
        }
    }

    /// Signals all processes, and returns whether any was reached. `None` only tests whether any can be.
    pub(super) fn signal(&mut self, signal: Option<Signal>) -> bool {
        self.update();

        // Skip the processes that `killpg` reaches below, since a second signal can mean an order to abort.
        let mut is_reached = false;
        for pid in self.members.iter().filter(|pid| !self.leads_group || getpgid(Some(**pid)) != Ok(self.program)) {
            is_reached |= self::signal(*pid, signal);
        }
        (self.leads_group && killpg(self.program, signal).is_ok()) || is_reached
    }
}

/// The children of a process. Empty without Linux's `/proc`.
fn children(pid: Pid) -> Vec<Pid> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists: String = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("children"))).collect();
    lists.split_whitespace().flat_map(str::parse).map(Pid::from_raw).collect()
}

/// A child, with the processes that it starts.
pub struct Process {
    child: Child,
    processes: ProcessSet,
    watchdog: Option<Child>,
}

impl Process {
    pub fn spawn(mut command: Command, has_own_group: bool) -> io::Result<Self> {
        if has_own_group {
            command.process_group(0);
        }

        let child = command.spawn()?;
        let pid = pid(&child).ok_or(io::ErrorKind::NotFound)?;
        let processes = ProcessSet::new(pid, has_own_group);
        Ok(Self { child, processes, watchdog: None })
    }

    /// Starts a watchdog that ends the child's processes if this one is killed: SIGTERM, then SIGKILL after `grace`.
    pub fn start_watchdog(&mut self, grace: Duration) -> io::Result<()> {
        self.watchdog = Some(watchdog::start(self.processes.program, grace)?);
        Ok(())
    }

    pub const fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    pub(crate) const fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Waits for the child, but not for the processes that it has started.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Signals the child's own group, or else the child. Processes that have ended need no signal, so this cannot fail.
    pub fn signal(&mut self, signal: Signal) {
        if self.processes.leads_group {
            let _ = killpg(self.processes.program, signal);
        } else {
            self.signal_child(signal);
        }
    }

    /// Signals only the child, which decides what its workers do.
    pub fn signal_child(&self, signal: Signal) {
        if let Some(pid) = pid(&self.child) {
            self::signal(pid, Some(signal));
        }
    }

    /// Signals the child and all that it has started.
    pub fn signal_all(&mut self, signal: Signal) {
        self.processes.signal(Some(signal));
    }

    /// Waits until all the processes have ended, after [`Self::wait`].
    pub async fn wait_for_all(&mut self) {
        while self.processes.signal(None) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
