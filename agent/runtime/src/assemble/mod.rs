//! Assembles an agent, in the order in which its parts need each other, and stops it.

pub(crate) mod address;

use crate::background::{acl, ca, cache, conditions, dependencies, enrol, liveness, metrics, statsd};
use crate::driver::core;
use crate::driver::dispatch::Dispatcher;
use crate::driver::effects::EffectRunner;
use crate::driver::gossip::PendingResponses;
use crate::driver::hub::Hub;
use crate::handle::Handle;
use crate::net::sockets::Sockets;
use crate::os::open_files::OpenFiles;
use crate::os::{clock, service_manager};
use crate::probe::Prober;
use crate::reload::Reloadable;
use crate::remote::issuers::HttpTransport;
use crate::remote::{consul, vault};
use crate::rpc::client::Client;
use crate::serve::dns::DnsSource;
use crate::serve::http::server as http;
use crate::serve::wan::Wan;
use crate::serve::{gossip, grpc, rpc as server};
use crate::settings::{owned_settings, role_config};
use crate::storage::datadir::{self, DataDir};
use crate::storage::disk::{self, Reopen};
use crate::storage::peers::Peers;
use crate::storage::records::Records;
use crate::storage::tokens::TokenFile;
use crate::storage::writer::LocalWriter;
use crate::storage::{duplicate, hold, keyring, log_store as storage, takeover};
use crate::telemetry::audit::Audit;
use crate::telemetry::log::SetLevel;
use crate::telemetry::monitor::Monitor;
use crate::tls::Tls;
use lictor_api::acl::Issuers;
use lictor_api::ca::intermediate;
use lictor_api::ca::vault::Vault;
use lictor_api::dispatch::leaves;
use lictor_api::hub::Thresholds;
use lictor_api::state::State;
use lictor_api::tasks::{
    Task, join, mesh, monitor, protection, refresh, registration, replication, secondaries, verdicts, wan,
};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_config::entries::MeshBootstrap;
use lictor_config::facts::Facts;
use lictor_config::{Options, Resolved, WanConfig};
use lictor_consensus::store::Storage;
use lictor_core::agent::{self, Agent, Parts};
use lictor_core::effect::{Ending, Job};
use lictor_core::order::Reloaded;
use lictor_core::owned::Owned;
use lictor_core::server::role::{History, Role};
use lictor_gossip::{Gossip, GossipConfig, Identity, Key};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender, channel, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use uuid::Uuid;

/// Maximum number of waiting requests to read the configuration again.
const RELOADS_MAX: usize = 16;

/// A running agent.
pub struct RunningAgent {
    pub node_id: Uuid,
    pub handle: Arc<Handle>,
    pub endings: UnboundedReceiver<Ending>,
    /// Requests to read the configuration again, with where the result goes.
    pub reloads: Receiver<oneshot::Sender<Reloaded>>,
    pub live: Reloadable,
    hub: Arc<Hub>,
    tasks: JoinSet<()>,
    threads: Vec<JoinHandle<()>>,
    /// Keeps the directory locked.
    data_dir: Option<DataDir>,
}

impl RunningAgent {
    /// Forgets the members that the next start would join.
    pub fn forget_peers(&self) {
        *lock(&self.handle.has_forgotten_peers) = true;
        if let Some(dir) = &self.data_dir
            && let Err(error) = DataDir::keep_peers(dir.path(), &[])
        {
            tracing::warn!("members are not forgotten in {}: {error}", dir.path().display());
        }
        if let Some(dir) = &self.data_dir {
            crate::storage::wan_peers::remove(dir.path());
        }
    }

    /// Stops at once: everything acknowledged is on the disk already.
    pub async fn stop(mut self, code: ExitCode) -> ExitCode {
        self.live.dispatcher.followed.lock().mark_unsaved();
        tokio::task::block_in_place(|| cache::save(&self.live.dispatcher));
        self.handle.mailbox.close();
        self.hub.stop();
        self.tasks.abort_all();
        let threads = std::mem::take(&mut self.threads);
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                let _ = thread.join();
            }
        });
        // The disk may be slow; nothing that is still queued for it was acknowledged.
        let _ = tokio::time::timeout(super::STOP_TIMEOUT, joined).await;
        code
    }
}

/// The agent's identity, apart from its configuration.
struct Own {
    node_id: Uuid,
    starts: u64,
    rng: Rng,
    data_dir: Option<DataDir>,
}

fn identify(config: &Resolved) -> Result<Own, String> {
    let seed = datadir::random().map_err(|error| format!("cannot generate random data: {error}"))?;
    let rng = Rng::new(u64::from_le_bytes(seed));
    match &config.data_dir {
        Some(path) => {
            let data_dir = DataDir::open(path, config.node_id).map_err(|error| error.to_string())?;
            Ok(Own { node_id: data_dir.node_id, starts: data_dir.starts, rng, data_dir: Some(data_dir) })
        }
        None => {
            let random = datadir::random_uuid().map_err(|error| format!("cannot generate random data: {error}"))?;
            Ok(Own { node_id: config.node_id.unwrap_or(random), starts: clock::unix_ms(), rng, data_dir: None })
        }
    }
}

/// Starts everything, or nothing.
pub(crate) async fn start(
    config: &Resolved,
    options: &Options,
    mesh: MeshBootstrap,
    wan_config: WanConfig,
    (monitor, log_level): (Arc<Monitor>, SetLevel),
) -> Result<RunningAgent, String> {
    let programs = OpenFiles::raise();
    let Own { node_id, starts, mut rng, data_dir } = identify(config)?;
    let keys = keyring::load(config)?;
    let facts = known(config, node_id, keys.first().cloned());
    let tokens = kept_tokens(config, data_dir.as_ref())?;
    let (tls, client) = trusted(config, &facts, tokens.as_ref()).await?;
    let sockets = Sockets::bind(config).map_err(|error| error.to_string())?;
    let (grpc, facts) = grpc::Listeners::bind(config, options.grpc().clone()).with_facts(facts);
    let (endings, ended) = unbounded_channel();

    service_manager::loading();
    let remembered = config.data_dir.as_deref().map(Peers::read).unwrap_or_default();
    let server = config.server.then(|| start_role(config, data_dir.as_ref(), node_id, rng.split()));
    let (role, log) = server.transpose()?.unzip();
    let now = clock::now();
    let (records, kept) = open_records(data_dir.as_ref())?;
    let ports = options.proxy_ports().clone();
    let owned = Owned::start_with(owned_settings(config, node_id), Some(ports), kept, rng.split(), now);
    let keys = (keys, options.gossip_plaintext());
    let mut gossip = gossip_value(config, keys.clone(), &facts, role.as_ref(), (starts, rng.split(), now))?;
    gossip.remember(now, remembered.lineage, remembered.addresses.clone(), remembered.history.clone());
    let cluster = role.as_ref().and_then(Role::cluster);
    let engine = role.as_ref().map(|role| role.tags().engine);
    let mut agent = Agent::new(Parts { facts: Arc::clone(&facts), gossip, role, owned });
    let state = state(options.clone(), &wan_config);
    let wan = Wan::open(&mut agent, &facts, wan_config, keys, (starts, rng.split(), now))?;

    // The first answers include the registrations kept on disk.
    let handle = Arc::new(Handle::new(Arc::clone(&facts), Arc::new(agent.local_view())));
    let hub = Hub::start(config.datacenter.clone(), Arc::clone(&handle)).map_err(|error| no_thread(&error))?;
    client.introduce(|hello| hello.cluster = cluster);
    engine.into_iter().for_each(|engine| client.sign(engine));
    let own = Arc::clone(&handle);
    let waiting = Arc::clone(&hub);
    let passing = Arc::clone(&client);
    let (sender, reloads) = channel(RELOADS_MAX);
    let written = (tokens, Audit::open(&config.audit)?);
    let dispatcher =
        Arc::new(Dispatcher::with_state((state, own), waiting, passing, monitor, rng.split(), sender, written));
    let live = Reloadable::with_options(&dispatcher, config, options, log_level, tls)?;
    let answers = Arc::new(PendingResponses::default());
    let mut threads = Vec::new();
    let reopen = || storage::reopening(data_dir.as_ref(), node_id, engine);
    let (disk, thread) = log.map(|log| start_disk(log, reopen(), &handle, endings.clone())).transpose()?.unzip();
    threads.extend(thread);
    let packets = sockets.gossip_udp.try_clone().map_err(|error| format!("a socket cannot be shared: {error}"))?;
    let runner = EffectRunner {
        handle: Arc::clone(&handle),
        hub: Arc::clone(&hub),
        client,
        dispatcher: Arc::clone(&dispatcher),
        packets,
        answers: Arc::clone(&answers),
        prober: Prober::new(programs, config.check_config.agent_tls.then(|| Arc::clone(&live.tls))),
        disk,
        files: LocalWriter::start(records, Arc::clone(&handle)).map_err(|error| no_thread(&error))?,
        endings: endings.clone(),
        peers: Vec::new(),
    };
    let mut tasks = JoinSet::new();
    start_tasks(&mut tasks, config, &mesh, &dispatcher, &live.tls, (&remembered, &endings));
    serve(&mut tasks, sockets, &live, &dispatcher, &answers)?;
    grpc.serve(&mut tasks, &dispatcher, &live.tls, &live.dns);
    wan.map(|wan| wan.serve(&mut tasks, &dispatcher, &answers)).transpose()?;
    threads.push(start_core(agent, runner, &handle, endings)?);
    tasks.spawn(liveness::notify_watchdog(Arc::clone(&handle)));
    Ok(RunningAgent { node_id, handle, endings: ended, reloads, live, hub, tasks, threads, data_dir })
}

pub(crate) fn state(options: Options, wan: &WanConfig) -> Arc<State> {
    Arc::new(
        State::new(options, wan, Thresholds::DEFAULT, Some(Issuers::new(HttpTransport::default())))
            .with_vault(Vault::new(vault::Process))
            .with_bridge(consul::ConsulTransport::default()),
    )
}

/// Opens the log store, and starts the server's role from it.
fn start_role(
    config: &Resolved,
    data_dir: Option<&DataDir>,
    node: Uuid,
    rng: Rng,
) -> Result<(Role, Box<dyn Storage>), String> {
    data_dir.map_or(Ok(()), |dir| duplicate::check(dir.path())).map_err(|error| error.to_string())?;
    let has_peers = data_dir.is_some_and(|dir| !dir.peers().is_empty());
    let log = storage::open(data_dir, node, has_peers || !config.join.names().is_empty())?;
    let now = clock::now();
    let mut role =
        Role::start(role_config(config, node), &log.found, log.store, rng, now).map_err(|error| error.to_string())?;
    role.set_integrity(log.integrity, now);
    role.set_hold(data_dir.and_then(|dir| hold::read(dir.path())));
    role.set_history(match () {
        () if log.has_orphans => History::Log,
        () if has_peers => History::Peers,
        () if searches_first(config) => History::Unknown,
        () => History::None,
    });
    Ok((role, log.storage))
}

/// Whether a server would bootstrap alone before it has tried to join.
fn searches_first(config: &Resolved) -> bool {
    config.bootstrap_expect == 1 && !config.join.names().is_empty()
}

type StoredRecords = Vec<(String, Vec<u8>)>;

/// The records of local state with their directory, and what they hold; none under `-dev`.
fn open_records(data_dir: Option<&DataDir>) -> Result<(Option<(PathBuf, Records)>, StoredRecords), String> {
    let Some(dir) = data_dir else { return Ok((None, Vec::new())) };
    let (mut records, mut kept) = Records::open(dir.records()).map_err(|error| error.to_string())?;
    kept.extend(takeover::registrations(dir.path(), &mut records).map_err(|error| error.to_string())?);
    Ok((Some((dir.path().to_owned(), records)), kept))
}

/// The agent's certificates, and its way to servers. One that gets its certificate from them waits for it here.
async fn trusted(
    config: &Resolved,
    facts: &Arc<Facts>,
    kept: Option<&TokenFile>,
) -> Result<(Arc<Tls>, Arc<Client>), String> {
    let tls = Arc::new(Tls::new(&config.tls).map_err(|error| error.to_string())?);
    let client =
        Arc::new(Client::new(enrol::hello(config, facts.node_id), Arc::clone(&tls)).bound_to(config.addresses.bind));
    if config.tls.auto_encrypt.take {
        let mut tokens = config.acl.tokens.clone();
        if let Some(kept) = kept {
            kept.apply(&mut tokens);
        }
        enrol::certificate(&client, &tls, facts, &tokens).await;
    }
    Ok((tls, client))
}

/// What all parts know of the agent.
fn known(config: &Resolved, node_id: Uuid, encrypt: Option<Key>) -> Arc<Facts> {
    Arc::new(Facts::new(node_id, Resolved { encrypt, ..config.clone().without_definitions() }))
}

/// The agent's own tokens that were set over the API, if they outlive the process.
fn kept_tokens(config: &Resolved, data_dir: Option<&DataDir>) -> Result<Option<TokenFile>, String> {
    let kept = data_dir.filter(|_| config.acl.enabled && config.acl.persist);
    kept.map(|dir| TokenFile::open(dir.path())).transpose()
}

/// Starts the thread that steps the agent.
fn start_core(
    agent: Agent,
    runner: EffectRunner,
    handle: &Arc<Handle>,
    endings: UnboundedSender<Ending>,
) -> Result<JoinHandle<()>, String> {
    let handle = Arc::clone(handle);
    let runtime = tokio::runtime::Handle::current();
    let guard = Guard(endings);
    let run = move || {
        // After a panic here the listeners would serve stale data for ever.
        let _guard = guard;
        let _tasks_go_there = runtime.enter();
        core::run(agent, &handle, runner);
    };
    std::thread::Builder::new().name("agent".to_owned()).spawn(run).map_err(|error| no_thread(&error))
}

/// Ends the process when the thread that holds it panics.
struct Guard(UnboundedSender<Ending>);

impl Drop for Guard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let thread = std::thread::current().name().unwrap_or_default().to_owned();
            let problem = format!("the {thread} thread stopped at a bug of lictor; its message is above: report it");
            let _ = self.0.send(Ending::Fatal(problem));
        }
    }
}

fn no_thread(error: &std::io::Error) -> String {
    format!("cannot create a thread: {error}")
}

fn gossip_value(
    config: &Resolved,
    (keys, plaintext): (Vec<Key>, lictor_gossip::Plaintext),
    facts: &Facts,
    role: Option<&Role>,
    (starts, rng, now): (u64, Rng, Instant),
) -> Result<Gossip, String> {
    let nonce_seed = datadir::random().map_err(|error| format!("cannot generate random data: {error}"))?;
    let mut gossip = GossipConfig::lan(&config.datacenter, nonce_seed);
    gossip.keys = keys;
    gossip.reconnect_timeout = config.reconnect_timeout;
    gossip.allowed.clone_from(&config.addresses.serf_lan_allowed);
    gossip.coordinates = !config.disable_coordinates;
    let address = SocketAddr::new(config.addresses.advertise, config.ports.serf_lan);
    let me = Identity { id: facts.node_id, counter: starts, address };
    let name = facts.node_name.clone();
    let gossip = Gossip::new(gossip, me, name, agent::own_tags(facts, role), rng, now);
    let mut gossip = gossip.map_err(|bad| format!("encrypt: {bad}"))?;
    gossip.allow_plaintext(plaintext);
    Ok(gossip)
}

fn start_disk(
    storage: Box<dyn Storage>,
    reopen: Reopen,
    handle: &Arc<Handle>,
    endings: UnboundedSender<Ending>,
) -> Result<(Sender<Job>, JoinHandle<()>), String> {
    let fatal = move |problem| drop(endings.send(Ending::Fatal(problem)));
    disk::start(storage, reopen, Arc::clone(handle), fatal).map_err(|error| no_thread(&error))
}

/// Starts the background tasks that this agent's configuration calls for.
fn start_tasks(
    tasks: &mut JoinSet<()>,
    config: &Resolved,
    mesh: &MeshBootstrap,
    dispatcher: &Arc<Dispatcher>,
    tls: &Arc<Tls>,
    (remembered, endings): (&Peers, &UnboundedSender<Ending>),
) {
    tasks.spawn(metrics::run(Arc::clone(&dispatcher.handle)));
    tasks.spawn(statsd::run(Arc::clone(&dispatcher.handle)));
    tasks.spawn(service_manager::ready_without_join());
    dispatcher.state.servers().history().clone_from(&remembered.history);
    for task in Task::all(config) {
        let host = Arc::clone(dispatcher);
        let tls = Arc::clone(tls);
        match task {
            Task::Join => {
                let remembered = remembered.addresses.clone();
                let endings = endings.clone();
                tasks.spawn(async move {
                    drop(endings.send(Ending::Fatal(join::run(&*host, remembered, service_manager::ready).await)))
                })
            }
            Task::Registration => tasks.spawn(async move { registration::run(&*host, &host.dependencies).await }),
            Task::Dependencies => tasks.spawn(dependencies::run(host)),
            Task::Conditions => tasks.spawn(conditions::run(host, tls)),
            Task::RootsWatch => tasks.spawn(async move { leaves::watch_roots(&*host, &host.state).await }),
            Task::Cache => {
                cache::restore(&host);
                // The file may be from before a change of the cluster.
                if let Some(lineage) = remembered.lineage {
                    join::set_cluster(&*host, lineage);
                }
                tasks.spawn(cache::run(host))
            }
            Task::Trust => tasks.spawn(enrol::trust(host, tls)),
            Task::AgentCertificate => tasks.spawn(enrol::renew(host, tls)),
            Task::ServerAddresses => tasks.spawn(enrol::follow_servers(host)),
            Task::Acl => tasks.spawn(acl::keep(host)),
            Task::Ca => {
                let founding =
                    ca::RootParameters { trust_domain: config.trust_domain, signing: config.signing.clone() };
                tasks.spawn(ca::keep_with(host, founding, mesh.ca.clone()))
            }
            Task::MeshBootstrap => {
                let entries = mesh.entries.clone();
                tasks.spawn(async move { mesh::bootstrap(&*host, entries).await })
            }
            Task::Monitor => {
                let prober = Prober::new(None, config.check_config.agent_tls.then_some(tls));
                tasks.spawn(async move {
                    monitor::run(&*host, &host.state, |probe, config| prober.monitor(probe, config)).await
                })
            }
            Task::Verdicts => tasks.spawn(async move { verdicts::run(&*host, &host.state).await }),
            Task::Bridge => tasks.spawn(async move { lictor_migrate::bridge::run(&*host, &host.state).await }),
            Task::Protection => tasks.spawn(async move { protection::run(&*host).await }),
            Task::RemoteViews => tasks.spawn(async move { refresh::remote_views(&*host, host.state.cache()).await }),
            Task::Secondaries => tasks.spawn(async move { secondaries::run(&*host, &host.state).await }),
            Task::WanProbes => tasks.spawn(async move { wan::probe(&*host).await }),
            Task::Replication => tasks.spawn(async move { replication::run(&*host, intermediate::generate).await }),
        };
    }
}

fn serve(
    tasks: &mut JoinSet<()>,
    sockets: Sockets,
    live: &Reloadable,
    dispatcher: &Arc<Dispatcher>,
    answers: &Arc<PendingResponses>,
) -> Result<(), String> {
    let unusable = |error: std::io::Error| format!("a socket cannot be used: {error}");
    let _ = dispatcher.handle.meter.tls.set(Arc::clone(&live.tls));
    let Sockets { http, http_unix, https, dns: dns_sockets, gossip_udp, gossip_tcp, rpc } = sockets;
    let http = http.into_iter().map(|listener| (listener, None));
    let https = https.into_iter().map(|listener| (listener, Some(Arc::clone(&live.tls))));
    for (listener, tls) in http.chain(https) {
        let listener = tokio::net::TcpListener::from_std(listener).map_err(unusable)?;
        tasks.spawn(http::serve_tcp(listener, Arc::clone(dispatcher), Arc::clone(&live.connections), tls));
    }
    for listener in http_unix {
        let listener = tokio::net::UnixListener::from_std(listener).map_err(unusable)?;
        tasks.spawn(http::serve_unix(listener, Arc::clone(dispatcher)));
    }
    let rows = Arc::new(DnsSource::new(Arc::clone(dispatcher), Arc::clone(&live.staleness)));
    let settings = Arc::clone(&live.dns);
    let dns = Arc::new(lictor_dns::server::Server::new(move || settings.load_full(), rows));
    for sockets in dns_sockets {
        let dns = Arc::clone(&dns);
        let tls = Arc::clone(&live.tls);
        tasks.spawn(async move {
            let admit = move |stream| Arc::clone(&tls).admit_client(stream);
            if let Err(error) = dns.serve(sockets, admit, std::future::pending()).await {
                tracing::error!("DNS is not served any more: {error}");
            }
        });
    }
    let gossip_udp = tokio::net::UdpSocket::from_std(gossip_udp).map_err(unusable)?;
    tasks.spawn(gossip::receive(gossip_udp, Arc::clone(&dispatcher.handle)));
    let gossip_tcp = tokio::net::TcpListener::from_std(gossip_tcp).map_err(unusable)?;
    tasks.spawn(gossip::serve(gossip_tcp, Arc::clone(&dispatcher.handle), Arc::clone(answers)));
    if let Some(rpc) = rpc {
        let rpc = tokio::net::TcpListener::from_std(rpc).map_err(unusable)?;
        tasks.spawn(server::serve(rpc, Arc::clone(dispatcher), Arc::clone(&live.tls)));
    }
    Ok(())
}
