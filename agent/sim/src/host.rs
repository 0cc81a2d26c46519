//! The simulated host: the [`Host`] that request handlers and background tasks run on.
//!
//! While a task is polled, its requests are collected here. The world carries them out (`sim/src/task.rs`), stores the
//! responses here, and polls the task again.

use super::connection::{BALANCER, Pool};
use super::node::Process;
use super::rpc::{PortFault, Request};
use super::stream::Outbox;
use super::tls::{self, Tls};
use bytes::Bytes;
use lictor_api::acl::TokenResolver;
use lictor_api::ca::authority::Key;
use lictor_api::call::{AgentAction, Call, Certify, Read, Reply, Survey};
use lictor_api::hub::{Found, Recent, Thresholds, Unheard};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::{self, Failed};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::{Authority, Command, Index, Outcome};
use lictor_config::facts::Facts;
use lictor_core::effect::{Answer, WriteError};
use lictor_core::event::Event;
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::host::{Attempt, Clock, Host, Machine, Operation, StateMachine, Transport};
use lictor_dispatch::notify::state::{Delivery, DeliveryError};
use lictor_dispatch::servers::state::Timing;
use lictor_dispatch::state::State;
use lictor_dispatch::tasks::dependencies::Dependencies;
use lictor_dispatch::tasks::servers::ServerLookup;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;
use uuid::Uuid;

/// A request of a task.
pub(super) enum TaskRequest {
    Write(Command, Instant),
    ReadIndex(Instant),
    Act(AgentAction, Instant),
    Reach(Index, Instant),
    Wait(Read, Instant),
    Remote { to: SocketAddr, request: Request, timeout: Duration },
    Pause(Duration),
    Lookup(String),
}

/// The result of a request.
pub(super) enum TaskResponse {
    Answer(Answer),
    Reached(bool),
    Found(Result<Found, Unheard>),
    Remote(Result<RpcResponse, RpcError>),
    Paused,
    Addresses(Vec<SocketAddr>),
}

/// The simulated host of one process.
pub(super) struct SimHost {
    /// The network and its check targets as this machine sees them, for checks that it runs as a monitor.
    pub(super) network_view: Mutex<crate::net::Net>,
    facts: Arc<Facts>,
    token_resolver: TokenResolver,
    recent: Recent,
    pub(super) state: State,
    pub(super) dependencies: Dependencies,
    pub(super) tls: Mutex<Tls>,
    pub(super) outbox: Outbox,
    pub(super) pool: Pool,
    pub(super) port_fault: Mutex<PortFault>,
    /// The kind of connection on which this host's requests and frames are lost without an error.
    pub(super) silent_connections: Mutex<Option<ConnectionKind>>,
    /// Counts the open subscriptions: each holds a clone.
    pub(super) subscriptions: Arc<()>,
    /// Whether its machine reaches others from another address than the one that it advertises.
    pub(super) has_lost_address: AtomicBool,
    /// Whether the world charges servers for CPU time.
    pub(super) is_charged: AtomicBool,
    pub(super) chat: OnceLock<Arc<Mutex<crate::chat::Chat>>>,
    poll_state: Mutex<PollState>,
}

/// The process as its tasks see it during one poll, and their requests.
struct PollState {
    /// The world's time, which no task sees.
    world_now: u64,
    now: Instant,
    unix_ms: u64,
    cluster: Option<Uuid>,
    view: Arc<View>,
    local: Arc<LocalView>,
    leadership: u64,
    rng: Rng,
    requests: Vec<(u64, TaskRequest)>,
    events: Vec<Event>,
    responses: BTreeMap<u64, TaskResponse>,
    wakers: BTreeMap<u64, Waker>,
    last_id: u64,
}

impl SimHost {
    pub(super) fn new(facts: Arc<Facts>, thresholds: Thresholds, rng: Rng) -> Self {
        let poll_state = PollState {
            world_now: 0,
            now: Instant::default(),
            unix_ms: 0,
            cluster: None,
            view: Arc::default(),
            local: Arc::default(),
            leadership: 0,
            rng,
            requests: Vec::new(),
            events: Vec::new(),
            responses: BTreeMap::new(),
            wakers: BTreeMap::new(),
            last_id: 0,
        };
        let token_resolver = TokenResolver::of_agent(&facts);
        let state = State::new(&facts.config, thresholds, None);
        #[cfg(test)]
        let state = state.with_bridge(crate::scenarios::bridge::Link);

        Self {
            network_view: Mutex::default(),
            facts,
            token_resolver,
            recent: Recent::default(),
            state,
            dependencies: Dependencies::default(),
            tls: Mutex::default(),
            outbox: Outbox::default(),
            pool: Pool::default(),
            port_fault: Mutex::default(),
            silent_connections: Mutex::default(),
            subscriptions: Arc::default(),
            has_lost_address: AtomicBool::new(false),
            is_charged: AtomicBool::new(false),
            chat: OnceLock::new(),
            poll_state: Mutex::new(poll_state),
        }
    }

    fn poll_state(&self) -> MutexGuard<'_, PollState> {
        lock(&self.poll_state)
    }

    /// A number that is unique in this process.
    pub(super) fn next_id(&self) -> u64 {
        let mut poll_state = self.poll_state();
        poll_state.last_id += 1;
        poll_state.last_id
    }

    /// Copies the process's clock and views before a task is polled.
    pub(super) fn refresh(&self, world_now: u64, now: Instant, unix_ms: u64, process: &Process) {
        let mut poll_state = self.poll_state();
        poll_state.world_now = world_now;
        poll_state.now = now;
        poll_state.unix_ms = unix_ms;
        poll_state.cluster = process.hello.cluster;
        poll_state.view = Arc::clone(&process.view);
        poll_state.local = Arc::clone(&process.local);
    }

    /// Called when the leader, its readiness or the known servers have changed.
    pub(super) fn leadership_changed(&self) {
        self.poll_state().leadership += 1;
    }

    pub(super) fn complete(&self, id: u64, response: TaskResponse) {
        let mut poll_state = self.poll_state();
        poll_state.responses.insert(id, response);
        if let Some(waker) = poll_state.wakers.remove(&id) {
            waker.wake();
        }
    }

    /// Sends an event to the agent while its task continues.
    pub(super) fn send_event(&self, event: Event) {
        self.poll_state().events.push(event);
    }

    /// Takes the events that were sent since the last call.
    pub(super) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.poll_state().events)
    }

    /// Takes the requests that were made since the last call.
    pub(super) fn take_requests(&self) -> Vec<(u64, TaskRequest)> {
        std::mem::take(&mut self.poll_state().requests)
    }

    /// Queues a request for the world, and waits for its response.
    async fn submit(&self, request: TaskRequest) -> TaskResponse {
        let id = self.next_id();
        self.poll_state().requests.push((id, request));
        std::future::poll_fn(|context| {
            let mut poll_state = self.poll_state();
            if let Some(response) = poll_state.responses.remove(&id) {
                return Poll::Ready(response);
            }
            poll_state.wakers.insert(id, context.waker().clone());
            Poll::Pending
        })
        .await
    }

    async fn submit_to_agent(&self, request: TaskRequest) -> Answer {
        match self.submit(request).await {
            TaskResponse::Answer(answer) => answer,
            _ => Answer::Unknown,
        }
    }

    /// Sends a request without the connection pool. Each one to the load balancer may reach another server.
    pub(super) async fn send(
        &self,
        to: SocketAddr,
        request: Request,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        let to = self.route(to).await?;
        match self.submit(TaskRequest::Remote { to, request, timeout }).await {
            TaskResponse::Remote(answer) => answer,
            _ => Err(RpcError::Lost),
        }
    }
}

impl ServerLookup for SimHost {
    type Error = std::io::Error;

    async fn look_up(&self, entry: &str) -> Result<Vec<SocketAddr>, Self::Error> {
        match self.submit(TaskRequest::Lookup(entry.to_owned())).await {
            TaskResponse::Addresses(addresses) if !addresses.is_empty() => Ok(addresses),
            _ => Err(std::io::Error::other(format!("{entry:?} does not resolve"))),
        }
    }
}

pub(super) fn decoded<T: DeserializeOwned>(answer: &Bytes) -> Result<T, Failed> {
    rpc::decode(answer).or(Err(Failed::Lost))
}

impl Host for SimHost {
    fn facts(&self) -> &Facts {
        &self.facts
    }

    fn state(&self) -> &State {
        &self.state
    }

    fn resolver(&self) -> &TokenResolver {
        &self.token_resolver
    }

    fn over_rate(&self, _: Operation) -> Option<Reply> {
        None
    }
}

impl Clock for SimHost {
    fn now(&self) -> Instant {
        self.poll_state().now
    }

    fn unix_ms(&self) -> u64 {
        self.poll_state().unix_ms
    }

    fn leadership(&self) -> u64 {
        self.poll_state().leadership
    }

    async fn pause(&self, span: Duration, seen: u64) {
        if self.leadership() == seen {
            self.submit(TaskRequest::Pause(span)).await;
        }
    }

    async fn yield_now(&self) {
        // A pause of zero puts the task at the back of the CPU's queue, which exists only if time is charged.
        if self.is_charged.load(Ordering::Relaxed) {
            self.submit(TaskRequest::Pause(Duration::ZERO)).await;
        }
    }
}

impl StateMachine for SimHost {
    fn view(&self) -> Arc<View> {
        Arc::clone(&self.poll_state().view)
    }

    fn local(&self) -> Arc<LocalView> {
        Arc::clone(&self.poll_state().local)
    }

    fn cluster(&self) -> Option<Uuid> {
        self.poll_state().cluster
    }

    async fn write(&self, command: Command, deadline: Instant) -> Result<Outcome, WriteError> {
        self.submit_to_agent(TaskRequest::Write(command, deadline)).await.into_outcome()
    }

    async fn read_index(&self, deadline: Instant) -> Result<Index, Unserved> {
        self.submit_to_agent(TaskRequest::ReadIndex(deadline)).await.into_read_index()
    }

    async fn act(&self, act: AgentAction, deadline: Instant) -> Answer {
        self.submit_to_agent(TaskRequest::Act(act, deadline)).await
    }

    async fn reach(&self, index: Index, deadline: Instant) -> bool {
        self.view().applied >= index
            || matches!(self.submit(TaskRequest::Reach(index, deadline)).await, TaskResponse::Reached(true))
    }

    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool) {
        self.recent.find(view, &self.local(), read, &self.facts.config.datacenter)
    }

    async fn wait(&self, read: &Read, until: Instant) -> Result<Found, Unheard> {
        match self.submit(TaskRequest::Wait(read.clone(), until)).await {
            TaskResponse::Found(found) => found,
            _ => Err(Unheard::Stopped),
        }
    }
}

impl Transport for SimHost {
    async fn deliver(&self, delivery: Delivery<'_>) -> Result<(), DeliveryError> {
        let time = self.poll_state().world_now;
        self.chat.get().map_or(Ok(()), |chat| lock(chat).receive(delivery, &self.view().store, time))
    }

    async fn exchange(&self, request: RpcRequest) -> Result<RpcResponse, RpcError> {
        let RpcRequest { to, path, body, timeout } = request;
        let (server, _connection) = self.connect(to).await?;
        if *lock(&self.silent_connections) == Some(to.kind) {
            lictor_dispatch::host::sleep(self, timeout).await;
            return Err(RpcError::Lost);
        }
        let result = self.send(server, Request::Unary { path, body }, timeout).await;
        // Keep a subscription's connection to the load balancer until it ends: a new one could reach another server.
        let has_subscription = to == ConnectionKey { server: BALANCER, kind: ConnectionKind::Shared }
            && Arc::strong_count(&self.subscriptions) > 1;
        if result == Err(RpcError::NotSent) && !has_subscription {
            self.pool.close(|key, _| key == to);
        }
        result
    }

    fn connections(&self) -> Vec<ConnectionKey> {
        self.pool.open()
    }

    fn close_idle(&self, timing: Timing) {
        self.pool.close_idle(self.now(), timing);
    }

    fn close(&self, closed: ConnectionKey) {
        self.pool.close(|key, _| key == closed);
    }

    fn promote_spare(&self, server: SocketAddr) {
        self.pool.promote_spare(server);
    }
}

impl Machine for SimHost {
    fn secret(&self) -> Uuid {
        self.poll_state().rng.uuid()
    }

    fn rng(&self) -> Rng {
        self.poll_state().rng.split()
    }

    fn reset_file(&self, _: Index) -> Option<Index> {
        None
    }

    async fn survey(&self, _: Survey, _: &Call, _: &View) -> Reply {
        Reply::text(501, "a simulated agent has no machine")
    }

    fn generate_key(&self) -> Result<Key, impl std::fmt::Display> {
        // A dummy public key, in the form of an uncompressed elliptic curve point.
        Ok::<_, std::convert::Infallible>(Key { public: vec![4; 65], private: tls::KEY.to_vec() })
    }

    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply> {
        tls::leaf(request, view, self.unix_ms()).map_or(Attempt::Unserved(Unserved::NotCaughtUp), Attempt::Done)
    }

    fn sign_intermediate(&self, root: &Authority, _: &str, _: &[u8]) -> Result<Authority, impl std::fmt::Display> {
        Ok::<_, std::convert::Infallible>(tls::intermediate(root, self.secret(), self.unix_ms()))
    }
}
