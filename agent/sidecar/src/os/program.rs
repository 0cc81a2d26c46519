//! The supervised program and its process group.

use crate::environment::Variables;
use crate::error::Error;
use crate::os::executable;
use crate::settings::Settings;
use lictor_runtime::os::exec;
#[cfg(target_os = "linux")]
use lictor_runtime::os::notify_relay::NotifyRelay;
use lictor_runtime::os::open_files::OpenFiles;
use lictor_runtime::os::process::{self, Process};
use lictor_runtime::os::signals::Signal;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// A program that was found to be executable.
pub(crate) struct Program {
    name: String,
    arguments: Vec<String>,
    open_files: Option<OpenFiles>,
    #[cfg(target_os = "linux")]
    relay: Option<NotifyRelay>,
}

impl Program {
    /// Finds the program's executable; `None` without a command. `open_files` are the limits to restore for it.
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

    /// Starts the program. `grace` is the time that a watchdog gives it to exit if the sidecar is killed.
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
        command.kill_on_drop(true);
        let mut process = Process::spawn(command, !io::stdin().is_terminal()).map_err(failed)?;
        if let Err(error) = process.start_watchdog(grace) {
            tracing::warn!("if the sidecar is killed, the program will go on: {error}");
        }
        Ok(Child(process))
    }
}

pub(crate) struct Child(Process);

impl Child {
    /// The exit code, which is 128 plus the signal's number if a signal ended the program.
    pub(crate) async fn wait(&mut self) -> Result<u8, Error> {
        self.0.wait().await.map(process::exit_code).map_err(Error::system("wait for the program"))
    }

    /// Signals only the main process.
    pub(crate) fn signal(&self, signal: Signal) {
        self.0.signal_child(signal);
    }

    /// As [`Self::signal`], for the signal that ends the program.
    pub(crate) fn stop(&mut self, signal: Signal) {
        // Resume suspended processes. This also records the descendants, while their parents still run.
        self.0.signal_all(Signal::SIGCONT);
        self.signal(signal);
    }

    pub(crate) fn kill(&mut self) {
        self.0.signal_all(Signal::SIGKILL);
    }

    /// After the program has exited, stops the processes that it has left behind.
    pub(crate) async fn stop_group(&mut self, grace: Duration) {
        self.0.signal_all(Signal::SIGTERM);
        if timeout(grace, self.0.wait_for_all()).await.is_err() {
            self.kill();
        }
    }
}
