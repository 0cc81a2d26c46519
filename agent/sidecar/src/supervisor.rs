//! Starts, drains, stops and restarts the program.

use crate::environment::Environment;
use crate::error::Error;
use crate::os::program::{Child, Program};
use crate::proxy::{Proxy, Registry};
use crate::registration::Phase;
use crate::settings::Settings;
use futures_util::FutureExt as _;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::time::{Instant, format_duration};
use lictor_runtime::os::signals::Signal::{
    self, SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH,
};
use lictor_runtime::os::signals::{self, Signals};
use lictor_runtime::os::{clock, service_manager};
use std::io::IsTerminal as _;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// How long the program must run for the restart backoff to be reset.
const STABLE_RUN: Duration = Duration::from_secs(30);
/// A successful exit within this time causes a warning that the program may have gone to the background.
const DAEMON_EXIT: Duration = Duration::from_secs(2);
/// How long a connection without undelivered data gets to end by itself, once its program has exited.
const LINGER: Duration = Duration::from_secs(1);
/// Time for idle connections to close, even after the grace period.
const CLOSE_TIME_MIN: Duration = Duration::from_millis(200);
/// The time allowed for the program's own start, after waiting for upstreams. It equals systemd's default.
const START_TIME: Duration = Duration::from_secs(90);
const PORT_POLL_INTERVAL: Duration = Duration::from_millis(200);
const UPSTREAM_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The signals that the sidecar receives. The exit of its embedded agent and `-stop-signal` count as SIGTERM.
pub(crate) struct Events<'a> {
    signals: Signals,
    stop_signal: Option<Signal>,
    agent_exit: Pin<&'a mut dyn Future<Output = String>>,
    agent_failure: Option<String>,
}

impl<'a> Events<'a> {
    pub(crate) fn new(
        agent_exit: Pin<&'a mut dyn Future<Output = String>>,
        stop_signal: Option<Signal>,
    ) -> Result<Self, Error> {
        let mut handled = vec![SIGTERM, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM, SIGWINCH];
        // At a terminal, leave the job control signals alone, and do not take SIGWINCH (a resize) as a stop signal.
        let has_terminal = std::io::stdin().is_terminal();
        if !has_terminal {
            handled.extend([Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU]);
        }
        let stop_signal = stop_signal.filter(|signal| !has_terminal || *signal != SIGWINCH);
        // Under `nohup`, a handler would keep the program from inheriting that SIGHUP is ignored.
        if !signals::is_ignored(SIGHUP) {
            handled.push(SIGHUP);
        }
        let signals = Signals::new(&handled).map_err(Error::system("handle signals"))?;
        Ok(Self { signals, stop_signal, agent_exit, agent_failure: None })
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            signal = self.signals.next() => if Some(signal) == self.stop_signal && signal != SIGINT { SIGTERM } else { signal },
            reason = &mut self.agent_exit, if self.agent_failure.is_none() => {
                self.agent_failure = Some(reason);
                SIGTERM
            }
        }
    }

    /// Waits for a request to stop while there is no program to pass signals to.
    async fn stop(&mut self) -> Signal {
        loop {
            if let signal @ (SIGTERM | SIGINT | SIGQUIT) = self.next().await {
                return signal;
            }
        }
    }

    /// As [`Self::stop`], but returns an exit code: a failure if there is a program, since it has never run.
    pub(crate) async fn stop_before_start(&mut self, settings: &Settings) -> u8 {
        let signal = self.stop().await;
        if settings.command.is_empty() { 0 } else { 128 + signal as u8 }
    }

    /// Waits for SIGINT, which cuts a shutdown short.
    async fn interrupt(&mut self) {
        while self.next().await != SIGINT {}
    }

    pub(crate) fn agent_failure(self) -> Option<String> {
        self.agent_failure
    }
}

/// How far the program's shutdown has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shutdown {
    NotRequested,
    /// The program gets this signal after the drain.
    Draining(Signal),
    /// The program has been signalled, and is killed at this time if it still runs.
    Signalled(Instant),
    Killed,
}

pub(crate) struct Supervisor<'a, 'e> {
    pub(crate) settings: &'a Settings,
    pub(crate) proxy: &'a Proxy,
    pub(crate) events: &'a mut Events<'e>,
    pub(crate) phase: &'a watch::Sender<Phase>,
    /// The end of the grace period, once the program has ended.
    pub(crate) deadline: Option<Instant>,
}

impl Supervisor<'_, '_> {
    /// Waits for the upstreams, then supervises the program, if there is one. Returns the exit code.
    pub(crate) async fn run(&mut self, program: Option<&Program>) -> Result<u8, Error> {
        tokio::select! {
            biased;
            () = wait_for_upstreams(self.settings, &self.proxy.registry, self.phase) => {}
            code = self.events.stop_before_start(self.settings) => return Ok(code),
        }
        match program {
            Some(program) => self.run_program(program).await,
            None => {
                self.run_alone().await;
                Ok(0)
            }
        }
    }

    async fn run_program(&mut self, program: &Program) -> Result<u8, Error> {
        let mut backoff = RESTART_BACKOFF;
        let mut rng = Rng::new(clock::now().0);
        let Environment { variables, warnings, .. } = &self.proxy.environment;
        for warning in warnings {
            tracing::warn!("{warning}");
        }

        loop {
            let mut child = program.start(self.settings.grace, variables)?;
            let started = clock::now();
            self.phase.send_replace(Phase::Serving);
            let (code, shutdown) = self.wait(&mut child).await?;

            let has_port = self.settings.service.as_ref().is_some_and(|service| service.port != 0);
            if code == 0 && shutdown == Shutdown::NotRequested && has_port && clock::now().since(started) < DAEMON_EXIT
            {
                tracing::warn!("the program has exited at once; if it is a daemon, make it stay in the foreground");
            }
            if code == 0 || shutdown != Shutdown::NotRequested || !self.settings.restart_on_failure {
                self.phase.send_replace(Phase::Stopped);
                let deadline = match shutdown {
                    Shutdown::Signalled(deadline) => deadline,
                    Shutdown::Killed => clock::now(),
                    _ => clock::now() + self.settings.grace,
                };
                child.stop_group(deadline.since(clock::now())).await;
                self.deadline = Some(deadline);
                return Ok(code);
            }

            self.phase.send_replace(Phase::Restarting);
            if clock::now().since(started) >= STABLE_RUN {
                backoff = RESTART_BACKOFF;
            }
            let delay = backoff.delay(&mut rng);
            tracing::warn!("the program exited with code {code}; restarting it in {delay:.1?}");
            child.stop_group(self.settings.grace).await;
            if timeout(delay, self.events.stop()).await.is_ok() {
                self.deadline = Some(clock::now() + self.settings.grace);
                return Ok(code);
            }
        }
    }

    /// Passes signals on until the program exits.
    async fn wait(&mut self, child: &mut Child) -> Result<(u8, Shutdown), Error> {
        let mut shutdown = Shutdown::NotRequested;
        let mut has_quit = false;
        let mut timer = pin!(sleep(Duration::ZERO));

        loop {
            tokio::select! {
                code = child.wait() => {
                    let code = code?;
                    if has_quit && code == 128 + SIGQUIT as u8 && shutdown == Shutdown::NotRequested {
                        shutdown = Shutdown::Signalled(clock::now() + self.settings.grace);
                    }
                    return Ok((code, shutdown));
                }
                signal = self.events.next() => match (shutdown, signal) {
                    (Shutdown::NotRequested, SIGTERM | SIGINT) => {
                        timer.set(sleep(self.begin_drain()));
                        shutdown = Shutdown::Draining(self.settings.stop_signal.unwrap_or(signal));
                    }
                    (Shutdown::Draining(_), SIGINT) => timer.set(sleep(Duration::ZERO)),
                    // Ignore a repeated SIGTERM: some tools signal both a process and its group.
                    (Shutdown::Draining(_), SIGTERM) | (_, Signal::SIGTSTP) => {}
                    (_, SIGTERM) => child.signal(self.settings.stop_signal.unwrap_or(signal)),
                    _ => {
                        has_quit |= signal == SIGQUIT;
                        child.signal(signal);
                    }
                },
                () = &mut timer, if !matches!(shutdown, Shutdown::NotRequested | Shutdown::Killed) => {
                    if let Shutdown::Draining(signal) = shutdown {
                        child.stop(signal);
                        timer.set(sleep(self.settings.grace));
                        shutdown = Shutdown::Signalled(clock::now() + self.settings.grace);
                    } else {
                        let grace = format_duration(self.settings.grace);
                        tracing::warn!("the program has not exited within -grace={grace}; killing it");
                        child.kill();
                        shutdown = Shutdown::Killed;
                    }
                }
            }
        }
    }

    /// Serves a program that runs elsewhere, or none.
    async fn run_alone(&mut self) {
        self.phase.send_replace(Phase::Serving);
        if let Some(address) = self.proxy.name_addresses().last() {
            tracing::info!("the HTTP proxy is at {address}");
        }
        service_manager::sidecar_ready();
        self.events.stop().await;

        let drain = self.begin_drain();
        let deadline = clock::now() + drain + self.settings.grace;
        let shutdown = async {
            sleep(drain).await;
            self.phase.send_replace(Phase::Stopped);
            // The program needs its upstreams to finish its requests.
            if let Some(service) = &self.settings.service
                && self.proxy.registry.has_ports()
            {
                let closed = async {
                    while service.is_serving().await {
                        sleep(PORT_POLL_INTERVAL).await;
                    }
                };
                let _ = timeout(self.settings.grace, closed).await;
            }
        };

        tokio::select! {
            () = shutdown => self.deadline = Some(deadline.max(clock::now() + self.settings.drain)),
            () = self.events.interrupt() => {}
        }
    }

    /// Closes the connections once their data is delivered, since the program assumes that its writes have arrived.
    pub(crate) async fn close_connections(self) {
        let Some(deadline) = self.deadline else { return };
        // A program that runs elsewhere may still wait for responses.
        let linger = if self.settings.command.is_empty() { self.settings.drain.max(LINGER) } else { LINGER };
        let limit = deadline.since(clock::now()).max(CLOSE_TIME_MIN);
        let linger = linger.min(limit - CLOSE_TIME_MIN / 2);
        let is_closed = tokio::select! {
            closed = timeout(limit, self.proxy.connections.close(linger)) => closed.is_ok(),
            () = self.events.interrupt() => false,
        };
        if !is_closed {
            tracing::warn!("exiting with open connections, which may have data that is not delivered");
        }
    }

    /// Takes the instance out of service discovery. Returns how long to wait before stopping the program.
    fn begin_drain(&self) -> Duration {
        if self.settings.service.is_none() {
            return Duration::ZERO;
        }
        tracing::info!("draining for {}", format_duration(self.settings.drain));
        self.phase.send_replace(Phase::Draining);
        self.settings.drain
    }
}

async fn wait_for_upstreams(settings: &Settings, upstreams: &Registry, phase: &watch::Sender<Phase>) {
    let deadline = clock::now() + settings.wait_timeout;
    for name in &settings.awaited {
        let mut found = pin!(async {
            while !upstreams.has_instance(name).await {
                sleep(UPSTREAM_POLL_INTERVAL).await;
            }
        });
        if found.as_mut().now_or_never().is_some() {
            continue;
        }
        tracing::info!("waiting for an instance of {name:?}");
        phase.send_replace(Phase::Waiting);
        let remaining = deadline.since(clock::now());
        service_manager::sidecar_waits(remaining + START_TIME);
        if timeout(remaining, found).await.is_err() {
            tracing::warn!(
                "{name:?} has no instance after -wait-timeout={}; starting without it",
                format_duration(settings.wait_timeout)
            );
        }
    }
}
