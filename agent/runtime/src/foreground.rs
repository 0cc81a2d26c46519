//! An agent that has the process to itself: its banner, its signals and its exit code.

use crate::assemble::{STOP_TIMEOUT, StartError};
use crate::lifecycle::{FLUSH_DELAY, ManagedAgent, Wakeup, new_runtime};
use crate::net::address;
use crate::os::signals::{Signal, Signals};
use crate::os::{clock, service_manager};
use crate::reload::ConfigSource;
use crate::serve::http::metrics;
use crate::telemetry::log::{self, LogHandle};
use crate::{banner, console};
use lictor_api::call::AgentAction;
use lictor_config::{LogLevel, Resolved};
use lictor_core::agent;
use lictor_core::effect::{Answer, ExitReason};
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for leaving the cluster. The state machine's own, shorter timeout normally comes first.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(agent::LEAVE_TIMEOUT.as_secs() + 5);
/// A server that has left stops once no request has come for this long.
const DRAIN_IDLE_TIME: Duration = Duration::from_millis(250);

/// Runs an agent until it is stopped. The exit code is Consul's: 0 after a graceful leave, else 1.
pub fn run(config: Resolved, sources: Box<dyn ConfigSource>) -> ExitCode {
    let log = match log::start(&config.log) {
        Ok(log) => log,
        Err(error) => return report_start_error(&error.into()),
    };
    let runtime = match new_runtime() {
        Ok(runtime) => runtime,
        Err(error) => return report_start_error(&error),
    };

    let addresses = config.addresses.clone();
    let result = runtime.block_on(start_and_serve(config, sources, log));
    runtime.shutdown_timeout(STOP_TIMEOUT);
    result.unwrap_or_else(|error| {
        let code = report_start_error(&error);
        service_manager::start_failed(|| address::lacks_any(&addresses));
        code
    })
}

async fn start_and_serve(
    config: Resolved,
    sources: Box<dyn ConfigSource>,
    log: LogHandle,
) -> Result<ExitCode, StartError> {
    // Catch these before the start, since by default they end the process. An early reload request runs afterwards.
    let control_signals = Signals::new(&[Signal::SIGHUP, Signal::SIGUSR1]).map_err(StartError::Signals)?;
    // Catch SIGQUIT, since by default it dumps core, including secrets.
    let mut quit = Signals::new(&[Signal::SIGQUIT]).map_err(StartError::Signals)?;
    let agent = tokio::select! {
        agent = ManagedAgent::start(config, sources, log) => agent?,
        _ = quit.next() => return Ok(ExitCode::FAILURE),
    };
    // Caught only after the start, so that Ctrl-C still ends an agent that waits for an address or for servers.
    let stop_signals = quit.with(&[Signal::SIGINT, Signal::SIGTERM]).map_err(StartError::Signals)?;
    announce(&agent);
    Ok(handle_signals(agent, control_signals, stop_signals).await)
}

/// Prints or logs the banner.
fn announce(agent: &ManagedAgent) {
    let config = &agent.running.handle.facts.config;
    let node_id = agent.running.node_id;
    if console::is_json() {
        banner::log(config, node_id);
    } else {
        // Unlike `println!`, this does not panic when the reader has gone.
        let _ = writeln!(std::io::stdout(), "{}", banner::banner(config, node_id));
    }
    // Tools that start an agent wait for this line.
    tracing::info!(target: "lictor_agent", "Consul agent running!");
}

/// Handles signals until one of them stops the agent, or it ends by itself.
async fn handle_signals(mut agent: ManagedAgent, mut control_signals: Signals, mut stop_signals: Signals) -> ExitCode {
    let should_leave = loop {
        let signal = async {
            tokio::select! {
                signal = stop_signals.next() => signal,
                signal = control_signals.next() => signal,
            }
        };
        match agent.run_until(signal).await {
            Wakeup::External(Signal::SIGHUP) => agent.reload().await,
            Wakeup::External(Signal::SIGUSR1) => console::write(LogLevel::Info, &metrics::dump(&agent.running.handle)),
            Wakeup::External(Signal::SIGINT) => break !agent.config.leave.skip_leave_on_interrupt,
            // SIGQUIT is for restarts: without a leave, local services keep their registrations and locks.
            Wakeup::External(Signal::SIGQUIT) => break false,
            Wakeup::External(_) => break agent.config.leave.leave_on_terminate,
            Wakeup::Exited(exit_reason) => {
                service_manager::stopping();
                tokio::time::sleep(FLUSH_DELAY).await;
                return stop_after_exit(agent, exit_reason, stop_signals).await;
            }
        }
    };

    service_manager::stopping();
    if should_leave { leave(agent, stop_signals).await } else { stop_without_leaving(agent, stop_signals).await }
}

/// Stops without leaving the cluster. A leader first transfers leadership, unless a second signal arrives.
async fn stop_without_leaving(agent: ManagedAgent, mut stop_signals: Signals) -> ExitCode {
    tokio::select! {
        () = lictor_dispatch::forward::hand_over(&*agent.running.live.dispatcher) => {}
        _ = stop_signals.next() => {}
    }
    match agent.config.dev {
        true => tracing::info!("stopping; the state in memory is lost"),
        false => tracing::info!("stopping without leaving: members see this node as failed until it returns"),
    }
    agent.stop(ExitCode::FAILURE).await
}

/// Leaves the cluster before stopping. A second signal or the timeout cuts this short.
async fn leave(mut agent: ManagedAgent, mut stop_signals: Signals) -> ExitCode {
    let handle = Arc::clone(&agent.running.handle);
    let exit_reason = tokio::select! {
        answer = handle.act(AgentAction::LeaveUnconditionally, clock::now() + LEAVE_TIMEOUT) => match answer {
            Answer::Done => Some(ExitReason::Left),
            answer => {
                tracing::error!("stopping without leaving ({answer:?}): other members will see this node as failed");
                return agent.stop(ExitCode::FAILURE).await;
            }
        },
        exit_reason = agent.running.endings.recv() => exit_reason,
        _ = stop_signals.next() => return agent.stop(ExitCode::FAILURE).await,
    };
    stop_after_exit(agent, exit_reason, stop_signals).await
}

/// Stops an agent that has left the cluster or has failed.
async fn stop_after_exit(agent: ManagedAgent, exit_reason: Option<ExitReason>, mut stop_signals: Signals) -> ExitCode {
    let code = match exit_reason {
        Some(ExitReason::Left) => {
            agent.forget_peers_after_leave();
            if agent.config.server {
                drain(&agent, &mut stop_signals).await;
            }
            ExitCode::SUCCESS
        }
        Some(ExitReason::Fatal(problem)) => {
            tracing::error!("{problem}");
            report_failure(&format!("==> lictor stops: {problem}"))
        }
        None => ExitCode::SUCCESS,
    };
    agent.stop(code).await
}

/// Serves clients that still use this server, until there are none, `leave_drain_time` is over, or a signal comes.
async fn drain(agent: &ManagedAgent, stop_signals: &mut Signals) {
    let meter = &agent.running.handle.meter;
    let deadline = clock::now() + agent.config.leave.leave_drain_time;
    while clock::now() < deadline {
        let requests = meter.requests();
        tokio::select! {
            () = tokio::time::sleep(DRAIN_IDLE_TIME.min(clock::time_until(deadline))) => {}
            _ = stop_signals.next() => return,
        }
        if meter.requests() == requests {
            return;
        }
    }
}

fn report_start_error(error: &StartError) -> ExitCode {
    let text = format!("==> lictor does not start: {error}");
    if !service_manager::has_stderr() {
        tracing::error!("{text}");
    }
    report_failure(&text)
}

fn report_failure(text: &str) -> ExitCode {
    console::write(LogLevel::Error, text);
    service_manager::report_failure(text);
    ExitCode::FAILURE
}
