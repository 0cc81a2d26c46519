//! Executes probes: the only place where checks use sockets and processes. It does not judge the results.
//!
//! Every probe ends with an outcome, within its timeout and a short grace period, and keeps no more output than
//! requested. A lack of resources in the agent itself is never reported as a failure of the checked service.
//!
//! `lictor_local` schedules the checks, and passes each probe that is due to the `Prober`, which runs it in its own
//! task. Each kind has a file: `http` (with `connection`, `redirect` and `proxy`), `http2` for gRPC and HTTP/2 pings,
//! `dialogue` for TCP and databases (with `mysql`), `ping`, `script` and `docker`. `stream` opens connections with or without TLS,
//! `pool` holds the sessions and connections that are reused, and `matching` compares output with `expect` on other
//! threads.

mod connection;
mod dialogue;
mod docker;
mod http;
mod http2;
pub mod malformed;
mod matching;
mod mysql;
mod ping;
mod pool;
mod proxy;
mod redirect;
mod script;
mod stream;

use self::connection::Connection;
use self::http::HttpProbe;
use self::matching::{Matcher, Turns};
use self::pool::Pool;
use self::proxy::Proxies;
use crate::net::dial;
use crate::net::lookup::lookup_address;
use crate::os::exhaustion::{self, OncePerMinute};
use crate::os::open_files::{self, OpenFiles};
use crate::os::runtime_thread::RuntimeThread;
use crate::os::socket::receive_start;
use crate::os::{clock, service_manager, task};
use crate::tls::Tls;
use lictor_base::cause::cause;
use lictor_base::sync::lock;
use lictor_base::time::format_duration;
use lictor_catalog::Status;
use lictor_catalog::health::Contact;
use lictor_config::MonitorConfig;
use lictor_local::checks::database::Database;
use lictor_local::checks::monitored::Unsupported;
use lictor_local::checks::protocol::Pattern;
use lictor_local::checks::{CapturedOutput, Outcome, Probe, Run};
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::io::ErrorKind::{ConnectionRefused, HostUnreachable, NotFound};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Runs that overlap pass their outcomes on at multiples of this time, so that the receiver wakes once for many.
const OUTCOME_TICK: Duration = Duration::from_millis(5);
/// How often the pools drop what has expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(15);
/// Idle connections may use the limit of open files divided by this.
const FILES_PER_CONNECTION: usize = 8;

/// Executes probes. Clones share their state.
#[derive(Clone, Debug)]
pub struct Prober(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    proxies: Arc<Proxies>,
    /// The limits of open files for started programs, if they differ from the agent's.
    original_limits: Option<OpenFiles>,
    /// The agent's certificates, if checks use them.
    agent_tls: Option<Arc<Tls>>,
    running: Mutex<BTreeMap<Run, oneshot::Sender<()>>>,
    /// Resumable TLS sessions. Each configuration holds the tickets of one session.
    sessions: Pool<Arc<ClientConfig>>,
    connections: Pool<Connection>,
    mysql_accounts: mysql::Accounts,
    turns: Turns,
    expiry: Once,
    /// The thread for plain TCP and HTTP checks, started on first use. `None` if starting it has failed.
    thread: OnceLock<Option<RuntimeThread>>,
    docker: docker::UnfinishedPrograms,
    log_limit: OncePerMinute,
}

impl Prober {
    pub(crate) fn new(original_limits: Option<OpenFiles>, agent_tls: Option<Arc<Tls>>) -> Self {
        let files = open_files::limit().map_or(0, |files| files.try_into().unwrap_or(usize::MAX));
        Self(Arc::new(Shared {
            proxies: Arc::new(Proxies::of_environment()),
            original_limits,
            agent_tls,
            running: Mutex::default(),
            sessions: Pool::new(pool::CAPACITY_MAX),
            connections: Pool::new(pool::CAPACITY_MAX.min(files / FILES_PER_CONNECTION)),
            mysql_accounts: mysql::Accounts::default(),
            turns: Turns::default(),
            expiry: Once::new(),
            thread: OnceLock::new(),
            docker: docker::UnfinishedPrograms::default(),
            log_limit: OncePerMinute::new(),
        }))
    }

    /// Executes a probe in its own task and passes the outcome to `done`. The schedule that starts probes limits how
    /// many run at once.
    pub(crate) fn start(&self, run: Run, probe: Probe, done: impl FnOnce(Run, Outcome) + Send + 'static) {
        let (stop, stopped) = oneshot::channel();
        lock(&self.0.running).insert(run, stop);
        let mut guard = RunGuard { shared: Arc::clone(&self.0), run, done: Some(done) };
        let _context = self.0.thread_for(&probe).map(|thread| thread.handle().enter());
        task::spawn(async move {
            let outcome = guard.shared.run(probe, None, stopped).await;
            if lock(&guard.shared.running).len() > 1 {
                tokio::time::sleep(clock::now().until_tick(OUTCOME_TICK)).await;
            }
            guard.report(outcome);
        });
    }

    /// Executes a monitor's probe. Its address comes from the catalog, so `monitor.allow` restricts it.
    pub(crate) async fn monitor(&self, probe: Probe, config: Arc<MonitorConfig>) -> Outcome {
        let shared = Arc::clone(&self.0);
        // Dropping the set cancels the probe.
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(Box::pin(async move { shared.run(probe, Some(&config), oneshot::channel().1).await }));
        tasks.join_next().await.and_then(Result::ok).unwrap_or(Outcome::Stopped)
    }

    /// Cancels a run. Its outcome still arrives, soon.
    pub(crate) fn stop(&self, run: Run) {
        if let Some(stop) = lock(&self.0.running).remove(&run) {
            let _already_over = stop.send(());
        }
    }
}

/// A run whose outcome is awaited.
struct RunGuard<F: FnOnce(Run, Outcome)> {
    shared: Arc<Shared>,
    run: Run,
    /// `None` once the outcome was passed on.
    done: Option<F>,
}

impl<F: FnOnce(Run, Outcome)> RunGuard<F> {
    fn report(&mut self, outcome: Outcome) {
        let Some(done) = self.done.take() else { return };
        lock(&self.shared.running).remove(&self.run);
        if let Outcome::Lacking(what) = &outcome
            && self.shared.log_limit.allows()
        {
            tracing::warn!("checks keep their status and are tried again: {what}");
        }
        done(self.run, outcome);
    }
}

impl<F: FnOnce(Run, Outcome)> Drop for RunGuard<F> {
    fn drop(&mut self) {
        // A run can panic: tokio does when the system refuses the first thread for a lookup.
        if std::thread::panicking() {
            self.report(Outcome::Lacking("the run broke off; the message of the panic says why".to_owned()));
        }
    }
}

/// One run of a probe.
struct Execution<'a> {
    shared: &'a Shared,
    /// Set for the probes of a monitor.
    monitor: Option<&'a MonitorConfig>,
    matcher: Option<Matcher>,
    /// The database login of the check, with its password.
    login: Option<Database>,
    /// The days that a peer's certificate has left, if it expires soon.
    expiring: OnceLock<u64>,
    /// Whether a monitor has found an address that it may connect to.
    is_allowed: AtomicBool,
}

/// A monitor must not connect to this address.
#[derive(Debug, thiserror::Error)]
#[error("{0} is not in monitor.allow")]
struct NotAllowed(String);

impl Shared {
    /// The thread for the common kinds of probes, which cost more CPU time when several workers wake for them. The
    /// others stay with the caller's runtime, since starting a process would delay all probes on this thread.
    fn thread_for(&self, probe: &Probe) -> Option<&RuntimeThread> {
        if !matches!(probe, Probe::Tcp { expect: None, login: None, .. } | Probe::Http { expect: None, .. }) {
            return None;
        }
        self.thread.get_or_init(|| RuntimeThread::start("checks").ok()).as_ref()
    }

    /// Starts the task that expires pooled items. Otherwise the connection of a deregistered check would stay open.
    fn start_expiry(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        task::spawn(async move {
            loop {
                tokio::time::sleep(EXPIRY_INTERVAL).await;
                let Some(shared) = weak.upgrade() else { return };
                shared.sessions.expire(clock::now());
                shared.connections.expire(clock::now());
            }
        });
    }

    async fn run(
        self: &Arc<Self>,
        probe: Probe,
        monitor: Option<&MonitorConfig>,
        stopped: oneshot::Receiver<()>,
    ) -> Outcome {
        self.expiry.call_once(|| self.start_expiry());

        let mut execution = Execution {
            shared: self,
            monitor,
            matcher: None,
            login: None,
            expiring: OnceLock::new(),
            is_allowed: AtomicBool::new(false),
        };
        if let Some(expectation) = probe.expectation() {
            match Pattern::new(&expectation.pattern) {
                Ok(pattern) => execution.matcher = Some(self.turns.matcher(pattern, Arc::clone(&expectation.service))),
                Err(invalid) => return Outcome::Failed(invalid.to_string()),
            }
        }
        if let Probe::Tcp { login: Some(url), .. } = &probe {
            execution.login = Database::parse(url.reveal()).ok().flatten();
        }

        let mut outcome = execution.execute(probe, stopped).await;
        // A monitor that found no allowed address must not report a port state: other monitors may forbid the address.
        if monitor.is_some() && !execution.is_allowed.load(Ordering::Relaxed) {
            outcome = outcome.with_contact(None);
        }
        match execution.expiring.get() {
            Some(&days) if outcome.contact().is_some() => Outcome::Expiring { outcome: Box::new(outcome), days },
            _ => outcome,
        }
    }
}

impl Execution<'_> {
    async fn execute(&self, probe: Probe, stopped: oneshot::Receiver<()>) -> Outcome {
        match probe {
            Probe::Script { .. } | Probe::Docker { .. } | Probe::Udp { .. } | Probe::WindowsService { .. }
                if self.monitor.is_some() =>
            {
                Outcome::Forbidden(Unsupported::Kind.to_string())
            }
            Probe::Script { args, timeout, output_max } => {
                Box::pin(script::run(&args, timeout, output_max, stopped, self.shared.original_limits)).await
            }
            Probe::WindowsService { name, timeout } => {
                let check = windows_service(name);
                run_with_timeout(timeout, || timed_out("the service's state", timeout), stopped, check).await
            }
            Probe::Tcp { address, tls, timeout, .. } => {
                let check = self.check_tcp(&address, tls, timeout);
                run_with_timeout(timeout, || timed_out(&format!("dial tcp {address}"), timeout), stopped, check).await
            }
            Probe::Invalid(cause) => Outcome::Failed(cause),
            Probe::Ping { host, timeout } => {
                run_with_timeout(timeout, || timed_out("ping", timeout), stopped, self.ping(&host, timeout / 2)).await
            }
            Probe::Grpc { address, service, tls, timeout } => {
                let check = self.check_grpc(&address, &service, tls.as_ref(), timeout / 2);
                run_with_timeout(timeout, || timed_out(&format!("gRPC check {address}"), timeout), stopped, check).await
            }
            Probe::Docker { container, args, timeout, output_max } => {
                let on_timeout = || Outcome::TimedOut { output: CapturedOutput::default() };
                let host = crate::net::docker::host();
                let check = docker::run(&self.shared.docker, &host, &container, &args, output_max);
                // Report no port state, since the probe connects to Docker and not to the instance.
                run_with_timeout(timeout, on_timeout, stopped, check).await.with_contact(None)
            }
            Probe::H2ping { address, tls, timeout } => {
                let check = self.ping_http2(&address, tls.as_ref(), timeout / 2);
                run_with_timeout(timeout, || timed_out("HTTP2 ping failed", timeout), stopped, check).await
            }
            // Alias checks do not get here: `EffectRunner` reads their status from the catalog.
            Probe::Alias { .. } => Outcome::Stopped,
            // Most healthy UDP services do not answer, so silence until the timeout is a success.
            Probe::Udp { address, timeout } => {
                run_with_timeout(timeout, || Outcome::Connected, stopped, self.check_udp(&address, timeout / 2)).await
            }
            Probe::Http { url, method, headers, body, tls, follow_redirects, timeout, output_max, .. } => {
                let on_timeout = || timed_out(&http::name(&method, &url), timeout);
                let until = clock::now() + timeout;
                let check = HttpProbe {
                    url: &url,
                    method: &method,
                    headers,
                    body,
                    tls,
                    follow_redirects,
                    output_max,
                    until,
                    matcher: self.matcher.as_ref(),
                };
                run_with_timeout(timeout, on_timeout, stopped, self.check_http(check, timeout / 2)).await
            }
        }
    }

    async fn check_udp(&self, address: &str, limit: Duration) -> Outcome {
        let connect = async {
            // Time the look-up out separately: silence from a UDP service passes, but silence from DNS must not.
            let on_timeout = |_| io::Error::other("the look-up of the host timed out");
            let peers = timeout(limit * 3 / 2, lookup_address(address, limit)).await.map_err(on_timeout)??;
            let peer = *peers.first().ok_or_else(|| io::Error::other("no address found for the host"))?;
            let socket = tokio::net::UdpSocket::from_std(dial::udp(peer)?)?;
            Ok((socket.local_addr()?, peer, socket))
        };
        let (local, peer, socket) = match connect.await {
            Ok(connected) => connected,
            Err(error) => return failed(&format!("dial udp {address}"), ": connect", &error as &io::Error),
        };
        let check = async {
            socket.send(&[]).await?;
            receive_start(&socket, &mut [0]).await
        };
        let refused = |error| failed(&format!("read udp {local}->{peer}"), ": read", &error as &io::Error);
        check.await.map_or_else(refused, |_| Outcome::Connected)
    }
}

async fn windows_service(name: String) -> Outcome {
    let state = tokio::task::spawn_blocking(move || service_manager::state_of(&name)).await;
    match state.map_err(io::Error::from).flatten() {
        Ok((status, state)) => Outcome::Followed { status, output: state.to_owned() },
        // Only a warning, as in Consul: the service may well be running.
        Err(error) => {
            Outcome::Followed { status: Status::Warning, output: format!("in an unknown state: {}", cause(&error)) }
        }
    }
}

/// The outcome of a probe that failed before there was a response, in Go's words. Only the innermost cause is shown.
/// `call` names the system call, and is added to `what` if the system reported the error.
fn failed(what: &str, call: &str, error: &(dyn Error + 'static)) -> Outcome {
    if let Some(not_allowed) =
        error.downcast_ref().and_then(io::Error::get_ref).filter(|cause| cause.is::<NotAllowed>())
    {
        return Outcome::Forbidden(not_allowed.to_string());
    }
    if let Some(lack) = exhaustion::of(error) {
        return Outcome::Lacking(format!("{what}: the agent lacks {lack}"));
    }
    let (cause, contact) = match (lictor_pki::tls_error(error), os_error(error)) {
        (Some(error), _) => (format!("{what}: {}", lictor_pki::describe(error)), Contact::Responds),
        (None, Some(error)) => {
            let is_closed = matches!(error.kind(), ConnectionRefused | HostUnreachable | NotFound);
            (format!("{what}{call}: {}", cause(error)), if is_closed { Contact::Closed } else { Contact::Silent })
        }
        (None, None) => (format!("{what}: {}", root_cause(error)), Contact::Silent),
    };
    Outcome::Failure { cause, contact }
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

/// The system's error, if the system reported it.
fn os_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    root_cause(error).downcast_ref().filter(|error: &&io::Error| error.raw_os_error().is_some())
}

fn timed_out(what: &str, limit: Duration) -> Outcome {
    Outcome::Failure { cause: format!("{what}: timed out after {}", format_duration(limit)), contact: Contact::Silent }
}

/// The outcome of `check`, or that of `on_timeout` when it takes too long.
fn run_with_timeout(
    limit: Duration,
    on_timeout: impl FnOnce() -> Outcome,
    stopped: oneshot::Receiver<()>,
    check: impl Future<Output = Outcome>,
) -> impl Future<Output = Outcome> {
    // Box the future, or every run would allocate and copy the memory of the largest kind of probe, twice.
    let check = Box::pin(check);
    async move {
        tokio::select! {
            outcome = timeout(limit, check) => outcome.unwrap_or_else(|_| on_timeout()),
            Ok(()) = stopped => Outcome::Stopped,
        }
    }
}

#[cfg(test)]
mod tests;
