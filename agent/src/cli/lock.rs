//! `lock`: runs a program while a lock is held, and stops it when the lock is lost. It prints by itself while it runs.

use super::child::{self, Input, Program};
use super::client;
use super::client::{Client, ClientError};
use super::os::process::describe_exit;
use super::terminal;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::{flag_value, is_on, text};
use clap::{Arg, ArgMatches, Command, value_parser};
use lictor_base::time::parse_duration;
use lictor_client::lock::{self, Lock, LockError, Slots, clean_prefix};
use lictor_config::flags::switch;
use lictor_runtime::os::process::{Process, exit_code};
use lictor_runtime::os::signals::{Signal, Signals};
use std::fmt::Display;
use std::future::Future;
use std::io::Write as _;
use std::time::Duration;

/// Time between SIGTERM and SIGKILL. It is shorter than the lock's delay (15 s), which starts when the session ends,
/// and so not before the program gets SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// Default retries of a lock's monitoring. They outlast an agent's restart, but with [`GRACE`] not the lock delay.
const LOCK_RETRIES: u32 = 8;
/// Default retries of a semaphore's monitoring. They are fewer, since a semaphore has no lock delay.
const SEMAPHORE_RETRIES: u32 = 3;

pub(crate) fn arguments(command: Command) -> Command {
    client::leader_options(
        command
            .after_help(
                "The program has CONSUL_LOCK_HELD=true in its environment, and the lock's sequencer in \
                 LICTOR_LOCK_SEQUENCER: writes with ?sequencer= (lictor kv put -sequencer) are refused once the lock is lost.",
            )
            .args([
                text("n", "N", "Maximum number of simultaneous holders; all must give the same number")
                    .value_parser(value_parser!(i64))
                    .default_value("1"),
                text("name", "NAME", "Name of the session; derived from the prefix if not given"),
                switch("child-exit-code", "Exit with 2 if the program fails, instead of with its code"),
                text("monitor-retry", "N", "How many failures in a row, a second apart, are tolerated before the lock counts as lost [default: 8, or 3 with -n]")
                    .value_parser(value_parser!(i64)),
                switch("pass-stdin", "Pass standard input to the program"),
                switch("shell", "Run the program through a shell; enabled by default"),
                text("timeout", "DURATION", "Give up after waiting this long for the lock; never if not given")
                    .value_parser(parse_duration),
                text("try", "DURATION", "Consul's old name of -timeout").value_parser(parse_duration),
                switch("verbose", "Log each step"),
                Arg::new("words")
                    .value_names(["PREFIX", "PROGRAM"])
                    .help("Key prefix of the lock, and the program to run while it is held")
                    .num_args(0..),
            ]),
    )
}

struct Settings {
    prefix: String,
    limit: u32,
    name: String,
    retries: u32,
    /// How long to wait for the lock; `None` waits forever.
    timeout: Option<Duration>,
    program: Program,
    input: Input,
    child_exit_code: bool,
    verbose: bool,
}

impl Settings {
    fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        let number = |name: &str| matches.get_one::<i64>(name).and_then(|number| u32::try_from(*number).ok());
        let limit = number("n").filter(|limit| *limit > 0);
        let limit = limit.ok_or_else(|| CommandError::usage("Lock holder limit must be positive"))?;

        let mut words = matches.get_many::<String>("words").into_iter().flatten().cloned();
        let prefix = clean_prefix(&words.next().unwrap_or_default());
        let words: Vec<String> = words.collect();
        if prefix.is_empty() || words.is_empty() {
            return Err(CommandError::usage("Key prefix and child command must be specified"));
        }

        let retries = match number("monitor-retry") {
            Some(retries) => retries,
            None if matches.contains_id("monitor-retry") => {
                return Err(CommandError::usage("Number for 'monitor-retry' must be >= 0"));
            }
            None if limit == 1 => LOCK_RETRIES,
            None => SEMAPHORE_RETRIES,
        };
        // The default name omits the program's arguments: they may be secret, and others can read the session.
        let name = flag_value(matches, "name").unwrap_or_else(|| format!("Consul lock at '{prefix}'"));
        let timeout = ["timeout", "try"].into_iter().find_map(|name| matches.get_one::<Duration>(name)).copied();

        Ok(Self {
            prefix,
            limit,
            name,
            retries,
            timeout: timeout.filter(|timeout| !timeout.is_zero()),
            program: Program { words, shell: matches.get_one::<bool>("shell") != Some(&false), in_agent: false },
            input: if is_on(matches, "pass-stdin") { Input::Inherit } else { Input::Null },
            child_exit_code: is_on(matches, "child-exit-code"),
            verbose: is_on(matches, "verbose"),
        })
    }

    fn log(&self, line: impl Display) {
        if self.verbose {
            let _ = writeln!(terminal::stdout(), "{line}");
        }
    }
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let settings = Settings::read(matches)?;
    let client = environment.client(matches)?;
    client.block_on(hold(&client, &settings))
}

/// Creates the session, acquires a slot, runs the program, and releases both in any case.
async fn hold(client: &Client, settings: &Settings) -> Result<Output, CommandError> {
    let Settings { prefix, limit, .. } = settings;
    match limit {
        1 => settings.log(format_args!("Setting up lock at path: {prefix}/.lock")),
        _ => settings.log(format_args!("Setting up semaphore (limit {limit}) at prefix: {prefix}")),
    }

    // From here on no signal ends this process before the lock is released.
    let mut signals = child::signals().map_err(failed("Lock setup failed"))?;
    let opened = Lock::open(client, Slots::new(prefix, *limit), lock::session(&settings.name), settings.retries).await;
    let mut lock = opened.map_err(|error| match error {
        ClientError::Status { .. } => CommandError::context("Lock setup failed")(error),
        _ => CommandError::context("Error querying Consul agent")(error),
    })?;

    settings.log("Attempting lock acquisition");
    let acquired = tokio::select! {
        biased;
        _ = signals.next() => None,
        acquired = within(settings.timeout, lock.acquire(|_| ())) => acquired,
    };
    let outcome = match acquired {
        Some(Ok(sequencer)) => {
            hold_for(settings, &sequencer.unwrap_or_default(), &mut signals, lock.lost(|_| ())).await
        }
        Some(Err(error)) => Err(failed("Lock acquisition failed")(error)),
        None => Err(CommandError::Refused("Shutdown triggered or timeout during lock acquisition".to_owned())),
    };

    // After a failure, the release is not retried, since it would probably fail in the same way.
    if outcome.is_err() {
        lock.stop_retrying();
    }
    let released = lock.release().await;
    match &released {
        Ok(true) => settings.log("Cleanup succeeded"),
        Ok(false) => settings.log("Cleanup aborted, lock in use"),
        Err(_) => {}
    }
    // The first error is the more informative one.
    outcome.and_then(|output| released.map(|_| output).map_err(failed("Lock release failed")))
}

/// Runs the program as long as the lock is held.
async fn hold_for(
    settings: &Settings,
    sequencer: &str,
    signals: &mut Signals,
    lost: impl Future<Output = LockError>,
) -> Result<Output, CommandError> {
    settings.log("Starting handler");
    let variables = [("CONSUL_LOCK_HELD", "true"), ("LICTOR_LOCK_SEQUENCER", sequencer)];
    // SIGTSTP is caught: a suspended command would lose the lock while its program keeps running.
    let mut suspension = Signals::new(&[Signal::SIGTSTP]).map_err(failed("Error starting handler"))?;
    let mut running = settings.program.start(&variables, settings.input).map_err(failed("Error starting handler"))?;
    if let Err(error) = running.start_watchdog(GRACE) {
        let _ = writeln!(terminal::stderr(), "Warning: if this command is killed, the program will go on: {error}");
    }

    tokio::pin!(lost);
    let mut is_stop_requested = false;
    let ended = loop {
        tokio::select! {
            biased;
            error = &mut lost => {
                settings.log("Lock lost, killing child");
                stop(settings, &mut running, Signal::SIGTERM).await?;
                return Err(failed("Lock lost")(error));
            }
            signal = signals.next() => match signal {
                Signal::SIGINT | Signal::SIGTERM | Signal::SIGQUIT => {
                    settings.log("Shutdown triggered, killing child");
                    is_stop_requested = true;
                    break stop(settings, &mut running, signal).await?;
                }
                other => running.signal(other),
            },
            // Resumes the program, which also gets the terminal's SIGTSTP if it reads from the terminal.
            _ = suspension.next() => running.signal_all(Signal::SIGCONT),
            status = running.wait() => break status.map_err(failed("Error running handler"))?,
        }
    };

    settings.log("Child terminated, releasing lock");
    if ended.success() {
        return Ok(Output::default());
    }
    let code = match (settings.child_exit_code, is_stop_requested) {
        (true, _) => 2,
        (false, true) => 0,
        (false, false) => exit_code(ended),
    };
    Ok(Output::stderr_line(format_args!("Error running handler: {}", describe_exit(ended)), code))
}

async fn stop(
    settings: &Settings,
    running: &mut Process,
    signal: Signal,
) -> Result<std::process::ExitStatus, CommandError> {
    let status = child::stop(running, signal, GRACE).await.map_err(failed("Error running handler"))?;
    settings.log(format_args!("Child terminated: {}", describe_exit(status)));
    Ok(status)
}

/// Runs a future with an optional timeout. Returns `None` if the timeout expires.
async fn within<F: Future>(limit: Option<Duration>, future: F) -> Option<F::Output> {
    match limit {
        Some(limit) => tokio::time::timeout(limit, future).await.ok(),
        None => Some(future.await),
    }
}

fn failed<E: Display>(context: &'static str) -> impl Fn(E) -> CommandError {
    move |error| CommandError::Refused(format!("{context}: {error}"))
}
