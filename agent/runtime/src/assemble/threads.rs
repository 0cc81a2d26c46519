//! Starts the threads of the state machine and of the log store. If either fails, the agent stops.

use super::storage::ServerLog;
use crate::driver::core;
use crate::driver::effects::EffectRunner;
use crate::handle::Handle;
use crate::storage::disk;
use lictor_core::agent::Agent;
use lictor_core::effect::{ExitReason, Job};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use tokio::sync::mpsc::UnboundedSender;

pub(super) fn spawn_state_machine(agent: Agent, runner: EffectRunner) -> io::Result<JoinHandle<()>> {
    let handle = Arc::clone(&runner.handle);
    let runtime = tokio::runtime::Handle::current();
    let guard = PanicGuard(runner.endings.clone());
    let consensus = handle.facts.config.server.then(|| runner.client.start_consensus_thread()).transpose()?;
    std::thread::Builder::new().name("agent".to_owned()).spawn(move || {
        // After a panic here the listeners would serve stale data for ever.
        let _guard = guard;
        let _consensus = consensus;
        // Effects spawn tasks.
        let _context = runtime.enter();
        core::run(agent, &handle, runner);
    })
}

/// Starts the thread that writes the log store, and returns its queue.
pub(super) fn spawn_disk(
    log: ServerLog,
    handle: &Arc<Handle>,
    exit_sender: &UnboundedSender<ExitReason>,
) -> io::Result<(Sender<Job>, JoinHandle<()>)> {
    let exit_sender = exit_sender.clone();
    disk::start(log.storage, log.reopen, Arc::clone(handle), move |problem| {
        let _ = exit_sender.send(ExitReason::Fatal(problem));
    })
}

/// Reports a fatal error, which stops the agent, when the thread that holds it panics.
struct PanicGuard(UnboundedSender<ExitReason>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let thread = std::thread::current().name().unwrap_or_default().to_owned();
            let problem = format!("the {thread} thread stopped at a bug of lictor; its message is above: report it");
            let _ = self.0.send(ExitReason::Fatal(problem));
        }
    }
}
