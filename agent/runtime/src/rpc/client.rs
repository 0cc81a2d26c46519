//! The connections of an agent to servers, and its requests on them.

use super::batch::PendingBatches;
use super::consensus::{Stream, StreamKey};
use super::pool::{CALLS_MAX, Class, ConnectionPool, PooledConnection, ServerConnection};
use super::revocable::RevocableStream;
use crate::body::slices::SLICE_MAX;
use crate::body::{read_into, whole};
use crate::limits::budget::Budget;
use crate::limits::pacing::{self, Pacer};
use crate::os::{clock, task};
use crate::tls::{self, ConnectError, Tls};
use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::hub::BULK;
use lictor_api::rpc::wan::{self, Greeting};
use lictor_api::rpc::{
    self, Answered, AskedCertificate, AskedPart, AskedSettings, CALL_MAX, Failed, Forwarded, Hello, SHARED_BODY_MAX,
    Submission, Submitted, Told,
};
use lictor_base::backoff::stretch;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_consensus::EngineId;
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_dispatch::port::MESSAGE_MAX;
use lictor_dispatch::state::State;
use lictor_dispatch::wan::state::SILENCE_MAX;
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use uuid::Uuid;

/// Maximum size of the response to the first request on a connection, in bytes.
const FIRST_RESPONSE_MAX: usize = 64 << 10;
/// Maximum size of a server's reason to refuse a request, in bytes.
const REASON_MAX: usize = 4096;
/// Maximum time for servers to make a certificate or settings for an agent, which may need a write to the log.
const ENROLMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for a connection attempt; after it the server counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How often the connection of a waiting call is probed, to notice a silent loss.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// The same for a client agent's own requests. It is longer than the interval of heartbeats, which replace the pings.
const OWN_KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long a client agent in a small cluster keeps a connection without calls.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// A ping waits behind what the kernel and TLS have accepted of an upload.
const REMOTE_PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of unread bytes of one response.
const STREAM_WINDOW: u32 = 250 << 10;
/// The largest that HTTP/2 allows, so that responses that wait for memory leave room for the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const _: () = assert!(STREAM_WINDOW as usize * CALLS_MAX < CONNECTION_WINDOW as usize);

pub(super) type Payload = UnsyncBoxBody<Bytes, Infallible>;
pub(super) type Sender = SendRequest<Payload>;

/// One version of a request: its path, and its encoder, which is called only if that path is chosen.
pub(super) type Candidate<'a> = (&'static str, &'a (dyn Fn() -> Bytes + Sync));

/// A request whose response has begun.
struct Exchange {
    response: Response<Incoming>,
    deadline: Instant,
    /// Held until the response is complete: its references count the calls on the connection.
    _pooled: PooledConnection,
}

/// All connections of this agent to servers.
#[derive(Debug)]
pub struct Client {
    hello: Mutex<Hello>,
    tls: Arc<Tls>,
    /// The local address to connect from.
    source: Option<IpAddr>,
    /// Each connection holds a weak reference to it, so replacing it ends all connections.
    permit: ArcSwap<()>,
    /// A request was sent, and got no response.
    pub(crate) response_lost: Notify,
    pub(super) pool: Arc<ConnectionPool>,
    pub(super) batches: PendingBatches,
    /// Limits the memory of large responses.
    responses: Budget,
    pub(crate) state: OnceLock<Arc<State>>,
    /// The open streams of consensus messages.
    pub(super) envelopes: Mutex<HashMap<StreamKey, Stream>>,
    /// The number of the next stream of consensus messages.
    pub(super) streams: AtomicU64,
    /// Where those streams run; without it, on the caller's runtime.
    pub(super) consensus_runtime: OnceLock<tokio::runtime::Handle>,
    engine_id: OnceLock<EngineId>,
    /// A `/hello` has failed: this agent's certificate may no longer be accepted.
    pub hello_failed: Notify,
}

impl Client {
    pub fn new(hello: Hello, tls: Arc<Tls>) -> Self {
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
            envelopes: Mutex::default(),
            streams: AtomicU64::new(0),
            consensus_runtime: OnceLock::new(),
            engine_id: OnceLock::new(),
            hello_failed: Notify::new(),
        }
    }

    /// Connects from this address where it can.
    #[doc(hidden)]
    #[must_use]
    pub fn bound_to(self, source: IpAddr) -> Self {
        Self { source: Some(source), ..self }
    }

    pub(crate) fn disconnect(&self) {
        self.permit.store(Arc::default());
        self.pool.clear();
    }

    /// In a larger cluster, handshakes cost the servers more, and retries are further apart.
    pub(crate) fn close_idle_connections(&self, members: usize) {
        self.pool.close_idle(clock::now(), IDLE_TIMEOUT * stretch(members));
    }

    /// The class of the requests that the agent makes for itself.
    pub(super) fn own_class(&self) -> Class {
        if self.engine().is_some() { Class::Short } else { Class::Own }
    }

    /// What is added to the timeouts of this class.
    pub(super) fn timeout_extension(&self, class: Class) -> Duration {
        self.state
            .get()
            .filter(|_| class == Class::Own)
            .map(|state| state.servers().timeout_extension())
            .unwrap_or_default()
    }

    pub(super) fn class_of(&self, path: &str) -> Class {
        if wan::is_remote(path) {
            Class::Remote
        } else if rpc::is_shared(path) {
            self.own_class()
        } else {
            Class::Short
        }
    }

    pub(crate) fn cluster(&self) -> Option<Uuid> {
        lock(&self.hello).cluster
    }

    /// Changes the greeting that this agent sends on new connections.
    pub fn introduce(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut lock(&self.hello));
    }

    /// How this agent introduces itself.
    pub fn hello(&self) -> Hello {
        lock(&self.hello).clone()
    }

    /// Sets the engine ID that this server's consensus messages name as their sender. No cryptography is involved.
    pub fn sign(&self, engine_id: EngineId) {
        let _ = self.engine_id.set(engine_id);
    }

    /// The engine of this server.
    pub fn engine(&self) -> Option<EngineId> {
        self.engine_id.get().copied()
    }

    pub(super) async fn connect(&self, to: SocketAddr) -> Result<ServerConnection, Failed> {
        self.connect_local(to, Class::Short).await
    }

    /// Connects to a server of this datacenter. A client agent fails at once during the backoff after a failure.
    async fn connect_local(&self, to: SocketAddr, class: Class) -> Result<ServerConnection, Failed> {
        let known = self.state.get().filter(|_| self.engine().is_none()).map(|state| state.servers());
        let Some(known) = known else { return self.greet(to, class).await };
        let mut rng = Rng::new(clock::now().0);
        if !known.may_connect(to, clock::now(), &mut rng) {
            return Err(Failed::NotSent);
        }
        let connection = self.greet(to, class).await;
        match connection {
            Err(Failed::NotSent | Failed::Lost) => known.connect_failed(to, clock::now(), &mut rng),
            Ok(_) | Err(Failed::Refused(_)) => known.connected(to),
        }
        connection
    }

    async fn greet(&self, to: SocketAddr, class: Class) -> Result<ServerConnection, Failed> {
        let mut sender = self.open(class, self.tls.connect_from(self.source, to, false)).await?;
        let mut hello = request("/hello", full(rpc::encode(&self.hello())));
        let lineage = self.state.get().filter(|_| self.engine().is_none()).and_then(|state| state.servers().lineage());
        if let Some(lineage) = lineage.and_then(|lineage| lineage.to_string().try_into().ok()) {
            hello.headers_mut().insert(rpc::LINEAGE, lineage);
        }
        let response =
            tokio::time::timeout(CONNECT_TIMEOUT + self.timeout_extension(class), sender.send_request(hello)).await;
        // A slow or busy server has not rejected the certificate, and a renewal would add to its load.
        let is_busy = |response: &Response<_>| response.status() == StatusCode::SERVICE_UNAVAILABLE;
        let response = response.ok().filter(|response| !response.as_ref().is_ok_and(is_busy)).ok_or(Failed::NotSent)?;
        let response_body = first_response(response).await.inspect_err(|_why| self.hello_failed.notify_one())?;
        Ok(ServerConnection::new(sender, &response_body, None))
    }

    /// Connects to a server of another datacenter.
    async fn connect_remote(&self, to: SocketAddr) -> Result<ServerConnection, Failed> {
        let datacenter =
            self.state.get().and_then(|state| state.federation().datacenter_at(to)).ok_or(Failed::NotSent)?;
        let mut sender = self.open(Class::Remote, self.tls.connect_remote(self.source, to, &datacenter)).await?;
        let greeting = rpc::encode(&Greeting { from: self.hello(), to: datacenter });
        let response_body = first_request(&mut sender, request(wan::HELLO, full(greeting)), SILENCE_MAX).await?;
        Ok(ServerConnection::new(sender, &response_body, Some(Pacer::default())))
    }

    pub(super) async fn connect_for(&self, to: SocketAddr, class: Class) -> Result<ServerConnection, Failed> {
        if class.is_remote() { self.connect_remote(to).await } else { self.connect_local(to, class).await }
    }

    /// Whether a new connection carries the greeting, but no message that fills a packet.
    pub(crate) async fn loses_large_packets(&self, to: SocketAddr) -> bool {
        let Ok(ServerConnection { mut sender, paths, .. }) = self.connect(to).await else { return false };
        let echo = async {
            let response = post(&mut sender, rpc::ECHO, full(vec![0; MESSAGE_MAX].into())).await.ok()?;
            whole(response.into_body(), MESSAGE_MAX).await.ok()
        };
        paths.serve(rpc::ECHO) && tokio::time::timeout(KEEP_ALIVE, echo).await.is_err()
    }

    /// Requests a certificate, which an agent may do before it has one.
    pub async fn certificate(&self, to: SocketAddr, message: &AskedCertificate) -> Result<Bytes, Failed> {
        let mut sender = self.open(Class::Short, self.tls.connect_from(self.source, to, true)).await?;
        first_request(&mut sender, request("/certificate", full(rpc::encode(message))), ENROLMENT_TIMEOUT).await
    }

    /// Requests the settings that an agent lacks.
    pub async fn settings(&self, to: SocketAddr, message: &AskedSettings) -> Result<String, Failed> {
        self.settings_for(to, message, None).await
    }

    /// As [`Client::settings`], for a machine that the servers recognize when it retries.
    pub(crate) async fn settings_for(
        &self,
        to: SocketAddr,
        message: &AskedSettings,
        machine: Option<Uuid>,
    ) -> Result<String, Failed> {
        let mut request = request("/settings", full(rpc::encode(message)));
        if let Some(machine) = machine.and_then(|id| id.to_string().try_into().ok()) {
            request.headers_mut().insert(rpc::MACHINE, machine);
        }
        let mut sender = self.open(Class::Short, self.tls.connect_from(self.source, to, true)).await?;
        let response_body = first_request(&mut sender, request, ENROLMENT_TIMEOUT).await?;
        String::from_utf8(response_body.into()).or(Err(Failed::Lost))
    }

    /// Begins HTTP/2 on a new connection.
    async fn open(
        &self,
        class: Class,
        connect: impl Future<Output = Result<Box<dyn tls::Stream>, ConnectError>>,
    ) -> Result<Sender, Failed> {
        let permit = Arc::downgrade(&self.permit.load());
        let (timeout, frame_max) = match class {
            Class::Remote => (SILENCE_MAX, pacing::SLICE),
            Class::Own => (CONNECT_TIMEOUT + self.timeout_extension(class), pacing::SLICE),
            _ => (CONNECT_TIMEOUT, SLICE_MAX),
        };
        let stream = match tokio::time::timeout(timeout, connect).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(ConnectError::Unreachable(_))) | Err(_) => return Err(Failed::NotSent),
            Ok(Err(error)) => return Err(Failed::Refused(error.to_string())),
        };
        let handshake = hyper::client::conn::http2::Builder::new(task::Executor)
            .timer(TokioTimer::new())
            .keep_alive_interval(if class == Class::Own { OWN_KEEP_ALIVE } else { KEEP_ALIVE })
            .keep_alive_timeout(if class.is_remote() {
                REMOTE_PING_TIMEOUT
            } else {
                KEEP_ALIVE + self.timeout_extension(class)
            })
            // The many idle connections of client agents are left to TCP, whose probes wake no process.
            .keep_alive_while_idle(self.engine().is_some())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(u32::try_from(frame_max).ok())
            // Many callers may give up at once; responses that still arrive for them are no fault of the server.
            .max_concurrent_reset_streams(CALLS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(TokioIo::new(RevocableStream { stream, permit }))
            .await;
        let Ok((sender, connection)) = handshake else { return Err(Failed::NotSent) };
        task::spawn(connection);
        Ok(sender)
    }

    /// Sends a request and waits for the response, at most `timeout`. Of several paths, the first that the server has is used.
    async fn send(
        &self,
        to: SocketAddr,
        class: Class,
        requests: &[Candidate<'_>],
        timeout: Duration,
    ) -> Result<Bytes, Failed> {
        let receive = async |body| whole(body, CALL_MAX).await.or(Err(Failed::Lost));
        self.exchange(to, class, requests, timeout, receive).await
    }

    /// As [`Client::send`], with `receive` for the body of the response.
    pub(super) async fn exchange<T, F: Future<Output = Result<T, Failed>>>(
        &self,
        to: SocketAddr,
        class: Class,
        requests: &[Candidate<'_>],
        timeout: Duration,
        receive: impl FnOnce(Incoming) -> F,
    ) -> Result<T, Failed> {
        let exchange = async {
            let Exchange { response, deadline, _pooled } = match self.begin(to, class, requests, timeout).await? {
                Some(exchange) => exchange,
                None => Box::pin(self.begin(to, Class::Short, requests, timeout)).await?.ok_or(Failed::NotSent)?,
            };
            let complete = async {
                let known = self.state.get().filter(|_| !class.is_remote()).map(|state| state.servers());
                if let Some((known, ms)) = known.zip(header(&response, rpc::RETRY_AFTER)) {
                    known.set_retry_after(Duration::from_millis(ms), clock::now());
                }
                if response.status() != StatusCode::OK {
                    return Err(refusal(response).await);
                }
                if let Some(known) = known {
                    known.responded(to, header(&response, rpc::LEADER), clock::now());
                }
                receive(response.into_body()).await
            };
            tokio::time::timeout(clock::time_until(deadline), complete).await.unwrap_or(Err(Failed::Lost))
        };
        exchange.await.inspect_err(|failed| self.record_failure(to, failed))
    }

    /// Sends a request, and waits for the head of its response. `None`: the request or the response is too large for
    /// [`Class::Own`], or would wait there behind a large update.
    async fn begin(
        &self,
        to: SocketAddr,
        class: Class,
        requests: &[Candidate<'_>],
        timeout: Duration,
    ) -> Result<Option<Exchange>, Failed> {
        let pooled = self.pool.get(to, class);
        let ServerConnection { mut sender, paths: served, pacer, is_congested } =
            self.connected(&pooled, to, class).await?;
        let Some((path, body)) = requests.iter().find(|(path, _)| served.serve(path)) else {
            let paths: Vec<_> = requests.iter().map(|(path, _)| *path).collect();
            return Err(Failed::Refused(format!(
                "the server at {to} is of an older release without {}: upgrade it",
                paths.join(" or ")
            )));
        };
        let body = body();
        if class == Class::Own && (body.len() > SHARED_BODY_MAX || is_congested.load(Ordering::Relaxed)) {
            return Ok(None);
        }
        sender.ready().await.or(Err(Failed::NotSent))?;
        let body = match pacer {
            Some(pacer) => Payload::new(pacer.pace([body, Bytes::new()])),
            None => full(body),
        };
        let timeout = timeout + self.timeout_extension(class);
        let deadline = clock::now() + timeout;
        let response = tokio::time::timeout(timeout, post(&mut sender, path, body)).await.or(Err(Failed::Lost))?;
        let response = response.map_err(|error| failure(&error))?;
        let is_too_large = class == Class::Own && response.status() == StatusCode::PAYLOAD_TOO_LARGE;
        Ok((!is_too_large).then_some(Exchange { response, deadline, _pooled: pooled }))
    }

    /// Waits until a connection of the pool is open.
    pub(super) async fn connected(
        &self,
        pooled: &PooledConnection,
        to: SocketAddr,
        class: Class,
    ) -> Result<ServerConnection, Failed> {
        // Boxed, since it is rare and large.
        pooled.get_or_init(|| Box::pin(self.connect_for(to, class))).await.clone()
    }

    fn record_failure(&self, to: SocketAddr, failed: &Failed) {
        if *failed == Failed::Lost {
            self.response_lost.notify_one();
        }
        if let Some(state) = self.state.get()
            && !matches!(failed, Failed::Refused(_))
        {
            state.servers().failed(to, clock::now());
        }
    }

    /// Reads the response to a call. A very large one first waits for memory, while flow control holds it at the server.
    async fn receive(&self, length: u64, body: impl Body<Data = Bytes>) -> Result<Bytes, Failed> {
        let length = usize::try_from(length).ok().filter(|length| *length <= CALL_MAX);
        let length = length.ok_or(Failed::Lost)?;
        let reservation = self.responses.reserve(if length < BULK { 0 } else { length }).await;
        let body = read_into(Vec::with_capacity(length), body, CALL_MAX).await.or(Err(Failed::Lost))?;
        Ok(reservation.cover(body))
    }

    /// Sends an encoded request; `None` if the server lacks the path.
    pub(crate) async fn request(
        &self,
        to: SocketAddr,
        path: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Option<Bytes>, Failed> {
        let class = self.class_of(path);
        let pooled = self.pool.get(to, class);
        if !self.connected(&pooled, to, class).await?.paths.serve(path) {
            return Ok(None);
        }
        let requests: [Candidate<'_>; 1] = [(path, &|| body.clone())];
        if class != Class::Remote {
            return self.send(to, class, &requests, timeout).await.map(Some);
        }
        // The body has no timeout: the caller gives up when the server is silent.
        let body = tokio::select! {
            response = self.exchange(to, class, &requests, timeout, async |body| Ok(body)) => response?,
            never = async { Box::pin(self.probe_separately(to)).await }, if body.len() > pacing::SLICE => match never {},
        };
        let length = body.size_hint().lower();
        let body = body.map_frame(|frame| {
            self.received_from(to);
            frame
        });
        self.receive(length, body).await.map(Some)
    }

    fn received_from(&self, server: SocketAddr) {
        if let Some(state) = self.state.get() {
            state.federation().received_from(server, clock::now());
        }
    }

    /// A server sends nothing while it receives an upload, and the usual probes wait behind that.
    async fn probe_separately(&self, to: SocketAddr) -> Infallible {
        let probe: [Candidate<'_>; 1] = [(wan::REQUEST, &|| rpc::encode(&wan::Request::Probe))];
        loop {
            tokio::time::sleep(SILENCE_MAX / 6).await;
            if self.send(to, Class::RemoteProbe, &probe, SILENCE_MAX).await.is_ok() {
                self.received_from(to);
            }
        }
    }

    /// Forwards a call.
    pub async fn call(&self, to: SocketAddr, forwarded: &Forwarded, blocking: bool) -> Result<Answered, Failed> {
        let class = if blocking { Class::Waiting } else { Class::Short };
        let timeout = Duration::from_millis(forwarded.budget_ms);
        let response_body = self
            .exchange(to, class, &[("/call", &|| rpc::encode(forwarded))], timeout, |body| {
                self.receive(body.size_hint().lower(), body)
            })
            .await?;
        rpc::decode_answered(&response_body).or(Err(Failed::Lost))
    }

    /// Forwards a command.
    pub async fn submit(&self, to: SocketAddr, submission: &Submission) -> Result<Submitted, Failed> {
        let timeout = Duration::from_millis(submission.budget_ms);
        let with_token = || rpc::encode(&(submission, &submission.token));
        let requests: [Candidate<'_>; 2] = [("/submit/2", &with_token), ("/submit", &|| rpc::encode(submission))];
        let response_body = self.send(to, self.own_class(), &requests, timeout).await?;
        rpc::decode(&response_body).or(Err(Failed::Lost))
    }

    /// Resolves a token at a server.
    pub async fn identify(&self, to: SocketAddr, secret: &str, timeout: Duration) -> Result<Told, Failed> {
        let response_body =
            self.send(to, self.own_class(), &[("/identify", &|| rpc::encode(&secret))], timeout).await?;
        rpc::decode(&response_body).or(Err(Failed::Lost))
    }

    /// Fetches a view of the catalog; `None` if it still has the fingerprint in the request.
    ///
    /// # Errors
    /// [`Failed`]; also when the view does not decode.
    pub async fn part(&self, to: SocketAddr, message: &AskedPart, timeout: Duration) -> Result<Option<Store>, Failed> {
        let AskedPart { scope, known, token: _, current } = message;
        let with_token = || rpc::encode(message);
        let without_token = || rpc::encode(scope);
        let candidates: [Candidate<'_>; 3] =
            [("/part/current", &with_token), ("/part/3", &with_token), ("/part", &without_token)];
        let candidates = if *current { &candidates[..] } else { &candidates[1..] };
        let response_body = self.send(to, self.own_class(), candidates, timeout).await?;
        rpc::read_part(&response_body, *known)
    }

    /// Sends a bootstrap message. A lost one is made up for by the next.
    pub async fn bootstrap(&self, to: SocketAddr, message: &BootstrapMessage) -> Result<(), Failed> {
        self.send(to, Class::Short, &[("/bootstrap", &|| message.encode())], CONNECT_TIMEOUT).await.map(drop)
    }
}

/// Decides whether a failed request may have had an effect. It had none if hyper cancelled it before sending, or if a
/// stopping server refused it with GOAWAY.
fn failure(error: &hyper::Error) -> Failed {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    let is_unread =
        |cause: &h2::Error| cause.is_go_away() && cause.is_remote() && cause.reason() == Some(h2::Reason::NO_ERROR);
    if error.is_canceled() || cause.is_some_and(is_unread) { Failed::NotSent } else { Failed::Lost }
}

fn header<T: FromStr>(response: &Response<Incoming>, name: &str) -> Option<T> {
    response.headers().get(name)?.to_str().ok()?.parse().ok()
}

/// The response to the first request on a connection.
async fn first_request(sender: &mut Sender, request: Request<Payload>, timeout: Duration) -> Result<Bytes, Failed> {
    first_response(tokio::time::timeout(timeout, sender.send_request(request)).await.or(Err(Failed::NotSent))?).await
}

async fn first_response(response: hyper::Result<Response<Incoming>>) -> Result<Bytes, Failed> {
    let response = response.or(Err(Failed::NotSent))?;
    if response.status() != StatusCode::OK {
        return Err(refusal(response).await);
    }
    whole(response.into_body(), FIRST_RESPONSE_MAX).await.or(Err(Failed::Lost))
}

/// Why a server refuses a request.
pub(super) async fn refusal(response: Response<Incoming>) -> Failed {
    let reason = whole(response.into_body(), REASON_MAX).await.unwrap_or_default();
    Failed::Refused(String::from_utf8_lossy(&reason).into_owned())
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
