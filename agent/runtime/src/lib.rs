//! Everything outside of the agent's deterministic core: tokio, hyper, the disk, processes, signals and clocks. Only
//! this crate turns outside input into events, and effects into actions.
//!
//! [`run`] starts the log, enrols the agent if necessary, and calls [`assemble::start`]. That locks the data directory,
//! binds the sockets, opens the log store, and only then starts threads and tasks. [`driver::handle::Handle`] reaches the
//! state machine's thread, and [`driver::dispatch::Dispatcher`] serves requests.
//!
//! A reload reads all sources again, keeps the last good content of a refused file, and applies what needs no restart
//! ([`reload`]). It swaps the [`tls`] settings of all ports at once. Log entries, heartbeats and snapshots each have
//! their own connection ([`rpc`]), so that none waits behind another.

pub mod assemble;
pub mod background;
pub mod banner;
pub mod driver;
pub mod embedded;
pub mod http;
pub mod net;
pub mod os;
pub mod probe;
pub mod reload;
mod reloader;
pub mod rpc;
pub mod storage;
pub mod telemetry;
pub mod tls;

use assemble::Running;
use background::enrol;
use driver::handle;
use lictor_api::call::Act;
use lictor_config::Resolved;
use lictor_core::agent;
use lictor_core::effect::{Answer, Ending};
use os::{clock, manager};
use reload::Configured;
use reloader::Reloader;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use telemetry::monitor::Monitor;
use telemetry::{figures, log};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Maximum time for leaving the cluster. The agent gives up by itself before that.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(agent::LEAVE_TIMEOUT.as_secs() + 5);
/// Time for the last answers, such as the one to `leave`, to reach their clients.
const LAST_WORDS: Duration = Duration::from_millis(50);
/// A server that has left stops once no request has come for this long.
const QUIET: Duration = Duration::from_millis(250);
/// Time for threads and tasks to finish when the agent stops.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs an agent until it is stopped. The exit code is Consul's: 0 after a graceful leave, else 1.
#[must_use]
pub fn run(config: Resolved, sources: Box<dyn Configured>) -> ExitCode {
    let (log, runtime) = match log::start(&config.log).and_then(|log| Ok((log, new_runtime()?))) {
        Ok(started) => started,
        Err(problem) => return refuse(&problem),
    };
    let code = runtime.block_on(async {
        match start(config, sources, log).await {
            Ok((config, running, reloader)) => {
                print(&banner::banner(&running.handle.facts.config, Some(running.node_id)));
                // Tools that start an agent wait for this line.
                tracing::info!(target: "lictor_agent", "Consul agent running!");
                let pid_file = PidFile::write(config.pid_file.as_deref());
                let code = until_the_end(config.without_definitions(), running, reloader).await;
                drop(pid_file);
                code
            }
            Err(problem) => refuse(&problem),
        }
    });
    runtime.shutdown_timeout(STOP_TIMEOUT);
    code
}

fn new_runtime() -> Result<tokio::runtime::Runtime, String> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).max(2))
        .thread_name("worker")
        .max_blocking_threads(64)
        .enable_all()
        .build()
        .map_err(|error| format!("the system gives no threads: {error}"))
}

/// Enrols the agent if necessary, and starts it. Returns the configuration with what the servers have added.
async fn start(
    mut config: Resolved,
    mut sources: Box<dyn Configured>,
    log: (Arc<Monitor>, log::SetLevel),
) -> Result<(Resolved, Running, Reloader), String> {
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    // Without a provider reqwest cannot build any client.
    let _ = rustls::crypto::ring::default_provider().install_default();
    if let Some(introduction) = config.auto_config.introduction.clone() {
        config = sources.complete(enrol::settings(&config, &introduction).await?)?;
    }
    // Before the files are loaded, so that a change during the start is noticed.
    let reloader = Reloader::new(&config, sources);
    let running = assemble::start(&config, log).await?;
    Ok((config, running, reloader))
}

#[expect(clippy::print_stdout, reason = "the banner is shown in the terminal")]
fn print(text: &str) {
    println!("{text}");
}

fn refuse(problem: &str) -> ExitCode {
    give_up(&format!("==> lictor does not start: {problem}"))
}

fn give_up(why: &str) -> ExitCode {
    write_error(why);
    ExitCode::FAILURE
}

#[expect(clippy::print_stderr, reason = "the terminal must show why there is no agent, and metrics on a signal")]
fn write_error(text: &str) {
    eprintln!("{}", lictor_base::escape::lines(text));
}

/// The file that `pid_file` names. It holds the process ID while the agent runs.
struct PidFile(PathBuf);

impl PidFile {
    fn write(path: Option<&Path>) -> Option<Self> {
        let path = path?;
        match std::fs::write(path, format!("{}\n", std::process::id())) {
            Ok(()) => Some(Self(path.to_owned())),
            Err(error) => {
                tracing::error!("pid_file {} is not written: {error}", path.display());
                None
            }
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The signals that an agent heeds.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    user: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            user: signal(SignalKind::user_defined1())?,
        })
    }

    /// Waits for a signal that ends the agent.
    async fn end(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

async fn until_the_end(config: Resolved, mut running: Running, mut reloader: Reloader) -> ExitCode {
    let mut signals = match Signals::new() {
        Ok(signals) => signals,
        Err(error) => return refuse(&format!("signals cannot be waited for: {error}")),
    };
    let mut look = tokio::time::interval(reload::LOOK);
    loop {
        let leaves = tokio::select! {
            _ = signals.interrupt.recv() => !config.leave.skip_leave_on_interrupt,
            _ = signals.terminate.recv() => config.leave.leave_on_terminate,
            _ = signals.hangup.recv() => {
                reloader.reload(&running.live).await;
                continue;
            }
            _ = signals.user.recv() => {
                write_error(&figures::dump(&running.handle));
                continue;
            }
            Some(client) = running.reloads.recv() => {
                let _ = client.send(reloader.reload(&running.live).await);
                continue;
            }
            _ = look.tick(), if config.auto_reload_config => {
                if reloader.is_outdated() {
                    reloader.reload(&running.live).await;
                }
                continue;
            }
            ending = running.endings.recv() => {
                manager::stopping();
                tokio::time::sleep(LAST_WORDS).await;
                if ending == Some(Ending::Left) {
                    have_left(&config, &running, &mut signals).await;
                }
                return running.stop(ended(ending)).await;
            }
        };
        manager::stopping();
        if !leaves {
            match config.dev {
                true => tracing::info!("stopping; the state in memory is lost"),
                false => tracing::info!("stopping without leaving: members see this node as failed until it returns"),
            }
            return running.stop(ExitCode::FAILURE).await;
        }
        return leave(&config, running, signals).await;
    }
}

/// Leaves the cluster before stopping. A second signal or the timeout cuts this short.
async fn leave(config: &Resolved, mut running: Running, mut signals: Signals) -> ExitCode {
    let handle = Arc::clone(&running.handle);
    let ending = tokio::select! {
        answer = handle.act(Act::Leave, clock::now() + LEAVE_TIMEOUT) => match answer {
            Answer::Done => Some(Ending::Left),
            answer => {
                tracing::error!("stopping without leaving ({answer:?}): other members will see this node as failed");
                return running.stop(ExitCode::FAILURE).await;
            }
        },
        ending = running.endings.recv() => ending,
        () = signals.end() => return running.stop(ExitCode::FAILURE).await,
    };
    if ending == Some(Ending::Left) {
        have_left(config, &running, &mut signals).await;
    }
    running.stop(ended(ending)).await
}

/// After a leave: forgets the members if that is configured, and answers clients that still ask this server, until
/// there are none, the time for that is over, or a signal comes.
async fn have_left(config: &Resolved, running: &Running, signals: &mut Signals) {
    if config.leave.rejoin_after_leave == Some(false) {
        running.forget_peers();
    }
    if !config.server {
        return;
    }
    let (until, mut seen) = (clock::now() + config.leave.leave_drain_time, running.handle.meter.requests());
    while clock::now() < until {
        tokio::select! {
            () = tokio::time::sleep(QUIET.min(handle::time_until(until))) => {}
            () = signals.end() => return,
        }
        let requests = running.handle.meter.requests();
        if std::mem::replace(&mut seen, requests) == requests {
            return;
        }
    }
}

fn ended(ending: Option<Ending>) -> ExitCode {
    match ending {
        Some(Ending::Left) | None => ExitCode::SUCCESS,
        Some(Ending::Fatal(problem)) => {
            tracing::error!("{problem}");
            give_up(&format!("==> lictor stops: {problem}"))
        }
    }
}

#[cfg(test)]
fn test_facts() -> lictor_config::facts::Facts {
    let config = lictor_config::of(r#"node_name = "n1" server = true data_dir = "/" bind_addr = "127.0.0.1""#);
    lictor_config::facts::Facts::new(uuid::Uuid::from_u128(1), config)
}
