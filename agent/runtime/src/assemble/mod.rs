//! Assembles an agent, in the order in which its parts need each other, and stops it.

pub mod address;
mod error;
mod identity;
mod listeners;
mod network;
mod state_machine;
mod storage;
mod tasks;
mod threads;

pub(crate) use error::StartError;

use self::identity::NodeIdentity;
use self::network::Network;
use self::state_machine::{StateMachine, StateMachineBuilder};
use self::storage::Storage;
use crate::background::{cache, liveness};
use crate::driver::dispatch::{Dispatcher, DispatcherParts};
use crate::driver::effects::EffectRunner;
use crate::driver::gossip::PendingResponses;
use crate::driver::hub::Hub;
use crate::handle::Handle;
use crate::os::clock;
use crate::os::open_files::OpenFiles;
use crate::os::{service_manager, socket};
use crate::probe::Prober;
use crate::reload::Reloadable;
use crate::remote::consul::ConsulTransport;
use crate::remote::issuers::HttpTransport;
use crate::remote::vault;
use crate::storage::datadir::{self, DataDir};
use crate::storage::wan_peers;
use crate::storage::writer::LocalWriter;
use crate::telemetry::audit::{Audit, AuditError};
use crate::telemetry::log::LogHandle;
use crate::telemetry::meter::Metric;
use lictor_api::acl::Issuers;
use lictor_api::ca::vault::Vault;
use lictor_api::conditions::Source;
use lictor_api::hub::Thresholds;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::Resolved;
use lictor_core::effect::ExitReason;
use lictor_core::order::Reloaded;
use lictor_dispatch::state::State;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use uuid::Uuid;

/// Maximum number of waiting requests to read the configuration again.
const RELOADS_MAX: usize = 16;
/// Time for threads and tasks to finish when the agent stops.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts an agent. After an error, nothing of it serves.
pub(crate) async fn start(config: &Resolved, log: LogHandle) -> Result<RunningAgent, StartError> {
    let original_limits = OpenFiles::raise();
    let seed = datadir::random().map_err(StartError::Random)?;
    let mut rng = Rng::new(u64::from_le_bytes(seed));

    // The data directory is locked first, so that a second agent in it changes nothing.
    let identity = NodeIdentity::load(config)?;

    // Ports are bound before the log is read, which may take long, so that a port in use is reported at once.
    let Network { facts, tls, client, sockets, shared, grpc } = Network::open(config, &identity).await?;

    service_manager::loading();
    let Storage { recovered, peers, log: server_log, local } = Storage::open(config, &identity, rng.split())?;
    // Other servers identify this server by the cluster ID and the consensus engine ID in its log store.
    if let Some(role) = &recovered.role {
        client.introduce(|hello| hello.cluster = role.cluster());
        client.sign(role.tags().engine);
    }

    let builder = StateMachineBuilder { config, identity: &identity, facts: &facts, peers: &peers, rng: rng.split() };
    let StateMachine { mut agent, wan } = builder.build(recovered)?;

    // The request path starts from the state machine's view, so that the first responses have the persisted registrations.
    let handle = Arc::new(Handle::new(facts, Arc::new(agent.local_view())));
    let _ = handle.meter.tls.set(Arc::clone(&tls));
    let hub = Hub::start(config.datacenter.clone(), Arc::clone(&handle)).map_err(StartError::Thread)?;
    let (reload_sender, reloads) = mpsc::channel(RELOADS_MAX);
    let state = request_state(config);
    let audit = open_audit_log(config, Arc::clone(&handle), Arc::clone(&state))?;
    let dispatcher = Arc::new(Dispatcher::new(DispatcherParts {
        state,
        handle: Arc::clone(&handle),
        hub: Arc::clone(&hub),
        client: Arc::clone(&client),
        monitor: log.monitor,
        rng: rng.split(),
        reloads: reload_sender,
        tokens: identity.tokens,
        audit,
    }));
    dispatcher.state.set_denied_services(agent.denied_services());
    let reloadable = Reloadable::new(&dispatcher, config, log.set_level, Arc::clone(&tls))?;

    // The effect runner, with the threads and channels that it sends work to.
    let (exit_sender, exit_receiver) = mpsc::unbounded_channel();
    let gossip_responses = Arc::new(PendingResponses::default());
    let mut threads = Vec::new();
    let mut runner = EffectRunner {
        handle: Arc::clone(&handle),
        hub,
        client,
        dispatcher: Arc::clone(&dispatcher),
        packets: socket::duplicate((&sockets.gossip_udp).into()).map_err(StartError::Socket)?,
        answers: Arc::clone(&gossip_responses),
        prober: Prober::new(original_limits, config.check_config.agent_tls.then(|| Arc::clone(&tls))),
        disk: None,
        files: LocalWriter::start(local, Arc::clone(&handle)).map_err(StartError::Thread)?,
        endings: exit_sender.clone(),
        peers: Vec::new(),
    };
    if let Some(log) = server_log {
        let (queue, thread) = threads::spawn_disk(log, &handle, &exit_sender).map_err(StartError::Thread)?;
        runner.disk = Some(queue);
        threads.push(thread);
    }

    // Spawning the tasks restores the client cache, which the first DNS query needs.
    let mut tasks = JoinSet::new();
    tasks::spawn(&mut tasks, config, &dispatcher, &tls, &peers, identity.replaced_key.as_ref(), &exit_sender);

    listeners::serve(&mut tasks, sockets, &reloadable, &gossip_responses).map_err(StartError::Socket)?;
    listeners::serve_shared(&mut tasks, shared, &reloadable).map_err(StartError::Socket)?;
    grpc.serve(&mut tasks, &dispatcher, &tls, &reloadable.dns);
    if let Some(wan) = wan {
        wan.serve(&mut tasks, &dispatcher, &gossip_responses).map_err(StartError::Socket)?;
    }

    // Events have waited in the mailbox so far. From here on the agent gossips and votes, so no later step may fail.
    threads.push(threads::spawn_state_machine(agent, runner).map_err(StartError::Thread)?);
    tasks.spawn(liveness::notify_watchdog(Arc::clone(&handle)));
    let NodeIdentity { node_id, data_dir, .. } = identity;
    Ok(RunningAgent { node_id, handle, endings: exit_receiver, reloads, live: reloadable, tasks, threads, data_dir })
}

/// Opens the audit log, if there is one. Lines that it loses are counted in a metric, and raise a condition.
fn open_audit_log(config: &Resolved, handle: Arc<Handle>, state: Arc<State>) -> Result<Option<Audit>, AuditError> {
    Audit::create(config, move |count, cause| {
        handle.meter.count_each(Metric::AuditLost, count as u64);
        let condition = || Condition::new(ConditionKind::AuditLost, format!("lines are lost: {cause}"));
        state.conditions().note_event(Source::AuditLog, condition, clock::now());
    })
}

/// The state of the request path, with real clients for the services outside the cluster.
pub(crate) fn request_state(config: &Resolved) -> Arc<State> {
    let issuers = Issuers::new(HttpTransport::default());
    let state = State::new(config, Thresholds::DEFAULT, Some(issuers));
    Arc::new(state.with_vault(Vault::new(vault::Process)).with_bridge(ConsulTransport::default()))
}

/// An agent whose threads and listeners run.
pub(crate) struct RunningAgent {
    pub node_id: Uuid,
    pub handle: Arc<Handle>,
    /// Receives the reason when the agent ends by itself.
    pub endings: mpsc::UnboundedReceiver<ExitReason>,
    /// Requests to read the configuration again, each with the channel for its result.
    pub reloads: mpsc::Receiver<oneshot::Sender<Reloaded>>,
    /// The components that a reload reconfigures. The dispatcher is one of them.
    pub live: Reloadable,
    tasks: JoinSet<()>,
    threads: Vec<JoinHandle<()>>,
    /// Keeps the directory locked.
    data_dir: Option<DataDir>,
}

impl RunningAgent {
    /// Forgets the members that the next start would join.
    pub(crate) fn forget_peers(&self) {
        *lock(&self.handle.has_forgotten_peers) = true;
        let Some(dir) = &self.data_dir else { return };
        if let Err(error) = DataDir::keep_peers(dir.path(), &[]) {
            tracing::warn!("members are not forgotten in {}: {error}", dir.path().display());
        }
        wan_peers::remove(dir.path());
    }

    /// Saves the client cache and stops once the local state is written. Returns `code`.
    pub(crate) async fn stop(mut self, code: ExitCode) -> ExitCode {
        let dispatcher = &self.live.dispatcher;
        // Close the audit log first: its last lines may need a request to a server to identify their tokens.
        if let Some(audit) = &dispatcher.audit {
            audit.close().await;
        }
        dispatcher.followed.lock().mark_unsaved();
        tokio::task::block_in_place(|| cache::save(dispatcher));

        self.handle.mailbox.close();
        dispatcher.hub.stop();
        self.tasks.abort_all();

        let threads = std::mem::take(&mut self.threads);
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                let _ = thread.join();
            }
        });
        // A stalled disk must not prevent the stop.
        let _ = tokio::time::timeout(STOP_TIMEOUT, joined).await;
        // A server has gone on logging the requests that other agents forwarded.
        self.live.dispatcher.audit.iter().for_each(Audit::flush);
        code
    }
}
