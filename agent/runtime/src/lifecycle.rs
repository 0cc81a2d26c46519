//! The life of an agent, whether it has a process to itself or is embedded: enrolment, start, reloads and stop.
//!
//! A stop leaves the cluster or hands leadership over, lets writes in progress finish, saves the client cache, and
//! closes the mailbox.

use crate::assemble::{self, RunningAgent, STOP_TIMEOUT, StartError};
use crate::background::enrol;
use crate::preflight;
use crate::reload::reloader::Reloader;
use crate::reload::{self, ConfigSource};
use crate::serve::http::local::LocalApi;
use crate::telemetry::log::LogHandle;
use lictor_base::os::is_full;
use lictor_config::Resolved;
use lictor_core::effect::ExitReason;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Time for the last responses, such as the one to `leave`, to reach their clients.
pub(crate) const FLUSH_DELAY: Duration = Duration::from_millis(50);

pub(crate) fn new_runtime() -> Result<tokio::runtime::Runtime, StartError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).max(2))
        .thread_name("worker")
        .max_blocking_threads(64)
        .enable_all()
        .build()
        .map_err(StartError::Runtime)
}

/// A running agent with the sources of its configuration.
pub(crate) struct ManagedAgent {
    /// The configuration at the start, with the settings from `auto_config`, and without services and checks.
    pub(crate) config: Resolved,
    pub(crate) running: RunningAgent,
    reloader: Reloader,
    pid_file: Option<PidFile>,
}

/// Why [`ManagedAgent::run_until`] has returned.
pub(crate) enum Wakeup<T> {
    /// The caller's future has completed, for example with a signal.
    External(T),
    /// The agent has left the cluster or has failed. `None` if the threads that would give a reason are gone.
    Exited(Option<ExitReason>),
}

impl ManagedAgent {
    /// Completes the configuration, and starts the agent.
    pub(crate) async fn start(
        mut config: Resolved,
        mut sources: Box<dyn ConfigSource>,
        log: LogHandle,
    ) -> Result<Self, StartError> {
        lictor_pki::install_provider();
        config = assemble::address::wait(config, &mut *sources).await?;
        for warning in &config.warnings {
            tracing::warn!("{warning}");
        }
        if let Some(introduction) = &config.auto_config.introduction {
            let settings = enrol::settings(&config, introduction).await?;
            config = sources.complete(settings).map_err(StartError::Config)?;
        }

        // Record the files' state before TLS loads them, so that a change during the start is noticed.
        let mut reloader = Reloader::new(&config, sources);
        preflight::check(&config)?;
        let running = assemble::start(&config, log).await?;
        reloader.started(&config, LocalApi::new(Arc::clone(&running.live.dispatcher)));
        let pid_file = PidFile::create(config.pid_file.as_deref());
        Ok(Self { config: config.without_definitions(), running, reloader, pid_file })
    }

    /// Reads the configuration again. The result is logged.
    pub(crate) async fn reload(&mut self) {
        self.reloader.reload(&self.running.live).await;
    }

    /// Performs reloads until the agent ends or `external` completes. A reload in progress is finished first.
    pub(crate) async fn run_until<T>(&mut self, external: impl Future<Output = T>) -> Wakeup<T> {
        let Self { config, running, reloader, pid_file } = self;
        let mut external = std::pin::pin!(external);
        let mut poll_files = tokio::time::interval(reload::POLL_INTERVAL);

        loop {
            let has_file_work =
                config.auto_reload_config || pid_file.as_ref().is_some_and(|file| file.awaits_disk_space);
            tokio::select! {
                value = &mut external => return Wakeup::External(value),
                exit_reason = running.endings.recv() => return Wakeup::Exited(exit_reason),
                Some(responder) = running.reloads.recv() => {
                    let _ = responder.send(reloader.reload(&running.live).await);
                }
                _ = poll_files.tick(), if has_file_work => {
                    if let Some(file) = pid_file.as_mut().filter(|file| file.awaits_disk_space) {
                        file.awaits_disk_space = PidFile::write(&file.path).is_err();
                    }
                    if config.auto_reload_config && reloader.is_outdated() {
                        reloader.reload(&running.live).await;
                    }
                }
            }
        }
    }

    /// Forgets the members if `rejoin_after_leave` is set to false, so that the next start does not join them again.
    pub(crate) fn forget_peers_after_leave(&self) {
        if self.config.leave.rejoin_after_leave == Some(false) {
            self.running.forget_peers();
        }
    }

    /// Lets requests in progress finish, and stops the agent. Returns `code`.
    pub(crate) async fn stop(self, code: ExitCode) -> ExitCode {
        let handle = &self.running.handle;
        // `send` fails if nothing waits for the stop: neither the server port nor a request to leave.
        if handle.stopping.send(()).is_ok() {
            // The server port takes no more requests. A write that it has taken must get its response.
            tokio::time::sleep(FLUSH_DELAY).await;
            if self.config.server && !handle.in_flight.is_closed() {
                let _ = tokio::time::timeout(STOP_TIMEOUT, handle.in_flight.closed()).await;
                tokio::time::sleep(FLUSH_DELAY).await;
            }
        }
        self.running.stop(code).await
    }
}

/// The file that `pid_file` names. It holds the process ID while the agent runs.
struct PidFile {
    path: PathBuf,
    awaits_disk_space: bool,
}

impl PidFile {
    fn create(path: Option<&Path>) -> Option<Self> {
        let path = path?;
        match Self::write(path) {
            Ok(()) => Some(Self { path: path.to_owned(), awaits_disk_space: false }),
            Err(error) => {
                tracing::error!("pid_file {} is not written: {error}", path.display());
                is_full(&error).then(|| Self { path: path.to_owned(), awaits_disk_space: true })
            }
        }
    }

    fn write(path: &Path) -> std::io::Result<()> {
        std::fs::write(path, format!("{}\n", std::process::id()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
