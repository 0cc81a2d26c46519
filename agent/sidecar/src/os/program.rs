//! The supervised program and its process group.

use crate::environment::Variables;
use crate::error::Error;
use crate::os::{self, executable};
use crate::settings::Settings;
use lictor_runtime::os::exec;
#[cfg(target_os = "linux")]
use lictor_runtime::os::notify_relay::NotifyRelay;
use lictor_runtime::os::open_files::OpenFiles;
use lictor_runtime::os::process::{self, Pid};
use lictor_runtime::os::signals::Signal;
use lictor_runtime::os::watchdog;
use std::io::{self, IsTerminal as _};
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
    #[cfg(target_os = "linux")]
    relay: Option<NotifyRelay>,
}

impl Program {
    /// `None` for an empty command. `open_files` are the limits to restore for the program.
    pub(crate) fn find(settings: &Settings, open_files: Option<OpenFiles>) -> Result<Option<Self>, Error> {
        let Some((name, arguments)) = settings.command.split_first() else { return Ok(None) };
        let path = if executable::is_path(name) {
            executable::check(Path::new(name)).map_err(|source| Error::Program { program: name.clone(), source })?;
            PathBuf::from(name)
        } else {
            executable::search(name).ok_or_else(|| Error::ProgramNotFound(name.clone()))?
        };
        if let Some(interpreter) = executable::interpreter(&path)
            && let Err(source) = executable::check(Path::new(&interpreter))
        {
            return Err(Error::Interpreter { program: name.clone(), interpreter, source });
        }
        Ok(Some(Self {
            name: name.clone(),
            arguments: arguments.to_vec(),
            open_files,
            #[cfg(target_os = "linux")]
            relay: NotifyRelay::start(settings.restart_on_failure)
                .map_err(Error::system("relay the program's messages to $NOTIFY_SOCKET"))?,
        }))
    }

    /// `grace` applies if the sidecar is killed.
    pub(crate) fn start(&self, grace: Duration, variables: &Variables) -> Result<Child, Error> {
        let failed = |source| Error::Program { program: self.name.clone(), source };
        let command = exec::supervised(self.open_files, &self.name, &self.arguments).map_err(failed)?;
        let mut command = tokio::process::Command::from(command);
        lictor_runtime::os::hide_invitation(&mut command);
        command.envs(variables.iter().cloned());
        #[cfg(target_os = "linux")]
        if let Some(relay) = &self.relay {
            command.env("NOTIFY_SOCKET", relay.name());
        }
        // In its own group, the program does not get a signal for the sidecar's group before the drain. But only the
        // foreground group can read from a terminal.
        let has_group = !io::stdin().is_terminal();
        if has_group {
            process::use_own_group(&mut command);
        }
        let process = command.kill_on_drop(true).spawn().map_err(failed)?;
        let group = process::pid(&process).filter(|_| has_group);
        let watchdog = group.and_then(|group| {
            watchdog::start(group, grace)
                .inspect_err(|error| tracing::warn!("if the sidecar is killed, the program will go on: {error}"))
                .ok()
        });
        Ok(Child { process, group, descendants: Vec::new(), _watchdog: watchdog })
    }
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
        Ok(os::process::exit_code(status))
    }

    /// Signals only the main process, which decides what its workers do.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = process::pid(&self.process) {
            // It may have exited meanwhile.
            process::signal(pid, Some(signal));
        }
    }

    /// As [`Self::signal`], for the signal that ends the program.
    pub(crate) fn stop(&mut self, signal: Signal) {
        let mut parents = Vec::from_iter(process::pid(&self.process).filter(|_| self.group.is_none()));
        while let Some(pid) = parents.pop() {
            parents.extend(os::process::children(pid));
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
        let mut is_reached = false;
        // A pid that is no longer in our group may have been reused by an unrelated process.
        for &pid in self.descendants.iter().filter(|pid| os::process::is_in_our_group(**pid)) {
            is_reached |= process::signal(pid, signal);
        }
        is_reached || self.group.is_some_and(|group| process::signal_group(group, signal))
    }
}
