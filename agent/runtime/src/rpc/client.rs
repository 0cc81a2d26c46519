//! Opens the connections of an agent to servers. `lictor_dispatch::servers` decides which one a request takes.

use super::batch::PendingBatches;
use super::consensus::{Stream, StreamKey};
use super::pool::{CALLS_MAX, ConnectionPool, PooledConnection, ServerConnection};
use super::revocable::{RevocableStream, TlsFailure};
use crate::body::slices::SLICE_MAX;
use crate::body::whole;
use crate::limits::budget::Budget;
use crate::limits::pacing::{self, Pacer};
use crate::os::clock;
use crate::os::single_task::SingleTask;
use crate::tls::{self, ConnectError, Tls};
use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::rt::Executor as _;
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::acl::TokenResolver;
use lictor_api::rpc::credentials::{self, Credentials};
use lictor_api::rpc::refresh::{REFRESH, RefreshRequest, RefreshResponse};
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_api::rpc::wan::{self, Greeting};
use lictor_api::rpc::{self, CertificateRequest, Failed, Hello, SettingsRequest};
use lictor_base::sync::lock;
use lictor_consensus::EngineId;
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_dispatch::port::MESSAGE_MAX;
use lictor_dispatch::servers::state::Timing;
use lictor_dispatch::state::State;
use lictor_dispatch::wan::state::SILENCE_MAX;
use lictor_gossip::Key;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use uuid::Uuid;

/// Maximum size of the response to the first request on a connection, in bytes.
const FIRST_RESPONSE_MAX: usize = 64 << 10;
/// Maximum size of a server's reason to refuse a request, in bytes.
const REASON_MAX: usize = 4096;
/// Maximum time for servers to make a certificate or settings for an agent, which may need a write to the log.
const ENROLMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for each handshake of a connection; after it the server counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How often a connection with a pending call is pinged, to notice that it is dead.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// The ping interval for a client agent's own requests. Heartbeats come more often, and so make pings unnecessary.
const OWN_KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Ping timeout for other datacenters. It is long, since a ping queues behind the buffered part of an upload.
const REMOTE_PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of unread bytes of one response.
const STREAM_WINDOW: u32 = 250 << 10;
/// The HTTP/2 connection window: the largest allowed, so that responses waiting for memory do not block the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const _: () = assert!(STREAM_WINDOW as usize * CALLS_MAX < CONNECTION_WINDOW as usize);

pub(super) type Payload = UnsyncBoxBody<Bytes, Infallible>;
pub(super) type Sender = SendRequest<Payload>;

/// All connections of this agent to servers.
#[derive(Debug)]
pub struct Client {
    hello: Mutex<Hello>,
    pub(crate) tls: Arc<Tls>,
    /// The local address to connect from.
    source: Option<IpAddr>,
    /// Each connection holds a weak reference to this value, so replacing it ends all connections.
    permit: ArcSwap<()>,
    /// Notified when a request was sent, and got no response.
    pub(crate) response_lost: Notify,
    pub(super) pool: Arc<ConnectionPool>,
    pub(super) batches: PendingBatches,
    /// Limits the memory of large responses.
    pub(super) responses: Budget,
    pub(crate) state: OnceLock<Arc<State>>,
    /// The gossip keys to use until `state` is set.
    initial_keys: Vec<Key>,
    /// The source of the agent's own token.
    pub(crate) resolver: OnceLock<Arc<TokenResolver>>,
    /// The open streams of consensus messages.
    pub(super) envelopes: Mutex<HashMap<StreamKey, Stream>>,
    /// The number of the next stream of consensus messages.
    pub(super) streams: AtomicU64,
    /// The runtime of the consensus streams. While it is unset, they run on the caller's runtime.
    pub(super) consensus_runtime: OnceLock<tokio::runtime::Handle>,
    engine_id: OnceLock<EngineId>,
    /// Notified when a `/hello` has failed: this agent's certificate may no longer be accepted.
    pub hello_failed: Notify,
}

impl Client {
    pub(crate) fn new(hello: Hello, tls: Arc<Tls>) -> Self {
        Self {
            hello: Mutex::new(hello),
            tls,
            source: None,
            permit: ArcSwap::default(),
            response_lost: Notify::new(),
            pool: Arc::default(),
            batches: PendingBatches::default(),
            responses: Budget::default(),
            state: OnceLock::new(),
            initial_keys: Vec::new(),
            resolver: OnceLock::new(),
            envelopes: Mutex::default(),
            streams: AtomicU64::new(0),
            consensus_runtime: OnceLock::new(),
            engine_id: OnceLock::new(),
            hello_failed: Notify::new(),
        }
    }

    /// Connects from this address where it can.
    #[must_use]
    pub(crate) fn bound_to(self, source: IpAddr) -> Self {
        Self { source: Some(source), ..self }
    }

    #[must_use]
    pub(crate) fn with_keys(self, initial_keys: Vec<Key>) -> Self {
        Self { initial_keys, ..self }
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.state.get().map_or_else(|| self.initial_keys.clone(), |state| state.gossip_keys.borrow().clone())
    }

    /// Sends the first request of a connection, and repeats it with credentials if the server asks for them.
    async fn send_with_credentials(
        &self,
        sender: &mut Sender,
        request: impl Fn() -> Request<Payload>,
        timeout: Duration,
    ) -> Result<hyper::Result<Response<Incoming>>, Elapsed> {
        let mut send = |mut header: HeaderValue| {
            let mut request = request();
            header.set_sensitive(true);
            request.headers_mut().insert(credentials::HEADER, header);
            tokio::time::timeout(timeout, sender.send_request(request))
        };
        let response = match send(HeaderValue::from_static("")).await? {
            Ok(response) if response.status() == StatusCode::UNAUTHORIZED => response,
            result => return Ok(result),
        };

        let challenge = tokio::time::timeout(timeout, whole(response.into_body(), MESSAGE_MAX)).await?;
        let challenge = challenge.ok().and_then(|body| rpc::decode(&body).ok()).unwrap_or_default();
        // A server sends no token: it is no credential here, and the recipient could use it to join as a server.
        let resolver = if self.engine().is_some() { None } else { self.resolver.get() };
        let token = resolver.map(|resolver| resolver.tokens().for_agent().clone()).unwrap_or_default();
        let header = Credentials::new(challenge, &self.keys(), token).to_header();
        send(header.try_into().expect("base64 is valid in a header")).await
    }

    pub(crate) fn disconnect(&self) {
        self.permit.store(Arc::default());
        self.pool.clear();
    }

    pub(crate) fn connections(&self) -> Vec<ConnectionKey> {
        self.pool.open()
    }

    pub(crate) fn close_idle(&self, timing: Timing) {
        self.pool.close_idle(clock::now(), timing);
    }

    pub(crate) fn close(&self, key: ConnectionKey) {
        self.pool.close(key);
    }

    pub(crate) fn promote_spare(&self, server: SocketAddr) {
        self.pool.promote_spare(server);
    }

    /// What is added to the timeouts of a connection that carries background work.
    pub(super) fn timeout_extension(&self, kind: ConnectionKind) -> Duration {
        match self.state.get() {
            Some(state) if kind == ConnectionKind::Shared => state.servers().lock().timing().timeout_extension(),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn cluster(&self) -> Option<Uuid> {
        lock(&self.hello).cluster
    }

    /// Changes the greeting that this agent sends on new connections.
    pub(crate) fn introduce(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut lock(&self.hello));
    }

    /// How this agent introduces itself.
    pub(crate) fn hello(&self) -> Hello {
        lock(&self.hello).clone()
    }

    /// Sets the engine ID that this server's consensus messages name as their sender. No cryptography is involved.
    pub(crate) fn sign(&self, engine_id: EngineId) {
        let _ = self.engine_id.set(engine_id);
    }

    /// This server's consensus engine ID. `None` on a client agent.
    pub(crate) fn engine(&self) -> Option<EngineId> {
        self.engine_id.get().copied()
    }

    pub(super) async fn connect(&self, to: SocketAddr) -> Result<ServerConnection, Failed> {
        self.connect_local(to, ConnectionKind::Bulk, None).await
    }

    /// Connects to a server of this datacenter. `key` names a connection of the pool.
    async fn connect_local(
        &self,
        to: SocketAddr,
        kind: ConnectionKind,
        key: Option<ConnectionKey>,
    ) -> Result<ServerConnection, Failed> {
        let (mut sender, tls_failure) =
            self.open(kind, key, |timeout| self.tls.connect_local(self.source, to, false, timeout)).await?;

        let state = if self.engine().is_none() { self.state.get() } else { None };
        let lineage = state.and_then(|state| state.servers().lock().lineage());
        let hello = || {
            let mut hello = request("/hello", full(rpc::encode(&self.hello())));
            if let Some(lineage) = lineage.and_then(|lineage| lineage.to_string().try_into().ok()) {
                hello.headers_mut().insert(rpc::LINEAGE, lineage);
            }
            if kind == ConnectionKind::Shared {
                hello.headers_mut().insert(rpc::SHARED, HeaderValue::from_static("true"));
            }
            hello
        };
        let response =
            self.send_with_credentials(&mut sender, hello, CONNECT_TIMEOUT + self.timeout_extension(kind)).await;

        // Leave `hello_failed` alone for a slow or busy server: a certificate renewal would only add to its load.
        let is_busy = |response: &Response<_>| response.status() == StatusCode::SERVICE_UNAVAILABLE;
        let response = response.ok().filter(|response| !response.as_ref().is_ok_and(is_busy)).ok_or(Failed::NotSent)?;
        let response_body = first_response(response).await.map_err(|error| {
            self.hello_failed.notify_one();
            let failure = greeting_failure(to, error.clone(), &tls_failure);
            if !self.tls.is_issued_valid() {
                return failure;
            }

            // The certificate is being renewed, so let requests retry. Record the refusal in case the renewal fails.
            if let (Some(state), Failed::Refused(reason)) = (self.state.get(), failure) {
                *lock(&state.certificate_refusal) = Some((clock::now(), to, reason));
            }
            error.into()
        })?;
        Ok(ServerConnection::new(sender, &response_body, None))
    }

    /// Connects to a server of another datacenter.
    async fn connect_remote(&self, to: SocketAddr) -> Result<ServerConnection, Failed> {
        let datacenter =
            self.state.get().and_then(|state| state.federation().datacenter_at(to)).ok_or(Failed::NotSent)?;
        let connect = |timeout| self.tls.connect_remote(self.source, to, &datacenter, timeout);
        let (mut sender, tls_failure) = self.open(ConnectionKind::Remote, None, connect).await?;
        let greeting = rpc::encode(&Greeting { from: self.hello(), to: datacenter });
        let hello = || request(wan::HELLO, full(greeting.clone()));
        let response = self.send_with_credentials(&mut sender, hello, SILENCE_MAX).await.or(Err(Failed::NotSent))?;
        let response_body =
            first_response(response).await.map_err(|error| greeting_failure(to, error, &tls_failure))?;
        Ok(ServerConnection::new(sender, &response_body, Some(Pacer::default())))
    }

    pub(super) async fn connect_for(&self, to: SocketAddr, kind: ConnectionKind) -> Result<ServerConnection, Failed> {
        if kind.is_remote() {
            self.connect_remote(to).await
        } else {
            let kind = if kind == ConnectionKind::Spare { ConnectionKind::Shared } else { kind };
            self.connect_local(to, kind, Some(ConnectionKey { server: to, kind })).await
        }
    }

    /// Whether a new connection carries the greeting, but no message that fills a packet.
    pub(crate) async fn loses_large_packets(&self, to: SocketAddr) -> bool {
        let Ok(ServerConnection { mut sender, .. }) = self.connect(to).await else { return false };
        let echo = async {
            let response = post(&mut sender, rpc::ECHO, full(vec![0; MESSAGE_MAX].into())).await.ok()?;
            whole(response.into_body(), MESSAGE_MAX).await.ok()
        };
        tokio::time::timeout(KEEP_ALIVE, echo).await.is_err()
    }

    /// Requests a certificate, which an agent may do before it has one.
    pub(crate) async fn certificate(&self, to: SocketAddr, message: &CertificateRequest) -> Result<Bytes, Failed> {
        let mut sender = self.open_unpooled(to, true).await?;
        let request = || request("/certificate", full(rpc::encode(message)));
        let response = self.send_with_credentials(&mut sender, request, ENROLMENT_TIMEOUT).await;
        Ok(first_response(response.or(Err(Failed::NotSent))?).await?)
    }

    /// Requests the settings that an agent lacks, for a machine that the servers recognize when it retries.
    pub(crate) async fn settings(
        &self,
        to: SocketAddr,
        message: &SettingsRequest,
        machine: Uuid,
    ) -> Result<String, RpcError> {
        let mut request = request("/settings", full(rpc::encode(message)));
        if let Ok(machine) = machine.to_string().try_into() {
            request.headers_mut().insert(rpc::MACHINE, machine);
        }
        let mut sender = self.open_unpooled(to, true).await?;
        let response_body = first_request(&mut sender, request, ENROLMENT_TIMEOUT).await?;
        String::from_utf8(response_body.into()).or(Err(RpcError::Lost))
    }

    /// Requests the gossip keys and the CAs. A client agent presents no certificate, since its own may have expired.
    pub(crate) async fn refresh(&self, to: SocketAddr, message: &RefreshRequest) -> Result<RefreshResponse, Failed> {
        let has_token = matches!(message, RefreshRequest::Agent { .. });
        // A reload may have switched the verification off.
        if !has_token && !self.tls.verifies_server_name() {
            return Err(Failed::NotSent);
        }
        let mut sender = self.open_unpooled(to, has_token).await?;
        let body = first_request(&mut sender, request(REFRESH, full(rpc::encode(message))), ENROLMENT_TIMEOUT).await?;
        rpc::decode(&body).or(Err(Failed::Lost))
    }

    /// Opens a connection for one request, which needs no greeting.
    async fn open_unpooled(&self, to: SocketAddr, for_enrolment: bool) -> Result<Sender, Failed> {
        let connect = |timeout| self.tls.connect_local(self.source, to, for_enrolment, timeout);
        self.open(ConnectionKind::Bulk, None, connect).await.map(|(sender, _)| sender)
    }

    /// Begins HTTP/2 on a new connection. `connect` takes the timeout of each handshake.
    async fn open<F: Future<Output = Result<Box<dyn tls::Stream>, ConnectError>>>(
        &self,
        kind: ConnectionKind,
        key: Option<ConnectionKey>,
        connect: impl FnOnce(Duration) -> F,
    ) -> Result<(Sender, TlsFailure), Failed> {
        let permit = Arc::downgrade(&self.permit.load());
        let (timeout, frame_max) = match kind {
            ConnectionKind::Remote => (SILENCE_MAX, pacing::SLICE),
            // Small frames let a large update show progress on a slow link.
            ConnectionKind::Shared => (CONNECT_TIMEOUT + self.timeout_extension(kind), pacing::SLICE),
            _ => (CONNECT_TIMEOUT, SLICE_MAX),
        };

        let is_proxy = |address| self.state.get().is_some_and(|state| state.servers().lock().is_proxy(address));
        let stream = match connect(timeout).await {
            Ok(stream) => stream,
            // A load balancer without a working server behind it accepts connections and closes them.
            Err(ConnectError::Handshake { to, cause }) if cause.kind() != ErrorKind::InvalidData && is_proxy(to) => {
                return Err(Failed::NotSent);
            }
            Err(ConnectError::Unreachable(_)) => return Err(Failed::NotSent),
            Err(error) => return Err(Failed::Refused(error.to_string())),
        };

        let tls_failure = TlsFailure::default();
        let observer = self.state.get().cloned().zip(key);
        let stream =
            RevocableStream { stream, permit, observer, tls_failure: Arc::clone(&tls_failure), has_yielded: false };

        let ping_timeout =
            if kind.is_remote() { REMOTE_PING_TIMEOUT } else { KEEP_ALIVE + self.timeout_extension(kind) };
        let executor = SingleTask::start();
        let handshake = hyper::client::conn::http2::Builder::new(executor.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(if kind == ConnectionKind::Shared { OWN_KEEP_ALIVE } else { KEEP_ALIVE })
            .keep_alive_timeout(ping_timeout)
            // Only servers ping idle connections. The many client agents use TCP keepalive, which wakes no process.
            .keep_alive_while_idle(self.engine().is_some())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(u32::try_from(frame_max).ok())
            // Many callers may give up at once; responses that still arrive for them are no fault of the server.
            .max_concurrent_reset_streams(CALLS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(TokioIo::new(stream))
            .await;

        let Ok((sender, connection)) = handshake else { return Err(Failed::NotSent) };
        executor.execute(async { drop(connection.await) });
        Ok((sender, tls_failure))
    }

    /// Waits until a connection of the pool is open.
    pub(super) async fn connected<'a>(
        &self,
        pooled: &'a PooledConnection,
        to: ConnectionKey,
    ) -> Result<&'a ServerConnection, Failed> {
        // Box the future, since connecting is rare and its state is large.
        pooled.get_or_init(|| Box::pin(self.connect_for(to.server, to.kind))).await.as_ref().map_err(Failed::clone)
    }

    /// Sends a bootstrap message. A lost one needs no retry, since the next one supersedes it.
    pub(crate) async fn bootstrap(&self, to: SocketAddr, message: &BootstrapMessage) -> Result<(), Failed> {
        self.request(to, &EncodedRequest("/bootstrap", message.encode()), CONNECT_TIMEOUT).await.map(drop)
    }
}

fn greeting_failure(to: SocketAddr, error: RpcError, tls_failure: &TlsFailure) -> Failed {
    match tls_failure.get() {
        Some(cause) => Failed::Refused(format!("no TLS with the server at {to}: {cause}")),
        None => error.into(),
    }
}

/// The response to the first request on a connection.
async fn first_request(sender: &mut Sender, request: Request<Payload>, timeout: Duration) -> Result<Bytes, RpcError> {
    first_response(tokio::time::timeout(timeout, sender.send_request(request)).await.or(Err(RpcError::NotSent))?).await
}

async fn first_response(response: hyper::Result<Response<Incoming>>) -> Result<Bytes, RpcError> {
    let response = response.or(Err(RpcError::NotSent))?;
    if response.status() != StatusCode::OK {
        return Err(refusal(response).await);
    }
    whole(response.into_body(), FIRST_RESPONSE_MAX).await.or(Err(RpcError::Lost))
}

/// Why a server refuses a request.
pub(super) async fn refusal(response: Response<Incoming>) -> RpcError {
    let status = response.status().as_u16();
    let reason = whole(response.into_body(), REASON_MAX).await.unwrap_or_default();
    RpcError::of_refusal(status, String::from_utf8_lossy(&reason).into_owned())
}

pub(super) fn full(body: Bytes) -> Payload {
    Full::new(body).boxed_unsync()
}

pub(super) async fn post(sender: &mut Sender, path: &'static str, body: Payload) -> hyper::Result<Response<Incoming>> {
    sender.send_request(request(path, body)).await
}

fn request(path: &'static str, body: Payload) -> Request<Payload> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    // HTTP/2 requires an authority, but its value does not matter here.
    *request.uri_mut() = http::Uri::builder()
        .scheme("http")
        .authority("lictor")
        .path_and_query(path)
        .build()
        .expect("the parts are constants");
    request
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
