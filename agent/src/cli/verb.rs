//! The inputs, output and errors of a command.

use super::client::{Client, ClientError, Options};
use super::terminal;
use clap::ArgMatches;
use lictor_base::cause::cause;
use lictor_config::LogLevel;
use lictor_runtime::console;
use lictor_runtime::os::signals::{Signal, Signals};
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The output of a command, and its exit code.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Output {
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
    pub(crate) code: u8,
    /// Whether `stdout` has the command's own escape sequences, which must reach the terminal unescaped.
    pub(crate) styled: bool,
}

impl Output {
    /// Unchanged text on standard output.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self { stdout: text.into().into_bytes(), ..Self::default() }
    }

    /// A table from `table::render`: it may be coloured, and its cells have no control characters.
    pub(crate) fn table(text: String) -> Self {
        Self { styled: true, ..Self::text(text) }
    }

    /// One line on standard output.
    pub(crate) fn line(text: impl std::fmt::Display) -> Self {
        Self::text(format!("{text}\n"))
    }

    pub(crate) fn stderr_line(text: impl std::fmt::Display, code: u8) -> Self {
        Self { stderr: format!("{text}\n"), code, ..Self::default() }
    }

    /// Prints the output. A closed pipe (`lictor members | head -1`) is no failure.
    pub(super) fn print(&self) -> ExitCode {
        let stdout: &mut dyn Write = if self.styled { &mut std::io::stdout() } else { &mut terminal::stdout() };
        let printed = stdout.write_all(&self.stdout).and_then(|()| stdout.flush());
        let mut stderr = terminal::stderr();
        if console::is_json() && !self.stderr.is_empty() {
            console::write(LogLevel::Error, &self.stderr);
        } else {
            let _ = stderr.write_all(lictor_base::redact::urls(&self.stderr).as_bytes());
        }
        match printed {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                let _ = writeln!(stderr, "Error writing to standard output: {}", cause(&error));
                ExitCode::FAILURE
            }
            _ => ExitCode::from(self.code),
        }
    }
}

/// Why a command failed. The exit code is 1.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    /// The arguments do not fit together.
    #[error("{0}")]
    Usage(String),
    /// A request failed; `context` says what it was for.
    #[error("{context}: {source}")]
    Request { context: String, source: ClientError },
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A failure with a suggestion of what may have been meant.
    #[error("{0}; did you mean {1:?}?")]
    DidYouMean(Box<Self>, String),
    #[error(transparent)]
    Config(#[from] lictor_config::ConfigError),
    #[error(transparent)]
    Sidecar(#[from] lictor_sidecar::Error),
    /// The operation was refused, in Consul's words.
    #[error("{0}")]
    Refused(String),
}

impl CommandError {
    pub(crate) fn usage(problem: impl std::fmt::Display) -> Self {
        Self::Usage(problem.to_string())
    }

    pub(crate) fn refused(error: impl std::fmt::Display) -> Self {
        Self::Refused(error.to_string())
    }

    pub(crate) fn no_signals(error: std::io::Error) -> Self {
        Self::Refused(format!("signals cannot be handled: {}", cause(&error)))
    }

    /// For `map_err`: adds what the request was for.
    pub(crate) fn context(context: impl Into<String>) -> impl FnOnce(ClientError) -> Self {
        let context = context.into();
        move |source| Self::Request { context, source }
    }

    /// What the failure prints. A denial comes with the rule that would have helped.
    pub(crate) fn output(&self) -> Output {
        match self.missing_rule() {
            Some(rule) => Output::stderr_line(format!("{self}\nA policy with this rule would allow it: {rule}"), 1),
            None => Output::stderr_line(self, 1),
        }
    }

    /// The rule that the client's token lacks, if that was the reason.
    pub(crate) fn missing_rule(&self) -> Option<&str> {
        match self {
            Self::Request { source, .. } | Self::Client(source) => source.missing_rule(),
            Self::DidYouMean(failure, _) => failure.missing_rule(),
            _ => None,
        }
    }

    /// Adds a suggestion of what may have been meant, if there is one.
    pub(crate) fn hint(self, suggestion: Option<String>) -> Self {
        match suggestion {
            Some(suggestion) => Self::DidYouMean(Box::new(self), suggestion),
            None => self,
        }
    }
}

/// The process environment, as far as commands depend on it.
pub(crate) struct Environment {
    pub(crate) env: fn(&str) -> Option<String>,
    /// Standard output is a terminal and NO_COLOR is not set.
    pub(crate) bold: bool,
    /// The program was called `consul`, by a link of that name.
    pub(crate) consul: bool,
    /// Whether ACLs have filtered a response to any of the command's clients.
    pub(crate) saw_filtered: Arc<AtomicBool>,
}

impl Environment {
    pub(crate) fn client(&self, matches: &ArgMatches) -> Result<Client, CommandError> {
        let mut client = Client::new(self.client_options(matches)?)?;
        client.saw_filtered = Arc::clone(&self.saw_filtered);
        Ok(client)
    }

    pub(crate) fn client_options(&self, matches: &ArgMatches) -> Result<Options, CommandError> {
        let options = Options::read(matches, &self.env)?;
        for warning in &options.warnings {
            console::write(LogLevel::Warn, &format!("Warning: {warning}"));
        }
        Ok(options)
    }
}

/// The text of warnings for standard error, one on each line.
pub(crate) fn warning_lines(warnings: impl IntoIterator<Item: std::fmt::Display>) -> String {
    warnings.into_iter().map(|warning| format!("Warning: {warning}\n")).collect()
}

/// Catches the signals that stop a long-running command. An uncaught SIGQUIT would dump core, with the ACL token.
pub(crate) fn stop_signals() -> Result<Signals, CommandError> {
    Signals::new(&[Signal::SIGINT, Signal::SIGTERM, Signal::SIGQUIT]).map_err(CommandError::no_signals)
}
