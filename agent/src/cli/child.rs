//! Runs a program named on the command line, with this process's terminal and signals.

use super::os;
use lictor_base::cause::cause;
use lictor_runtime::os::process::{self, Process};
use lictor_runtime::os::signals::{Signal, Signals};
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The program to run, as words of the command line.
pub(crate) struct Program {
    pub(crate) words: Vec<String>,
    /// Pass the words to a shell, as one line.
    pub(crate) shell: bool,
    /// Whether an agent runs the program. The variables of the agent's service manager are then removed.
    pub(crate) in_agent: bool,
}

/// A program's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// A pipe from this process. The terminal sends its signals to the program directly.
    Pipe,
    /// This process's own input. Only programs in its process group can read from a terminal.
    Inherit,
    /// No input. The program gets its own process group.
    Null,
}

impl Program {
    fn command(&self) -> Command {
        if self.shell {
            return os::process::shell_command(&self.words.join(" "));
        }
        let (program, arguments) = self.words.split_first().map_or(("", &[][..]), |(first, rest)| (first, rest));
        let mut command = Command::new(program);
        command.args(arguments);
        command
    }

    /// Starts the program with these additional environment variables.
    ///
    /// # Errors
    /// When it cannot be started; the error names the program.
    pub(crate) fn start(&self, variables: &[(&str, &str)], input: Input) -> io::Result<Process> {
        let mut command = self.command();
        if self.in_agent {
            process::hide_manager(&mut command);
            lictor_runtime::os::hide_invitation(&mut command);
        }
        command.envs(variables.iter().copied());
        match input {
            Input::Pipe => command.stdin(Stdio::piped()),
            Input::Inherit => command.stdin(Stdio::inherit()),
            Input::Null => command.stdin(Stdio::null()),
        };
        let program = command.as_std().get_program().to_owned();
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{program:?}: {}", cause(&error)));
        Process::spawn(command, input == Input::Null).map_err(named)
    }

    /// Runs the program until it ends, with this input. Signals are passed on to it meanwhile.
    ///
    /// # Errors
    /// When it cannot be started or waited for.
    pub(crate) async fn run(&self, variable: (&str, &str), input: &[u8], signals: &mut Signals) -> io::Result<Exit> {
        let mut running = self.start(&[variable], Input::Pipe)?;
        let stdin = running.take_stdin();
        let feed = async move {
            if let Some(mut stdin) = stdin {
                // A program need not read its input.
                let _ = stdin.write_all(input).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::pin!(feed);

        let mut stop_requested = false;
        loop {
            tokio::select! {
                status = running.wait() => return status.map(|status| Exit { status, stop_requested }),
                () = &mut feed => {}
                signal = signals.next() => {
                    stop_requested |= matches!(signal, Signal::SIGINT | Signal::SIGTERM | Signal::SIGQUIT | Signal::SIGHUP);
                    running.signal(signal);
                }
            }
        }
    }
}

/// How a program ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit {
    pub(crate) status: ExitStatus,
    /// Whether this process received a stop signal while the program ran.
    pub(crate) stop_requested: bool,
}

/// Stops a program and its descendants with the signal `first`, and with SIGKILL after `grace`.
pub(crate) async fn stop(process: &mut Process, first: Signal, grace: Duration) -> io::Result<ExitStatus> {
    process.signal_all(first);
    // A suspended program must be resumed to handle the signal.
    process.signal_all(Signal::SIGCONT);

    let end = async {
        let _ = process.wait().await;
        process.wait_for_all().await;
    };
    if tokio::time::timeout(grace, end).await.is_err() {
        process.signal_all(Signal::SIGKILL);
    }
    process.wait().await
}

/// Catches the signals that are forwarded to a program. An uncaught SIGQUIT would dump core, with the ACL token.
pub(crate) fn signals() -> io::Result<Signals> {
    Signals::new(&[Signal::SIGINT, Signal::SIGTERM, Signal::SIGQUIT, Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2])
}
