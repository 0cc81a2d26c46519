//! An agent inside another command. It has its own threads, handles no signals, and prints nothing.

use crate::assemble::{STOP_TIMEOUT, StartError};
use crate::driver::dispatch::Dispatcher;
use crate::lifecycle::{FLUSH_DELAY, ManagedAgent, Wakeup, new_runtime};
use crate::os::{clock, service_manager};
use crate::reload::ConfigSource;
use crate::telemetry::log::LogHandle;
use lictor_api::call::AgentAction;
use lictor_catalog::model::Secret;
use lictor_config::Resolved;
use lictor_core::effect::{Answer, ExitReason};
use std::io;
use std::process::ExitCode;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Timeout for leaving the cluster. It is shorter than a standalone agent's: containers get little time to stop.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

enum State {
    Starting,
    Running(Weak<Dispatcher>),
    Stopped(String),
}

/// An agent that runs inside another command. Dropping it makes the agent leave the cluster, and waits for that.
pub struct EmbeddedAgent {
    state: watch::Receiver<State>,
    /// Dropping the sender stops the thread.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl EmbeddedAgent {
    /// Starts the agent on its own thread, and returns at once. A failed start is reported by [`Self::stopped`].
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub fn spawn(config: Resolved, sources: Box<dyn ConfigSource + Send>, log: LogHandle) -> io::Result<Self> {
        service_manager::silence_agent();
        let (state_sender, state) = watch::channel(State::Starting);
        let (stop, stop_requested) = oneshot::channel();
        let thread = std::thread::Builder::new().name("agent".to_owned()).spawn(move || {
            let result = new_runtime().and_then(|runtime| {
                let result =
                    runtime.block_on(run(ManagedAgent::start(config, sources, log), &state_sender, stop_requested));
                runtime.shutdown_timeout(STOP_TIMEOUT);
                result
            });
            let reason = match result {
                Err(error) => error.to_string(),
                Ok(Some(ExitReason::Fatal(problem))) => problem,
                Ok(Some(ExitReason::Left) | None) => "it has left the cluster".to_owned(),
            };
            state_sender.send_replace(State::Stopped(reason));
        })?;
        Ok(Self { state, thread: Some((stop, thread)) })
    }

    /// Waits until the agent has opened its ports, and returns whether it still runs.
    pub async fn is_running(&self) -> bool {
        let mut receiver = self.state.clone();
        let state = receiver.wait_for(|state| !matches!(state, State::Starting)).await;
        matches!(state.as_deref(), Ok(State::Running(_)))
    }

    /// The token for the services of an invited agent without a default token. It changes when the agent enrols again. If the
    /// invitation names no service, it is the token for DNS, which allows calling others.
    pub fn service_token(&self) -> Option<Secret> {
        let State::Running(dispatcher) = &*self.state.borrow() else { return None };
        let dispatcher = dispatcher.upgrade()?;
        let tokens = dispatcher.speakers.tokens();
        let is_invited = dispatcher.handle.facts.config.auto_config.introduction.is_some();
        let token = if tokens.files.reveal().is_empty() { tokens.dns } else { tokens.files };
        (is_invited && tokens.default.reveal().is_empty()).then_some(token)
    }

    /// Waits until the agent stops by itself, and returns the reason.
    pub async fn stopped(&self) -> String {
        let mut receiver = self.state.clone();
        match receiver.wait_for(|state| matches!(state, State::Stopped(_))).await.as_deref() {
            Ok(State::Stopped(reason)) => reason.clone(),
            _ => "its thread has failed".to_owned(),
        }
    }
}

impl Drop for EmbeddedAgent {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

async fn run(
    start: impl Future<Output = Result<ManagedAgent, StartError>>,
    state_sender: &watch::Sender<State>,
    mut stop_requested: oneshot::Receiver<()>,
) -> Result<Option<ExitReason>, StartError> {
    let mut agent = tokio::select! {
        started = start => started?,
        _ = &mut stop_requested => return Ok(None),
    };
    state_sender.send_replace(State::Running(Arc::downgrade(&agent.running.live.dispatcher)));

    let exit_reason = match agent.run_until(stop_requested).await {
        Wakeup::External(_) => {
            let answer =
                agent.running.handle.act(AgentAction::LeaveUnconditionally, clock::now() + LEAVE_TIMEOUT).await;
            (answer == Answer::Done).then_some(ExitReason::Left)
        }
        Wakeup::Exited(exit_reason) => exit_reason,
    };

    if exit_reason == Some(ExitReason::Left) {
        agent.forget_peers_after_leave();
    }
    tokio::time::sleep(FLUSH_DELAY).await;
    let _ = agent.stop(ExitCode::SUCCESS).await;
    Ok(exit_reason)
}
