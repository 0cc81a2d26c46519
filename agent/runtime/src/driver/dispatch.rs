//! Calls in the running program: the threads, sockets and keys behind the [`Host`] that `forward` uses.

mod backup;

use super::audit::AuditRecord;
use super::hub::Hub;
use super::streams::WatchStreams;
use crate::handle::Handle;
use crate::limits::quota::{self, AnonymousQuota, Permit, QuotaError};
use crate::limits::rates::{RateExceeded, RateLimiter};
use crate::net::join;
use crate::net::mdns::MdnsDiscovery;
use crate::os::clock::{self, time_until};
use crate::os::machine;
use crate::os::throttle::throttled;
use crate::rpc::client::Client;
use crate::rpc::subscription;
use crate::storage::datadir;
use crate::storage::tokens::TokenFile;
use crate::telemetry::audit::Audit;
use crate::telemetry::meter::{Meter, Metric};
use crate::telemetry::monitor::Monitor;
use bytes::Bytes;
use lictor_api::acl::{ANYONE, Speakers};
use lictor_api::authorize::{self, By};
use lictor_api::ca::{authority, ingress, intermediate};
use lictor_api::cache::lookup;
use lictor_api::call::{Act, Call, Certify, LeafRead, Method, Read, Reply, Subject, Survey};
use lictor_api::dispatch;
use lictor_api::dispatch::leaves::{self, KeyGenerator};
use lictor_api::host::{Attempt, ClusterMember, Host, Operation};
use lictor_api::http::route::{Route, ServedBy};
use lictor_api::http::{self, Context, answer, autopilot, wire};
use lictor_api::hub::{Found, Recent, Unheard};
use lictor_api::rpc::views::IDENTIFY;
use lictor_api::rpc::{Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told};
use lictor_api::state::State;
use lictor_api::state::cache::{CachedRows, ClientCache};
use lictor_api::tasks::dependencies::Dependencies;
use lictor_api::tasks::subscription::Subscriber;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::Secret;
use lictor_catalog::{Command, Index, NodeCoordinate, Scope, Store};
use lictor_config::facts::Facts;
use lictor_config::{AgentToken, AgentTokens};
use lictor_core::effect::{Answer, Pushed};
use lictor_core::order::Reloaded;
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use percent_encoding::percent_decode_str;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use uuid::Uuid;

/// Where clients wait for the instances of a service.
const WATCHED_PATHS: [&str; 2] = ["/v1/health/service/", "/v1/catalog/service/"];

/// The certificates of services that an agent has cached.
#[derive(Debug, Default)]
pub struct Leaves(());

/// Everything a call may need.
#[derive(Debug)]
pub struct Dispatcher {
    pub handle: Arc<Handle>,
    pub hub: Arc<Hub>,
    pub client: Arc<Client>,
    pub monitor: Arc<Monitor>,
    pub streams: Arc<WatchStreams>,
    pub leaves: Leaves,
    pub speakers: Speakers,
    pub(crate) state: Arc<State>,
    /// Where tokens go that are set over the API; `None` if they last only as long as the process.
    tokens: Option<Mutex<TokenFile>>,
    audit: Option<Audit>,
    pub(crate) quota: AnonymousQuota,
    pub rng: Mutex<Rng>,
    /// Asks the process to read its configuration again.
    reloads: mpsc::Sender<oneshot::Sender<Reloaded>>,
    backups: Arc<Semaphore>,
    hold: Duration,
    recent: Recent,
    pub rates: RateLimiter,
    mdns: MdnsDiscovery,
    /// The parts of the catalog that a client agent holds.
    pub followed: ClientCache,
    pub dependencies: Dependencies,
}

/// What a [`Dispatcher`] is built from.
pub(crate) struct DispatcherParts {
    pub(crate) state: Arc<State>,
    pub(crate) handle: Arc<Handle>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) client: Arc<Client>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) rng: Rng,
    pub(crate) reloads: mpsc::Sender<oneshot::Sender<Reloaded>>,
    pub(crate) tokens: Option<TokenFile>,
    pub(crate) audit: Option<Audit>,
}

impl Dispatcher {
    pub(crate) fn from_parts(parts: DispatcherParts) -> Self {
        let DispatcherParts { state, handle, hub, client, monitor, rng, reloads, tokens, audit } = parts;
        // These two exist before the state, and their released constructors cannot take it.
        let _ = client.state.set(Arc::clone(&state));
        let _ = handle.meter.state.set(Arc::clone(&state));

        let facts = &handle.facts;
        let config = &facts.config;
        let speakers = Speakers::new(&config.acl, &config.datacenter, &facts.node_name);
        if let Some(file) = &tokens {
            speakers.set_tokens(|tokens| file.apply(tokens));
        }
        Self {
            quota: AnonymousQuota::new(&config.acl),
            rates: RateLimiter::new(config.limits.rates, config.server),
            hold: config.rpc_hold_timeout,
            followed: state.cache().clone(),
            tokens: tokens.map(Mutex::new),
            rng: Mutex::new(rng),
            backups: Arc::new(Semaphore::new(backup::BACKUPS_MAX)),
            streams: Arc::default(),
            leaves: Leaves::default(),
            recent: Recent::default(),
            mdns: MdnsDiscovery::default(),
            dependencies: Dependencies::default(),
            handle,
            hub,
            client,
            monitor,
            speakers,
            state,
            audit,
            reloads,
        }
    }

    /// Notes that a client depends on a service.
    pub fn depends(&self, client: IpAddr, service: &str) {
        if self.handle.facts.config.ui.dependencies {
            self.dependencies.ask(&self.handle.local.load(), client, service, clock::now());
        }
    }

    /// Begins the audit record of a request. This precedes the request, which may delete its own token.
    pub(crate) async fn begin_audit(&self, call: &Call) -> Option<AuditRecord<'_>> {
        Some(Box::pin(AuditRecord::begin(self, self.audit.as_ref()?, call)).await)
    }

    /// Charges a large or blocking request without a valid token to the quota, before its body is read.
    pub(crate) async fn reserve(&self, call: &Call, body: usize) -> Result<Permit, QuotaError> {
        let large = body > quota::SMALL_BODY;
        if !self.quota.limits_memory() || !(large || call.params.has("index") || call.params.has("hash")) {
            return Ok(None);
        }
        let secret = self.speakers.secret_for(call.secret());
        // A blocking query with an invalid token is refused before it waits.
        if quota::is_anonymous(&secret) || (large && authorize::identify(self, &self.view(), &secret).await.is_err()) {
            return self.quota.request(call, body);
        }
        Ok(None)
    }

    /// Charges a read with the permissions of the anonymous token to the quota, whichever agent it came through.
    fn reserve_waiter(&self, read: &Read) -> Result<Permit, Unheard> {
        if !self.quota.limits_memory() || !matches!(read.subject, Subject::Catalog(_)) {
            return Ok(None);
        }
        match self.speakers.identify(self.view().store.acl(), "", clock::unix_ms()) {
            Ok(anonymous) if anonymous.may == read.may => self.quota.waiter(read).map_err(Unheard::Full),
            _ => Ok(None),
        }
    }

    /// Answers a request that does not become a call.
    pub fn refuse(&self, method: Method, path: &str, from: Option<IpAddr>, reply: Reply) -> Reply {
        if let Some(audit) = &self.audit {
            audit.refused(method, path, from, reply.status);
        }
        answer::finish(reply, &self.handle.facts)
    }

    /// Answers a call that came in over HTTP, or from this agent itself.
    pub async fn serve(&self, call: Call) -> Reply {
        let begun = clock::now();
        let (reply, route) = dispatch::serve(self, &call).await;
        if let Some(route) = route {
            self.served(route, &call, &reply, clock::now().since(begun));
        }
        answer::finish(reply, &self.handle.facts)
    }

    /// Counts an answered call. Changes of what the agent owns are logged at debug level.
    fn served(&self, route: &'static Route, call: &Call, reply: &Reply, took: Duration) {
        self.handle.meter.served(route, took);
        // A client that waits for what changes in a service depends on it; one that looks once may only be curious.
        let found = reply.status == 200 && reply.body.len() > b"[]\n".len();
        if let Some(client) = call.source.filter(|_| found && call.params.has("index"))
            && let Some(service) = WATCHED_PATHS.iter().find_map(|path| call.path.strip_prefix(path))
            && let Ok(service) = percent_decode_str(service).decode_utf8()
        {
            self.depends(client, &service);
        }
        if !call.params.has("index") {
            self.handle.meter.took(Metric::HttpAnswer, took);
        }
        if route.served_by == ServedBy::Agent && call.method != Method::Get {
            let method = call.method.as_str();
            let path = call.path.as_str();
            let from = call.source;
            let from = from.map_or_else(|| "a unix socket".to_owned(), |from| from.to_string());
            if reply.status < 400 {
                tracing::debug!(method, path, from, status = reply.status, latency = ?took, "request finished");
            } else {
                throttled!(debug, method, path, from, status = reply.status, latency = ?took, "request finished");
            }
        }
    }

    /// Has the process read its configuration again. The answer is lost only when the agent stops.
    async fn reload(&self, report: bool) -> Answer {
        let (sender, reloaded) = oneshot::channel();
        match self.reloads.send(sender).await {
            Ok(()) => reloaded.await.map_or(Answer::Unknown, |reloaded| Answer::Reloaded { reloaded, report }),
            Err(_) => Answer::Unknown,
        }
    }

    async fn join_wan(&self, names: Vec<String>, configured: bool, deadline: Instant) -> Answer {
        let facts = &self.handle.facts;
        let resolve = async {
            let names = if configured { join::discover(&names, facts, &self.mdns).await? } else { names };
            // As in Consul, an address without a port gets this server's own.
            join::resolve(&names, facts.config.ports.serf_wan.unwrap_or_default()).await
        };
        match resolve.await {
            Ok(addresses) => self.handle.join_wan(addresses, deadline).await,
            Err(error) => Answer::Joined(Err(error.to_string())),
        }
    }

    /// Applies a command through the leader, wherever it is. The command must be safe to repeat, as those of
    /// anti-entropy are.
    pub async fn submit(&self, command: Command, by: By<'_>) -> Pushed {
        authorize::submit(self, command, by, || {}).await
    }

    /// Gives the agent another token of its own. One that it writes to the catalog with counts at once.
    async fn set_token(&self, which: AgentToken, secret: Secret, deadline: Instant) -> Answer {
        if let Some(file) = &self.tokens {
            // A small file, which rarely changes.
            let file = tokio::task::block_in_place(|| lock(file).store(which, &secret));
            if let Err(problem) = file {
                tracing::error!("{problem}");
            }
        }
        self.speakers.set_tokens(|tokens| *which.of(tokens) = secret);
        self.followed.want(|entries| entries.heed(&self.speakers.secret_for_dns()));
        match which {
            AgentToken::Default | AgentToken::Agent | AgentToken::Files => self.handle.act(Act::Resync, deadline).await,
            _ => Answer::Done,
        }
    }

    /// Takes the tokens of a configuration that was read again; those that are kept count more.
    pub async fn configure_tokens(&self, new: AgentTokens, deadline: Instant) {
        let old = self.speakers.tokens();
        self.speakers.configure(new);
        if let Some(file) = &self.tokens {
            let file = lock(file);
            self.speakers.set_tokens(|tokens| file.apply(tokens));
        }
        self.followed.want(|entries| entries.heed(&self.speakers.secret_for_dns()));
        let new = self.speakers.tokens();
        if (old.agent, old.default, old.files) != (new.agent, new.default, new.files) {
            self.handle.act(Act::Resync, deadline).await;
        }
    }

    /// Where this agent's node is, from which distances are measured: few parts of the catalog have its row.
    pub fn place(&self) -> Option<NodeCoordinate> {
        lookup::own_coordinate(self)
    }

    /// Counts a request to another server.
    fn count_rpc<T>(&self, answer: Result<T, Failed>) -> Result<T, Failed> {
        self.handle.meter.count(Metric::ClientRpc, 1);
        if answer.is_err() {
            self.handle.meter.count(Metric::ClientRpcFailed, 1);
        }
        answer
    }
}

impl ClusterMember for Dispatcher {
    fn cluster(&self) -> Option<Uuid> {
        self.client.cluster()
    }
}

impl Subscriber for Dispatcher {
    type Stream = subscription::Stream;

    async fn subscribe(&self, server: SocketAddr, token: &str) -> Result<Option<Self::Stream>, Failed> {
        self.client.subscribe(server, token).await
    }
}

impl KeyGenerator for Dispatcher {
    fn generate_key(&self) -> Result<authority::Key, impl std::fmt::Display> {
        authority::generate()
    }
}

impl Host for Dispatcher {
    fn facts(&self) -> &Facts {
        &self.handle.facts
    }

    fn view(&self) -> Arc<View> {
        self.handle.view.load_full()
    }

    fn local(&self) -> Arc<LocalView> {
        self.handle.local.load_full()
    }

    fn now(&self) -> Instant {
        clock::now()
    }

    fn unix_ms(&self) -> u64 {
        clock::unix_ms()
    }

    fn speakers(&self) -> &Speakers {
        &self.speakers
    }

    fn secret(&self) -> Uuid {
        // The system has given randomness when the agent started.
        datadir::random_uuid().expect("the system gives randomness")
    }

    fn reset_file(&self, last: Index) -> Option<Index> {
        let path = self.handle.facts.config.data_dir.as_ref()?.join("acl-bootstrap-reset");
        // A small file, which is rarely there.
        tokio::task::block_in_place(|| {
            let index = std::fs::read_to_string(&path).ok()?.trim().parse().ok().map(Index)?;
            if index == last
                && let Err(error) = std::fs::remove_file(&path)
            {
                tracing::error!("{} cannot be removed, and allows another bootstrap token: {error}", path.display());
            }
            Some(index)
        })
    }

    async fn identify(&self, server: SocketAddr, secret: &str, timeout: Duration) -> Result<Told, Failed> {
        self.count_rpc(self.client.identify(server, secret, timeout).await)
    }

    fn rng(&self) -> Rng {
        lock(&self.rng).split()
    }

    fn hold(&self) -> Duration {
        self.hold
    }

    fn over_rate(&self, operation: Operation) -> Option<Reply> {
        let RateExceeded { limit, refusal } = self.rates.count(clock::now(), operation)?;
        self.handle.meter.count(Metric::RateLimited, 1);
        if refusal.is_none() {
            throttled!(debug, "a call is over {limit}, which is not enforced");
        }
        refusal
    }

    fn leadership(&self) -> u64 {
        *self.handle.leadership.borrow()
    }

    async fn pause(&self, span: Duration, seen: u64) {
        let mut leadership = self.handle.leadership.subscribe();
        let _ = tokio::time::timeout(span, leadership.wait_for(|changes| *changes != seen)).await;
    }

    async fn write(&self, command: Command, deadline: Instant) -> Answer {
        self.handle.write(command, deadline).await
    }

    async fn read_index(&self, deadline: Instant) -> Answer {
        self.handle.read_index(deadline).await
    }

    async fn act(&self, act: Act, deadline: Instant) -> Answer {
        let port = self.handle.facts.config.ports.serf_lan;
        let is_configured = matches!(act, Act::JoinConfigured(_));
        let addresses = match act {
            Act::Join(names) => join::resolve(&names, port).await,
            Act::JoinConfigured(names) => join::resolve_configured(&names, &self.handle.facts, &self.mdns).await,
            Act::JoinWan { names, configured } => return Box::pin(self.join_wan(names, configured, deadline)).await,
            Act::Reload { report } => return self.reload(report).await,
            Act::SetToken { which, secret } => return self.set_token(which, secret, deadline).await,
            Act::Leave => return self.handle.leave(deadline).await,
            act => return self.handle.act(act, deadline).await,
        };
        match addresses {
            Ok(addresses) if is_configured => self.handle.join_configured(addresses, deadline).await,
            Ok(addresses) => self.handle.join(addresses, deadline).await,
            Err(error) => Answer::Joined(Err(error.to_string())),
        }
    }

    async fn reach(&self, index: Index, deadline: Instant) -> bool {
        let mut applied = self.handle.applied.subscribe();
        tokio::time::timeout(time_until(deadline), applied.wait_for(|applied| *applied >= index.0)).await.is_ok()
    }

    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool) {
        self.handle.meter.count(Metric::RpcQuery, 1);
        self.recent.find(view, &self.handle.local.load(), read, &self.handle.facts.config.datacenter)
    }

    async fn wait(&self, read: &Read, until: Instant) -> Result<Found, Unheard> {
        if read.subject != Subject::Barrier {
            self.handle.meter.count(Metric::RpcQuery, 1);
        }
        let _permit = self.reserve_waiter(read)?;
        let blocks = read.blocking.is_some_and(|blocking| !blocking.wait.is_zero());
        let _counted = (blocks && !read.subject.is_subscription()).then(|| self.handle.meter.blocks());
        let found = self.hub.wait(read, until).await?;
        let seen = read.blocking.is_some_and(|blocking| found.index <= blocking.min_index);
        if seen && read.subject.index_rises() && clock::now() < until {
            self.handle.meter.count(Metric::HubEarly, 1);
        }
        Ok(found)
    }

    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply> {
        let Some(root) = view.store.signer() else {
            return Attempt::Unserved(Unserved::NotCaughtUp);
        };
        let Certify { service, key } = request;
        let now = clock::unix_ms() / 1000;
        let config = &self.handle.facts.config;
        let root = intermediate::limited(root, &view.store, now);
        let names = ingress::dns_names(&view.store, config, service);
        let signed = authority::certify_with_names(&root, &config.datacenter, (service, &names), key, now);
        let reply = match signed {
            Ok(certificate) => http::connect::signed_with(
                &certificate,
                &view.store.signer_chain(),
                view.applied,
                root.signing.leaf_life,
            ),
            Err(error) => Reply::text(500, format!("no certificate can be signed for {service:?}: {error}")),
        };
        Attempt::Done(reply)
    }

    async fn survey(&self, survey: Survey, call: &Call, view: &View) -> Reply {
        let local = self.handle.local.load_full();
        let facts = &*self.handle.facts;
        let context =
            Context { view, local: &local, facts, now: clock::now(), unix_ms: clock::unix_ms(), speaker: &ANYONE };
        match survey {
            Survey::Metrics { prometheus } => {
                let handle = Arc::clone(&self.handle);
                let report = if prometheus { Meter::total } else { Meter::interval };
                // A leader's gauges take a while when much of a large catalog fails.
                let report =
                    tokio::task::spawn_blocking(move || handle.survey(|context| report(&handle.meter, context)));
                let Ok(report) = report.await else { return Reply::text(500, "the metrics cannot be collected") };
                let telemetry = self.handle.telemetry.load();
                if prometheus {
                    Reply::empty(200)
                        .with("content-type", "text/plain; version=0.0.4; charset=utf-8")
                        .body(wire::prometheus(&report, &telemetry))
                } else {
                    wire::reply(&context, call, &wire::Metrics::of(&report, &telemetry))
                }
            }
            Survey::Servers(report) => autopilot::report(&context, call, report),
            Survey::Host => {
                // Files of /proc are usually quick, but that is not guaranteed.
                let host = tokio::task::spawn_blocking(machine::host).await;
                wire::reply(&context, call, &host.unwrap_or_default())
            }
        }
    }

    fn leaf<'a>(&'a self, read: &'a LeafRead) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        Box::pin(leaves::read(self, &self.state, read))
    }

    fn state(&self) -> Option<&State> {
        Some(&self.state)
    }

    async fn forward_call(&self, to: SocketAddr, forwarded: &Forwarded, waiting: bool) -> Result<Answered, Failed> {
        /// Where clients change what DNS shows.
        const DNS_RELEVANT_PATHS: [&str; 3] = ["/v1/catalog/", "/v1/query", "/v1/txn"];
        let _in_flight = (!waiting).then(|| self.handle.in_flight.subscribe());
        let answered = match waiting {
            true => self.client.call(to, forwarded, true).await,
            false => self.client.call_batched(to, forwarded).await,
        };
        let answered = self.count_rpc(answered);
        let Call { method, path, .. } = &forwarded.call;
        if answered.is_ok()
            && *method != Method::Get
            && DNS_RELEVANT_PATHS.iter().any(|prefix| path.starts_with(prefix))
        {
            self.followed.lock().wrote(clock::now());
        }
        answered
    }

    async fn forward_command(&self, to: SocketAddr, submission: &Submission) -> Result<Submitted, Failed> {
        let _in_flight = self.handle.in_flight.subscribe();
        let response = self.count_rpc(self.client.submit(to, submission).await)?;
        self.followed.submitted(&submission.command, &response, clock::now());
        Ok(response)
    }

    async fn request(
        &self,
        server: SocketAddr,
        path: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Option<Bytes>, Failed> {
        let response = self.client.request(server, path, body, timeout).await;
        if path == IDENTIFY && !matches!(response, Ok(None)) { self.count_rpc(response) } else { response }
    }

    fn held(&self, scope: &Scope, late: bool) -> Option<CachedRows> {
        self.followed.held(self, scope, late)
    }

    fn want(&self, scope: Scope) {
        self.followed.subscribe(scope, clock::now());
    }

    async fn fetch(&self, to: SocketAddr, request: &AskedPart, timeout: Duration) -> Result<Option<Store>, Failed> {
        self.client.part(to, request, timeout).await
    }
}
