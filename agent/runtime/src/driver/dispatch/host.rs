//! The I/O that the request path of `lictor_dispatch` needs, on real threads, sockets and clocks.

use super::Dispatcher;
use crate::driver::audit::ForwardedRecord;
use crate::limits::rates::RateExceeded;
use crate::net::{dial, join};
use crate::os::clock::{self, time_until};
use crate::os::throttle::throttled;
use crate::os::{machine, task};
use crate::remote::notify;
use crate::rpc::subscription;
use crate::storage::datadir;
use crate::telemetry::meter::Metric;
use lictor_api::acl::{ANYONE, TokenResolver};
use lictor_api::ca::{authority, ingress, intermediate};
use lictor_api::call::{AgentAction, Call, Certify, Read, Reply, Subject, Survey};
use lictor_api::http::audit::{Findings, Search, SearchError};
use lictor_api::http::{self, Context, autopilot, wire};
use lictor_api::hub::{Found, Unheard};
use lictor_api::rpc::request::Request as _;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::views::TokenLookup;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Outcome};
use lictor_config::facts::Facts;
use lictor_core::effect::{Answer, WriteError};
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::cache::subscription::Subscriber;
use lictor_dispatch::host::{Attempt, AuditLine, Clock, Host, Machine, Operation, StateMachine, Transport};
use lictor_dispatch::notify::state::{Delivery, DeliveryError};
use lictor_dispatch::servers::state::Timing;
use lictor_dispatch::state::State;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

impl Subscriber for Dispatcher {
    type Stream = subscription::Stream;

    async fn subscribe(&self, server: SocketAddr, token: &str) -> Result<Self::Stream, RpcError> {
        self.client.subscribe(server, token).await
    }
}

impl Host for Dispatcher {
    fn facts(&self) -> &Facts {
        &self.handle.facts
    }

    fn state(&self) -> &State {
        &self.state
    }

    fn resolver(&self) -> &TokenResolver {
        &self.speakers
    }

    fn over_rate(&self, operation: Operation) -> Option<Reply> {
        let RateExceeded { limit, refusal } = self.rates.count(clock::now(), operation)?;
        self.handle.meter.count(Metric::RateLimited, 1);
        if refusal.is_none() {
            throttled!(debug, "a call is over {limit}, which is not enforced");
        }
        refusal
    }

    fn begin_audit_line(&self, call: &Call) -> Option<Box<dyn AuditLine + '_>> {
        Some(ForwardedRecord::begin(self, call)?)
    }
}

impl Clock for Dispatcher {
    fn now(&self) -> Instant {
        clock::now()
    }

    fn unix_ms(&self) -> u64 {
        clock::unix_ms()
    }

    fn leadership(&self) -> u64 {
        *self.handle.leadership.borrow()
    }

    async fn pause(&self, span: Duration, seen: u64) {
        let mut leadership = self.handle.leadership.subscribe();
        let _ = tokio::time::timeout(span, leadership.wait_for(|changes| *changes != seen)).await;
    }

    async fn sleep(&self, duration: Duration) {
        if !duration.is_zero() {
            tokio::time::sleep(duration).await;
        }
    }

    async fn yield_now(&self) {
        task::yield_to_all().await;
    }
}

impl StateMachine for Dispatcher {
    fn view(&self) -> Arc<View> {
        self.handle.view.load_full()
    }

    fn local(&self) -> Arc<LocalView> {
        self.handle.local.load_full()
    }

    fn cluster(&self) -> Option<Uuid> {
        self.client.cluster()
    }

    async fn write(&self, command: Command, deadline: Instant) -> Result<Outcome, WriteError> {
        self.handle.write(command, deadline).await.into_outcome()
    }

    async fn read_index(&self, deadline: Instant) -> Result<Index, Unserved> {
        self.handle.read_index(deadline).await.into_read_index()
    }

    async fn act(&self, act: AgentAction, deadline: Instant) -> Answer {
        let port = self.handle.facts.config.ports.serf_lan;
        let is_configured = matches!(act, AgentAction::JoinConfigured(_));
        let addresses = match act {
            AgentAction::Join(names) => join::resolve(&names, port).await,
            AgentAction::JoinConfigured(names) => {
                join::resolve_configured(&names, &self.handle.facts, &self.mdns).await
            }
            AgentAction::JoinWan { names, configured } => {
                return Box::pin(self.join_wan(names, configured, deadline)).await;
            }
            AgentAction::Reload { report } => return self.reload(report).await,
            AgentAction::SetToken { which, secret } => return self.set_token(which, secret, deadline).await,
            AgentAction::Leave => return self.handle.leave(deadline).await,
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
}

impl Transport for Dispatcher {
    async fn deliver(&self, delivery: Delivery<'_>) -> Result<(), DeliveryError> {
        notify::deliver(delivery).await
    }

    async fn exchange(&self, request: RpcRequest) -> Result<RpcResponse, RpcError> {
        let is_forwarded = matches!(request.path, "/call" | lictor_api::rpc::SUBMIT);
        let is_counted = is_forwarded || request.path == TokenLookup::PATH;
        // While this receiver exists, a stopping server waits for the forwarded request.
        let _in_flight =
            (is_forwarded && request.to.kind != ConnectionKind::Blocking).then(|| self.handle.in_flight.subscribe());
        let result = self.client.exchange(request).await;
        if is_counted && !matches!(result, Err(RpcError::Unsupported { .. } | RpcError::NotShareable)) {
            let _ = self.count_rpc(result.as_ref().and_then(|response| response.body.as_ref()));
        }
        result
    }

    fn connections(&self) -> Vec<ConnectionKey> {
        self.client.connections()
    }

    fn close_idle(&self, timing: Timing) {
        self.client.close_idle(timing);
    }

    fn close(&self, key: ConnectionKey) {
        self.client.close(key);
    }

    fn promote_spare(&self, server: SocketAddr) {
        self.client.promote_spare(server);
    }

    fn source_address(&self, destination: IpAddr) -> Option<IpAddr> {
        // The port is irrelevant, since this only selects a route.
        dial::routed_source((destination, 1).into())
    }
}

impl Machine for Dispatcher {
    fn secret(&self) -> Uuid {
        // The system's random source worked when the agent started, and does not begin to fail later.
        datadir::random_uuid().expect("the system gives randomness")
    }

    fn rng(&self) -> Rng {
        lock(&self.rng).split()
    }

    fn reset_file(&self, last: Index) -> Option<Index> {
        let path = self.handle.facts.config.data_dir.as_ref()?.join("acl-bootstrap-reset");
        // Blocking in place is acceptable: the file is small, and rarely exists.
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

    async fn survey(&self, survey: Survey, call: &Call, view: &View) -> Reply {
        let local = self.handle.local.load_full();
        let facts = &*self.handle.facts;
        let context = Context {
            view,
            local: &local,
            facts,
            now: clock::now(),
            unix_ms: clock::unix_ms(),
            speaker: &ANYONE,
            properties: &[],
        };

        match survey {
            Survey::Metrics { prometheus } => {
                let Some(report) = self.metrics(prometheus, call, view).await else {
                    return Reply::text(500, "the metrics cannot be collected");
                };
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
                // Use a blocking thread: reading `/proc` is usually quick, but that is not guaranteed.
                let host = tokio::task::spawn_blocking(machine::host).await;
                wire::reply(&context, call, &host.unwrap_or_default())
            }
        }
    }

    async fn search_audit_log(&self, search: Search) -> Result<Findings, SearchError> {
        let audit = self.audit.as_ref().ok_or(SearchError::NoLog)?;
        audit.note_servers(&self.view());
        audit.search(search).await
    }

    fn generate_key(&self) -> Result<authority::Key, impl std::fmt::Display> {
        authority::generate()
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
        let signed = authority::certify(&root, &config.datacenter, service, &names, key, now);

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
}
