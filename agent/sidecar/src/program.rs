//! The supervised program and its process group.

use crate::error::Error;
use lictor_runtime::os::open_files::{self, OpenFiles};
use lictor_runtime::os::{process, watchdog};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{AccessFlags, Pid, access, getpgid, getpgrp};
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// There is no event for the end of processes that are not children.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A program that was found to be executable.
pub(crate) struct Program {
    name: String,
    arguments: Vec<String>,
    open_files: Option<OpenFiles>,
}

impl Program {
    /// `None` for an empty command. `open_files` are the limits to restore for the program.
    pub(crate) fn find(command: &[String], open_files: Option<OpenFiles>) -> Result<Option<Self>, Error> {
        let Some((name, arguments)) = command.split_first() else { return Ok(None) };
        let path = if name.contains('/') {
            executable(Path::new(name)).map_err(|source| Error::Program { program: name.clone(), source })?;
            PathBuf::from(name)
        } else {
            // Without PATH, this is where the C library looks.
            let directories = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
            let mut paths = std::env::split_paths(&directories).map(|directory| directory.join(name));
            paths.find(|path| executable(path).is_ok()).ok_or_else(|| Error::ProgramNotFound(name.clone()))?
        };
        if let Some(interpreter) = interpreter(&path)
            && let Err(source) = executable(Path::new(&interpreter))
        {
            return Err(Error::Interpreter { program: name.clone(), interpreter, source });
        }
        Ok(Some(Self { name: name.clone(), arguments: arguments.to_vec(), open_files }))
    }

    /// `grace` applies if the sidecar is killed.
    pub(crate) fn start(&self, grace: Duration) -> Result<Child, Error> {
        let failed = |source| Error::Program { program: self.name.clone(), source };
        let command = open_files::supervised(self.open_files, &self.name, &self.arguments).map_err(failed)?;
        let mut command = tokio::process::Command::from(command);
        // In its own group, the program does not get a signal for the sidecar's group before the drain. But only the
        // foreground group can read from a terminal.
        let has_group = !io::stdin().is_terminal();
        if has_group {
            command.process_group(0);
        }
        let process = command.kill_on_drop(true).spawn().map_err(failed)?;
        let group = process::pid(&process).filter(|_| has_group);
        let watchdog = group.map(|group| watchdog::start(group, grace)).transpose();
        let warn = |error: &io::Error| tracing::warn!("if the sidecar is killed, the program will go on: {error}");
        Ok(Child { process, group, descendants: Vec::new(), _watchdog: watchdog.inspect_err(warn).unwrap_or_default() })
    }
}

fn executable(path: &Path) -> io::Result<()> {
    // As for `exec`, only a regular file will do.
    if !path.metadata()?.is_file() {
        return Err(Errno::EACCES.into());
    }
    Ok(access(path, AccessFlags::X_OK)?)
}

/// What the first line of a script names. A carriage return is part of that name, as it is for the kernel.
fn interpreter(script: &Path) -> Option<String> {
    let mut start = [0; 256];
    let length = File::open(script).ok()?.read(&mut start).ok()?;
    let line = start[..length].strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let name = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
    String::from_utf8(name.to_vec()).ok()
}

pub(crate) struct Child {
    process: tokio::process::Child,
    group: Option<Pid>,
    /// Without a group: the processes below the program when it was asked to stop.
    descendants: Vec<Pid>,
    _watchdog: Option<tokio::process::Child>,
}

impl Child {
    /// The exit code, which is 128 plus the signal's number if a signal ended the program.
    pub(crate) async fn wait(&mut self) -> Result<u8, Error> {
        let status = self.process.wait().await.map_err(Error::system("wait for the program"))?;
        let code = status.code().or_else(|| Some(128 + status.signal()?));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
    }

    /// Signals only the main process, which decides what its workers do.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = process::pid(&self.process) {
            // It may have exited meanwhile.
            let _ = kill(pid, signal);
        }
    }

    /// As [`Self::signal`], for the signal that ends the program.
    pub(crate) fn stop(&mut self, signal: Signal) {
        let mut parents = Vec::from_iter(process::pid(&self.process).filter(|_| self.group.is_none()));
        while let Some(pid) = parents.pop() {
            // Only Linux has this file.
            let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
            parents.extend(children.split_whitespace().flat_map(str::parse).map(Pid::from_raw));
            self.descendants.push(pid);
        }
        self.signal(signal);
        // It may be suspended.
        self.signal(Signal::SIGCONT);
    }

    pub(crate) fn kill(&self) {
        self.signal_group(Some(Signal::SIGKILL));
        self.signal(Signal::SIGKILL);
    }

    /// After the program has exited, stops the processes that it has left behind.
    pub(crate) async fn stop_group(&self, grace: Duration) {
        let empty = async {
            let mut signal = Some(Signal::SIGTERM);
            while self.signal_group(signal.take()) {
                sleep(GROUP_POLL_INTERVAL).await;
            }
        };
        if timeout(grace, empty).await.is_err() {
            self.kill();
        }
    }

    /// Returns whether the group has a process.
    fn signal_group(&self, signal: Option<Signal>) -> bool {
        let members = self.descendants.iter().filter(|pid| getpgid(Some(**pid)) == Ok(getpgrp()));
        members.flat_map(|pid| kill(*pid, signal)).count() > 0
            || self.group.is_some_and(|group| killpg(group, signal).is_ok())
    }
}
