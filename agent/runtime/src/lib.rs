//! Everything outside of the agent's deterministic core: tokio, hyper, the disk, processes, signals and clocks. Only
//! this crate turns outside input into events, and effects into actions.
//!
//! [`run`] starts the log, enrols the agent if necessary, and calls `assemble::start`. That locks the data directory,
//! binds the sockets, opens the log store, and only then starts threads and tasks. [`handle::Handle`] reaches the
//! state machine's thread, and [`driver::dispatch::Dispatcher`] serves requests.
//!
//! A reload reads all sources again, keeps the last good content of a refused file, and applies what needs no restart
//! ([`reload`]). It swaps the [`tls`] settings of all ports at once. Log entries, heartbeats and snapshots each have
//! their own connection ([`rpc`]), so that none waits behind another.

pub mod assemble;
pub mod background;
pub mod banner;
pub mod body;
pub mod compat;
pub mod console;
pub mod driver;
pub mod embedded;
pub mod handle;
pub mod limits;
pub mod net;
pub mod os;
#[doc(hidden)]
pub mod preflight;
pub mod probe;
pub mod reload;
mod remote;
pub mod rpc;
pub mod serve;
mod settings;
pub mod storage;
pub mod telemetry;
pub mod tls;

use assemble::RunningAgent;
use background::enrol;
use lictor_api::call::Act;
use lictor_config::{LogLevel, Resolved, WanConfig};
use lictor_core::agent;
use lictor_core::effect::{Answer, Ending};
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use os::signals::Signals;
use os::{clock, service_manager};
use reload::ConfigSource;
use reload::reloader::Reloader;
use serve::http::local::LocalApi;
use serve::http::metrics;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use telemetry::log;
use telemetry::monitor::Monitor;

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
pub fn run(config: Resolved, sources: Box<dyn ConfigSource>) -> ExitCode {
    let (log, runtime) = match log::start(&config.log).and_then(|log| Ok((log, new_runtime()?))) {
        Ok(started) => started,
        Err(problem) => return refuse(&problem),
    };
    let addresses = config.addresses.clone();
    let code = runtime.block_on(async {
        // From here on, a SIGHUP during the start causes a reload after it.
        let commands = listen(&[SIGHUP, SIGUSR1])?;
        let agent = Started::new(config, sources, log).await?;
        let stops = listen(&[SIGINT, SIGTERM])?;
        let (config, node_id) = (&agent.running.handle.facts.config, agent.running.node_id);
        if console::is_json() {
            banner::log(config, node_id);
        } else {
            print(&banner::banner(config, Some(node_id)));
        }
        // Tools that start an agent wait for this line.
        tracing::info!(target: "lictor_agent", "Consul agent running!");
        Ok(until_the_end(agent, commands, stops).await)
    });
    runtime.shutdown_timeout(STOP_TIMEOUT);
    code.unwrap_or_else(|problem: String| {
        let code = refuse(&problem);
        service_manager::start_failed(|| net::address::lacks_any(&addresses));
        code
    })
}

fn listen(signals: &[Signal]) -> Result<Signals, String> {
    Signals::new(signals).map_err(|error| format!("signals cannot be waited for: {error}"))
}

fn new_runtime() -> Result<tokio::runtime::Runtime, String> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).max(2))
        .thread_name("worker")
        .max_blocking_threads(64)
        .enable_all()
        .build()
        .map_err(|error| format!("cannot create threads: {error}"))
}

/// A running agent, alone in its process or embedded.
struct Started {
    /// With what the servers have added, and without the definitions of services and checks.
    config: Resolved,
    running: RunningAgent,
    reloader: Reloader,
    _pid_file: Option<PidFile>,
}

/// Why [`Started::serve`] has returned.
enum Wakeup<T> {
    Interrupted(T),
    Ended(Option<Ending>),
}

impl Started {
    /// Enrols the agent if necessary, and starts it.
    async fn new(
        mut config: Resolved,
        mut sources: Box<dyn ConfigSource>,
        log: (Arc<Monitor>, log::SetLevel),
    ) -> Result<Self, String> {
        lictor_pki::install_provider();
        config = assemble::address::wait(config, &mut *sources).await?;
        for warning in &config.warnings {
            tracing::warn!("{warning}");
        }
        if let Some(introduction) = config.auto_config.introduction.clone() {
            config = sources.complete(enrol::settings(&config, &introduction).await?)?;
        }
        let (mesh, wan) = (sources.mesh_bootstrap(), sources.wan().unwrap_or_else(|| WanConfig::defaults(&config)));
        let options = sources.options(&config);
        // Before the files are loaded, so that a change during the start is noticed.
        let mut reloader = Reloader::new(&config, sources);
        preflight::check(&config).map_err(|error| error.to_string())?;
        let running = assemble::start(&config, &options, mesh, wan, log).await?;
        reloader.started(&config, LocalApi::new(Arc::clone(&running.live.dispatcher)));
        let pid_file = PidFile::write(config.pid_file.as_deref());
        Ok(Self { config: config.without_definitions(), running, reloader, _pid_file: pid_file })
    }

    /// Performs reloads until the agent ends or `interrupt` completes. A reload in progress is finished first.
    async fn serve<T>(&mut self, interrupt: impl Future<Output = T>) -> Wakeup<T> {
        let Self { config, running, reloader, .. } = self;
        let (mut interrupt, mut poll_files) = (std::pin::pin!(interrupt), tokio::time::interval(reload::POLL_INTERVAL));
        loop {
            tokio::select! {
                value = &mut interrupt => return Wakeup::Interrupted(value),
                ending = running.endings.recv() => return Wakeup::Ended(ending),
                Some(client) = running.reloads.recv() => {
                    let _ = client.send(reloader.reload(&running.live).await);
                }
                _ = poll_files.tick(), if config.auto_reload_config => {
                    if reloader.is_outdated() {
                        reloader.reload(&running.live).await;
                    }
                }
            }
        }
    }

    /// After a leave, forgets the members unless the next start is to join them again.
    fn forget_peers(&self) {
        if self.config.leave.rejoin_after_leave == Some(false) {
            self.running.forget_peers();
        }
    }

    async fn stop(self, code: ExitCode) -> ExitCode {
        let handle = &self.running.handle;
        if handle.stopping.send(()).is_ok() {
            // The server port takes no more requests. A write that it has taken must get its response.
            tokio::time::sleep(LAST_WORDS).await;
            if self.config.server && !handle.in_flight.is_closed() {
                let _ = tokio::time::timeout(STOP_TIMEOUT, handle.in_flight.closed()).await;
                tokio::time::sleep(LAST_WORDS).await;
            }
        }
        self.running.stop(code).await
    }
}

/// Unlike `println!`, this does not panic when the reader has gone.
fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

fn refuse(problem: &str) -> ExitCode {
    give_up(&format!("==> lictor does not start: {problem}"))
}

fn give_up(why: &str) -> ExitCode {
    console::write(LogLevel::Error, why);
    ExitCode::FAILURE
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

async fn until_the_end(mut agent: Started, mut commands: Signals, mut stops: Signals) -> ExitCode {
    let leaves = loop {
        let signal = async {
            tokio::select! {
                signal = stops.next() => signal,
                signal = commands.next() => signal,
            }
        };
        match agent.serve(signal).await {
            Wakeup::Interrupted(SIGHUP) => drop(agent.reloader.reload(&agent.running.live).await),
            Wakeup::Interrupted(SIGUSR1) => console::write(LogLevel::Info, &metrics::dump(&agent.running.handle)),
            Wakeup::Interrupted(SIGINT) => break !agent.config.leave.skip_leave_on_interrupt,
            Wakeup::Interrupted(_) => break agent.config.leave.leave_on_terminate,
            Wakeup::Ended(ending) => {
                service_manager::stopping();
                tokio::time::sleep(LAST_WORDS).await;
                if ending == Some(Ending::Left) {
                    have_left(&agent, &mut stops).await;
                }
                return agent.stop(ended(ending)).await;
            }
        }
    };
    service_manager::stopping();
    if leaves {
        return leave(agent, stops).await;
    }
    tokio::select! {
        () = lictor_api::forward::hand_over(&*agent.running.live.dispatcher) => {}
        _ = stops.next() => {}
    }
    match agent.config.dev {
        true => tracing::info!("stopping; the state in memory is lost"),
        false => tracing::info!("stopping without leaving: members see this node as failed until it returns"),
    }
    agent.stop(ExitCode::FAILURE).await
}

/// Leaves the cluster before stopping. A second signal or the timeout cuts this short.
async fn leave(mut agent: Started, mut stops: Signals) -> ExitCode {
    let handle = Arc::clone(&agent.running.handle);
    let ending = tokio::select! {
        answer = handle.act(Act::Leave, clock::now() + LEAVE_TIMEOUT) => match answer {
            Answer::Done => Some(Ending::Left),
            answer => {
                tracing::error!("stopping without leaving ({answer:?}): other members will see this node as failed");
                return agent.stop(ExitCode::FAILURE).await;
            }
        },
        ending = agent.running.endings.recv() => ending,
        _ = stops.next() => return agent.stop(ExitCode::FAILURE).await,
    };
    if ending == Some(Ending::Left) {
        have_left(&agent, &mut stops).await;
    }
    agent.stop(ended(ending)).await
}

/// After a leave: forgets the members if that is configured, and answers clients that still ask this server, until
/// there are none, the time for that is over, or a signal comes.
async fn have_left(agent: &Started, stops: &mut Signals) {
    agent.forget_peers();
    let Started { config, running, .. } = agent;
    if !config.server {
        return;
    }
    let (until, mut seen) = (clock::now() + config.leave.leave_drain_time, running.handle.meter.requests());
    while clock::now() < until {
        tokio::select! {
            () = tokio::time::sleep(QUIET.min(clock::time_until(until))) => {}
            _ = stops.next() => return,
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
