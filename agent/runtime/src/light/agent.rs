//! One light agent: a client agent for benchmarks, without a thread, port or file. Its state machine is a task.

use super::Error;
use crate::assemble::request_state;
use crate::background::dependencies;
use crate::driver::anti_entropy;
use crate::driver::dispatch::{Dispatcher, DispatcherParts};
use crate::driver::hub::Hub;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::net::join::ServerResolver;
use crate::os::clock;
use crate::rpc::client::Client;
use crate::settings::registry_settings;
use crate::telemetry::monitor::Monitor;
use crate::tls::Tls;
use lictor_api::call::{AgentAction, Call, Method, Params};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::Scope;
use lictor_config::Resolved;
use lictor_config::facts::Facts;
use lictor_core::agent::{self, Agent, AgentComponents};
use lictor_core::effect::Effect;
use lictor_core::event::Event;
use lictor_core::owned::LocalRegistry;
use lictor_dispatch::admission;
use lictor_dispatch::cache::dns::DnsLookup;
use lictor_dispatch::cache::subscription;
use lictor_dispatch::host::Host as _;
use lictor_dispatch::monitors::protection;
use lictor_dispatch::servers::connections;
use lictor_dispatch::sync::registration;
use lictor_dispatch::tasks::{conditions, servers};
use lictor_gossip::{Gossip, GossipConfig, Identity, Member};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use uuid::Uuid;

/// What all light agents share. One hub is enough, since none of them serves blocking queries.
pub(super) struct Shared {
    hub: Arc<Hub>,
    monitor: Arc<Monitor>,
}

impl Shared {
    pub(super) fn new(config: &Resolved) -> Result<Self, Error> {
        let handle = Handle::new(Arc::new(Facts::new(Uuid::nil(), config.clone())), Arc::default());
        let hub = Hub::start(config.datacenter.clone(), Arc::new(handle))?;
        Ok(Self { hub, monitor: Monitor::new(Box::new(|_| {})) })
    }
}

/// A client agent without threads, ports and files. Dropping it ends it like a crash.
pub struct LightAgent {
    dispatcher: Arc<Dispatcher>,
    state_machine: Arc<Mutex<Agent>>,
    tasks: JoinSet<()>,
}

impl LightAgent {
    pub(super) fn new(config: Resolved, id: Uuid, shared: &Shared) -> Result<Self, Error> {
        let now = clock::now();
        let mut rng = Rng::new(id.as_u64_pair().0 ^ now.0);
        let tls = Arc::new(Tls::new(&config.tls)?);
        let hello = crate::background::enrol::hello(&config, id);
        let client = Arc::new(Client::new(hello, tls).bound_to(config.addresses.bind));

        let owned = LocalRegistry::start(registry_settings(&config, id), None, Vec::new(), rng.split(), now);
        let settings = GossipConfig::lan(&config.datacenter, [0; 12]);
        let address = SocketAddr::new(config.addresses.advertise, config.ports.serf_lan);
        let facts = Arc::new(Facts::new(id, config));
        let identity = Identity { id, counter: 1, address };
        let gossip = Gossip::new(settings, identity, facts.node_name.clone(), BTreeMap::new(), rng.split(), now)?;
        let mut agent = Agent::new(AgentComponents { facts: Arc::clone(&facts), gossip, role: None, owned });

        let dispatcher = Dispatcher::new(DispatcherParts {
            state: request_state(&facts.config),
            handle: Arc::new(Handle::new(facts, Arc::new(agent.local_view()))),
            hub: Arc::clone(&shared.hub),
            client,
            monitor: Arc::clone(&shared.monitor),
            rng,
            reloads: mpsc::channel(1).0,
            tokens: None,
            audit: None,
        });
        Ok(Self { dispatcher: Arc::new(dispatcher), state_machine: Arc::new(Mutex::new(agent)), tasks: JoinSet::new() })
    }

    pub(super) fn tags(&self) -> BTreeMap<String, String> {
        agent::own_tags(self.dispatcher.facts(), None)
    }

    pub(super) fn set_members(&self, members: &Arc<[Member]>) {
        if !self.dispatcher.facts().config.gossips {
            return;
        }
        lock(&self.state_machine).assume_members(clock::now(), Arc::clone(members));
        let turn = Event::Act { ticket: self.dispatcher.handle.ticket(), act: AgentAction::Turn };
        let _ = self.dispatcher.handle.mailbox.push(Lane::Calls, turn);
    }

    /// Starts the state machine, and the tasks of a client agent that talk to servers.
    pub fn start(&mut self) {
        self.tasks.spawn(run(Arc::clone(&self.state_machine), Arc::clone(&self.dispatcher)));
        if !self.dispatcher.facts().config.gossips {
            let resolver = ServerResolver::new(&self.dispatcher.handle.facts);
            self.spawn(|host| async move { drop(servers::run(&*host, &resolver, || {}).await) });
        }
        self.spawn(|host| async move { connections::run(&*host).await });
        self.tasks.spawn(dependencies::run(Arc::clone(&self.dispatcher)));
        self.spawn(|host| async move { subscription::run(&*host, &host.followed).await });
        self.spawn(|host| async move { registration::run(&*host, &host.dependencies).await });
        self.spawn(|host| async move { conditions::run(&*host, host.state.conditions(), async || Vec::new()).await });
        self.spawn(|host| async move { protection::run(&*host).await });
        self.spawn(|host| async move { admission::run(&*host, host.state.admission()).await });
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&mut self, task: impl FnOnce(Arc<Dispatcher>) -> F) {
        self.tasks.spawn(task(Arc::clone(&self.dispatcher)));
    }

    /// Sends a request to the agent's HTTP API, and returns its status.
    pub fn put(&self, path: &str, body: &str) -> impl Future<Output = u16> + Send + use<> {
        let call = Call { body: body.to_owned().into(), ..Call::new(Method::Put, path, Params::default()) };
        let host = Arc::clone(&self.dispatcher);
        async move { lictor_dispatch::dispatch::serve(&*host, &call).await.0.status }
    }

    /// Looks a service up as DNS does, which subscribes to it. Returns whether the agent had an answer.
    pub fn look_up(&self, service: &str) -> impl Future<Output = bool> + Send + use<> {
        let scope = Scope::Service(service.into());
        let host = Arc::clone(&self.dispatcher);
        async move { DnsLookup::new(&*host, &host.state, Duration::MAX).fetch(&scope).await.is_ok() }
    }

    /// Whether all checks of a service pass, according to the cache; `None` if that lacks the service.
    pub fn is_passing(&self, service: &str) -> Option<bool> {
        let rows = self.dispatcher.followed.last_rows(&*self.dispatcher, &Scope::Service(service.into()))?;
        let mut checks = rows.store.nodes().flat_map(|node| rows.store.checks_of(&node.name)).peekable();
        checks.peek()?;
        Some(checks.all(|check| check.status == lictor_catalog::Status::Passing))
    }

    /// The server port to which the agent is subscribed.
    pub fn home(&self) -> Option<SocketAddr> {
        self.dispatcher.state.servers().lock().subscribed_server()
    }
}

async fn run(state_machine: Arc<Mutex<Agent>>, dispatcher: Arc<Dispatcher>) {
    let handle = &dispatcher.handle;
    let mut events = Vec::new();
    let mut effects = Vec::new();
    loop {
        handle.mailbox.take(Duration::ZERO, &mut events);
        let deadline = {
            let mut agent = lock(&state_machine);
            let now = clock::now();
            for event in events.drain(..) {
                agent.step(now, event, &mut effects);
            }
            agent.finish(now, &mut effects);
            agent.deadline()
        };

        for effect in effects.drain(..) {
            carry_out(effect, &dispatcher);
        }

        let timeout = deadline.map_or(agent::TURN_INTERVAL_MAX, clock::time_until);
        let _ = tokio::time::timeout(timeout, handle.mailbox.pushed.notified()).await;
    }
}

fn carry_out(effect: Effect, dispatcher: &Arc<Dispatcher>) {
    let handle = &dispatcher.handle;
    match effect {
        Effect::Fetch { ticket, known } => anti_entropy::fetch(dispatcher, ticket, known),
        Effect::Push { ticket, command, credential } => anti_entropy::push(dispatcher, ticket, command, credential),
        Effect::Persist { ticket: Some(ticket), .. } => {
            let _ = handle.mailbox.push(Lane::Disk, Event::Persisted { ticket, failed: None });
        }
        Effect::PublishLocal(local) => handle.publish_if_newer(&local),
        Effect::ServersChanged => handle.leadership.send_modify(|changes| *changes += 1),
        Effect::Answer { ticket, answer } => handle.answer(ticket, answer),
        // Light agents ignore the effects for gossip, files and probes.
        _ => {}
    }
}
