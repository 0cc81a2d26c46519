//! The entry to the request path. The listeners pass requests to the [`Dispatcher`], which runs `lictor_dispatch::dispatch` with
//! itself as the `Host`. It does the I/O of a request, and leaves the decisions to that crate.
//!
//! `host` has that interface. `backup` and `restore` stream archives, and `former_data` saves what a restore replaces.
//! This file has the state that they share, and the steps before and after each request.

mod backup;
mod former_data;
mod host;
mod restore;

use super::audit::AuditRecord;
use super::hub::Hub;
use super::streams::WatchStreams;
use crate::handle::Handle;
use crate::limits::quota::{self, AnonymousQuota, Permit, QuotaError};
use crate::limits::rates::RateLimiter;
use crate::net::join;
use crate::net::mdns::MdnsDiscovery;
use crate::os::clock;
use crate::os::throttle::throttled;
use crate::rpc::client::Client;
use crate::storage::tokens::TokenFile;
use crate::telemetry::audit::Audit;
use crate::telemetry::meter::Metric;
use crate::telemetry::monitor::Monitor;
use lictor_api::acl::{Permissions, TokenResolver};
use lictor_api::call::{AgentAction, Call, Method, Params, Read, Reply, Subject};
use lictor_api::http::answer;
use lictor_api::http::properties::Property;
use lictor_api::http::route::{Route, ServedBy};
use lictor_api::http::wire::{ALL_CRITICAL, buckets};
use lictor_api::hub::{Recent, Unheard};
use lictor_base::metrics::Report;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::Secret;
use lictor_config::{AgentToken, AgentTokens};
use lictor_core::effect::Answer;
use lictor_core::order::Reloaded;
use lictor_core::view::View;
use lictor_dispatch::cache::state::ClientCache;
use lictor_dispatch::host::StateMachine as _;
use lictor_dispatch::state::State;
use lictor_dispatch::tasks::dependencies::Dependencies;
use lictor_dispatch::{authorize, dispatch};
use percent_encoding::percent_decode_str;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

/// The entry point for requests, with all the state that they need.
#[derive(Debug)]
pub struct Dispatcher {
    pub handle: Arc<Handle>,
    pub hub: Arc<Hub>,
    pub client: Arc<Client>,
    /// The clients that stream the log (`agent/monitor`).
    pub monitor: Arc<Monitor>,
    pub streams: Arc<WatchStreams>,
    /// Resolves tokens to callers, and holds the agent's own tokens.
    pub speakers: Arc<TokenResolver>,
    pub(crate) state: Arc<State>,
    /// The file for agent tokens that are set over the API; `None` if they are not persisted.
    tokens: Option<Mutex<TokenFile>>,
    pub(crate) audit: Option<Audit>,
    pub(crate) quota: AnonymousQuota,
    pub rng: Mutex<Rng>,
    /// Asks the process to read its configuration again.
    reloads: mpsc::Sender<oneshot::Sender<Reloaded>>,
    backups: Arc<Semaphore>,
    last_save: watch::Sender<former_data::LastSave>,
    /// `dns_config.srv_default_port`, as it was last loaded.
    pub(crate) srv_default_port: AtomicBool,
    recent: Recent,
    pub rates: RateLimiter,
    mdns: MdnsDiscovery,
    /// The client cache.
    pub followed: ClientCache,
    /// Which local clients use which services.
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
    /// Whether this is one of several servers, and no quorum has confirmed its state lately.
    pub(crate) fn is_behind_others(&self) -> bool {
        self.handle.facts.config.server && {
            let view = self.view();
            view.servers.len() != 1 && (!view.caught_up || view.is_outdated(clock::now()))
        }
    }

    pub(crate) fn new(parts: DispatcherParts) -> Self {
        let DispatcherParts { state, handle, hub, client, monitor, rng, reloads, tokens, audit } = parts;
        // The RPC client and the meter were created before `state`, so connect them to it now.
        state.gossip_keys.send_replace(client.keys());
        let _ = client.state.set(Arc::clone(&state));
        let _ = handle.meter.state.set(Arc::clone(&state));

        let facts = &handle.facts;
        let config = &facts.config;
        let speakers = Arc::new(TokenResolver::of_agent(facts));
        let _ = client.resolver.set(Arc::clone(&speakers));
        if let Some(file) = &tokens {
            speakers.set_tokens(|tokens| file.apply(tokens));
        }
        Self {
            quota: AnonymousQuota::new(&config.acl),
            rates: RateLimiter::new(config.limits.rates, config.server),
            srv_default_port: AtomicBool::new(config.dns_config.srv_default_port),
            followed: state.cache().clone(),
            tokens: tokens.map(Mutex::new),
            rng: Mutex::new(rng),
            backups: Arc::new(Semaphore::new(backup::BACKUPS_MAX)),
            last_save: watch::Sender::new(None),
            streams: Arc::default(),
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

    /// Records that a client depends on a service.
    pub(crate) fn depends(&self, client: IpAddr, service: &str) {
        if self.handle.facts.config.ui.dependencies {
            self.dependencies.ask(&self.handle.local.load(), client, service, clock::now());
        }
    }

    /// Begins the audit record of a request. This precedes the request, which may delete its own token.
    pub(crate) async fn begin_audit(self: &Arc<Self>, call: &Call) -> Option<Box<AuditRecord>> {
        let audit = self.audit.as_ref()?;
        Some(Box::pin(AuditRecord::begin(self, audit, call, audit.begin(call)?)).await)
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

    /// Responds to a request that is refused before it is routed.
    pub(crate) fn refuse(&self, method: Method, path: &str, from: Option<IpAddr>, reply: Reply) -> Reply {
        if let Some(audit) = &self.audit {
            audit.refused(&Call { source: from, ..Call::new(method, path, Params::default()) }, reply.status);
        }
        answer::finish(reply, &self.handle.facts)
    }

    /// Serves a request from an HTTP listener, or from this agent itself.
    pub(crate) async fn serve(&self, mut call: Call) -> Reply {
        let start = clock::now();
        // Remove `caller`, so that the same read from different sidecars can share one response.
        let claimed = call.params.remove("caller");
        let _read = self.dependencies.begin_read(&call, claimed.as_deref());
        let (reply, route) = dispatch::serve(self, &call).await;
        if let Some(route) = route {
            self.served(route, &call, &reply, clock::now().since(start));
            self.record_dependency(route, &call, &reply, claimed.as_deref());
        }
        answer::finish(reply, &self.handle.facts)
    }

    /// Serves a request at a shared port, whose clients are on other machines and so add no dependency of this node.
    pub(crate) async fn serve_shared(&self, mut call: Call) -> Reply {
        let start = clock::now();
        call.params.remove("caller");
        let (reply, route) = dispatch::serve_shared(self, &call).await;
        if let Some(route) = route {
            self.served(route, &call, &reply, clock::now().since(start));
        }
        answer::finish(reply, &self.handle.facts)
    }

    fn record_dependency(&self, route: &Route, call: &Call, reply: &Reply, claimed: Option<&str>) {
        if reply.status == 200
            && self.handle.facts.config.ui.dependencies
            && (route.has(Property::Dependency) || route.has(Property::MeshDependency))
            && let Some(service) = route.pattern.id_in(&call.path)
            && let Ok(service) = percent_decode_str(service).decode_utf8()
        {
            self.dependencies.record_read(self, call, claimed, &service, has_instances(call, reply));
        }
    }

    /// Records a request that was served. Changes of local registrations are logged at debug level.
    fn served(&self, route: &'static Route, call: &Call, reply: &Reply, took: Duration) {
        self.handle.meter.served(route, took);
        if !call.params.has("index") {
            self.handle.meter.took(Metric::HttpAnswer, took);
        }
        if route.served_by == ServedBy::Agent && call.method != Method::Get {
            let method = call.method.as_str();
            let path = call.path.as_str();
            let from = call.source.map_or_else(|| "a unix socket".to_owned(), |from| from.to_string());
            if reply.status < 400 {
                tracing::debug!(method, path, from, status = reply.status, latency = ?took, "request finished");
            } else {
                throttled!(debug, method, path, from, status = reply.status, latency = ?took, "request finished");
            }
        }
    }

    /// The metrics since the start or of the last interval, with the names that the caller may read.
    async fn metrics(&self, since_start: bool, call: &Call, view: &View) -> Option<Report> {
        let caller = authorize::identify(self, view, &self.speakers.secret_for(call.secret())).await;
        let permissions = caller.map_or_else(|_| Permissions::nothing(), |caller| caller.may.clone());
        let handle = Arc::clone(&self.handle);
        let collect = move || {
            let meter = &handle.meter;
            handle.survey(|context| {
                let mut report = if since_start { meter.total(context) } else { meter.interval(context) };
                report.gauges.extend(meter.named_gauges(context, &permissions));
                report
            })
        };
        // On a server, use a blocking thread: computing the gauges of a large catalog is slow.
        let is_server = self.handle.facts.config.server;
        if is_server { tokio::task::spawn_blocking(collect).await.ok() } else { Some(collect()) }
    }

    /// Has the process read its configuration again. The response is lost only when the agent stops.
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
            // As in Consul, an address without a port gets this server's WAN port.
            join::resolve(&names, facts.config.ports.serf_wan.unwrap_or_default()).await
        };
        match resolve.await {
            Ok(addresses) => self.handle.join_wan(addresses, deadline).await,
            Err(error) => Answer::Joined(Err(error.to_string())),
        }
    }

    /// Replaces one of the agent's own tokens. If anti-entropy uses it, writes that were denied are retried at once.
    async fn set_token(&self, which: AgentToken, secret: Secret, deadline: Instant) -> Answer {
        if let Some(file) = &self.tokens {
            // Blocking in place is acceptable: the file is small, and rarely changes.
            let stored = tokio::task::block_in_place(|| lock(file).store(which, &secret));
            if let Err(problem) = stored {
                tracing::error!("{problem}");
            }
        }
        self.speakers.set_tokens(|tokens| *which.of(tokens) = secret);
        self.followed.want(|entries| entries.switch_token(&self.speakers.secret_for_dns()));
        match which {
            AgentToken::Default | AgentToken::Agent | AgentToken::Files => {
                self.handle.act(AgentAction::Resync, deadline).await
            }
            _ => Answer::Done,
        }
    }

    /// Applies the tokens of a reloaded configuration. Persisted tokens take precedence.
    pub(crate) async fn configure_tokens(&self, new: AgentTokens, deadline: Instant) {
        let old = self.speakers.tokens();
        self.speakers.configure(new);
        if let Some(file) = &self.tokens {
            let file = lock(file);
            self.speakers.set_tokens(|tokens| file.apply(tokens));
        }
        self.followed.want(|entries| entries.switch_token(&self.speakers.secret_for_dns()));
        self.state.note_reload();
        let new = self.speakers.tokens();
        if (old.agent, old.default, old.files) != (new.agent, new.default, new.files) {
            self.handle.act(AgentAction::Resync, deadline).await;
        }
    }

    /// Counts a request to another server.
    pub(crate) fn count_rpc<T, E>(&self, result: Result<T, E>) -> Result<T, E> {
        self.handle.meter.count(Metric::ClientRpc, 1);
        if result.is_err() {
            self.handle.meter.count(Metric::ClientRpcFailed, 1);
        }
        result
    }
}

/// Whether the response to a read of a service leaves its client with any instance that it can use.
fn has_instances(call: &Call, reply: &Reply) -> bool {
    const EMPTY_MAX: usize = b"[]\n".len();
    if reply.header(ALL_CRITICAL).is_some() {
        return false;
    }
    if reply.header("content-encoding").is_some() {
        // A gzip stream ends with the length of its content.
        return reply.body.last_chunk().is_some_and(|length| u32::from_le_bytes(*length) as usize > EMPTY_MAX);
    }
    match call.params.get(buckets::PARAMETER) {
        Some(tags) => buckets::has_instances(tags, &reply.body),
        None => reply.body.len() > EMPTY_MAX,
    }
}
