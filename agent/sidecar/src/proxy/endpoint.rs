//! The connections to one instance. They close when the instance has left the list and its last request has ended.

use super::body::Body;
use super::connections::{Connections, Owner};
use super::names::Name;
use super::names::gateway::{self, VisitorError};
use super::private::PrivateConnection;
use super::stream::Stream;
use super::threads;
use super::tls::Peer;
use super::visitors::{REQUEST_COST, Wait};
use super::{CONNECTION_WINDOW, HEADER_BYTES_MAX, KeepAlive, STREAM_WINDOW};
use crate::balancer::{Address, Fault};
use crate::options::UpstreamOptions;
use crate::os;
use crate::settings::{Protocol, UpstreamSpec};
use crate::traffic::Failure;
use crate::upstream::{Lease, Upstream};
use futures_util::future::Either;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use lictor_base::cause::cause;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_runtime::limits::HEADERS_MAX;
use lictor_runtime::net::dial;
use lictor_runtime::net::request_first::RequestFirst;
use lictor_runtime::os::socket::limit_unsent;
use lictor_runtime::os::{clock, exhaustion};
use socket2::{SockRef, TcpKeepalive};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::ThreadId;
use std::time::Duration;
use tokio::time::timeout;

const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of cancelled HTTP/2 streams that a connection remembers, to ignore their late frames.
const CANCELLED_MAX: usize = 4096;
const SETTINGS_WAIT: Duration = Duration::from_secs(1);
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(1);
const IDLE_MAX: usize = 1024;
/// Detects machines that vanish without closing their connections.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(5));
/// How long sent data may stay unacknowledged, which TCP keepalive does not cover. Only for HTTP/2, where a slow reader
/// does not stall the socket.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// Streams per HTTP/2 connection, unless the instance allows fewer.
const STREAMS_MAX: usize = 80;
// h2's limit on unread frames must suffice for all streams, even if each frame is an empty gRPC message (5 bytes).
const _: () = assert!(STREAMS_MAX * (STREAM_WINDOW as usize / 5) * (256 - 5) < CONNECTION_WINDOW as usize / 2);

/// What the endpoints of an upstream have in common.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) spec: UpstreamSpec,
    /// The name that was requested at `-http-proxy`; `None` for any other upstream.
    pub(crate) name: Option<Name>,
    /// The local addresses that lead to this upstream.
    pub(crate) listeners: Vec<SocketAddr>,
    pub(crate) options: UpstreamOptions,
    pub(crate) tls: Option<Arc<Peer>>,
    pub(crate) connections: Arc<Connections>,
}

impl Connector {
    /// The connector for an instance that has no proxy, in an upstream of the mesh.
    pub(crate) fn direct(&self) -> Self {
        Self { tls: None, options: UpstreamOptions { keep_alive: KeepAlive::Server, ..self.options }, ..self.clone() }
    }

    /// Whether two connectors can share connections. A host outside the catalog gets a new connector per request.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (self.options.is_passthrough && self.options == other.options)
    }
}

pub(crate) struct Endpoint {
    pub(crate) address: Address,
    pub(super) connector: Arc<Connector>,
    removal: Mutex<Option<Removal>>,
    pool: Mutex<Pool>,
}

/// A running `-removal-timeout`.
#[derive(Clone, Copy)]
struct Removal {
    since: Instant,
    /// Whether the instance was drained. This stays set after the deregistration that follows.
    is_drain: bool,
}

/// Returns the instance's current `SETTINGS_MAX_CONCURRENT_STREAMS`, or 0 if it is unknown.
type StreamLimit = Box<dyn Fn() -> usize + Send + Sync>;

/// Locked while a thread opens an HTTP/2 connection, so that its concurrent requests share the result. Holds the time and
/// cause of the last failure.
type Opening = tokio::sync::Mutex<Option<(Instant, String)>>;

struct IdleConnection {
    sender: http1::SendRequest<Body>,
    since: Instant,
    /// The thread that drives the connection. Only requests on that thread reuse it.
    thread: ThreadId,
}

struct Http2Connection {
    /// Each stream in progress holds a reference.
    sender: Arc<http2::SendRequest<Body>>,
    limit: StreamLimit,
    /// As in [`IdleConnection`].
    thread: ThreadId,
}

impl Http2Connection {
    fn has_room(&self) -> bool {
        let limit = match (self.limit)() {
            0 => STREAMS_MAX,
            known => known.min(STREAMS_MAX),
        };
        !self.sender.is_closed() && Arc::strong_count(&self.sender) <= limit
    }
}

#[derive(Default)]
struct Pool {
    /// HTTP/1 connections, oldest first.
    idle: Vec<IdleConnection>,
    multiplexed: Vec<Http2Connection>,
    openings: HashMap<ThreadId, Arc<Opening>>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {address}: {}", describe(.source))]
pub(super) struct ConnectError {
    address: Address,
    source: io::Error,
}

fn describe(error: &io::Error) -> String {
    exhaustion::of(error).map_or_else(|| cause(error), |resource| format!("this sidecar has run out of {resource}"))
}

impl ConnectError {
    /// Whether the proxy itself lacks a resource. That says nothing about the instance, or about its datacenter.
    pub(super) fn is_shortage(&self) -> bool {
        exhaustion::of(&self.source).is_some()
    }

    /// Ends the failed attempt. The error counts against the instance unless the proxy lacks a resource.
    pub(super) fn report(&self, lease: &mut Lease) {
        if self.is_shortage() { lease.discard() } else { lease.failed(Fault::Connect) }
    }

    pub(super) fn failure(&self) -> Failure {
        if self.is_shortage() { Failure::Shortage } else { Failure::Attempt(Fault::Connect, self.address.clone()) }
    }

    pub(super) fn status(&self) -> StatusCode {
        match self.source.get_ref() {
            Some(cause) if cause.is::<VisitorError>() => StatusCode::FORBIDDEN,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

pub(super) enum Sender {
    Http1(http1::SendRequest<Body>),
    Private(PrivateConnection, Owner),
    Http2(Arc<http2::SendRequest<Body>>),
}

pub(super) fn configure(socket: &SockRef<'_>) -> io::Result<()> {
    // Limit unsent data: with megabytes waiting in the socket, a slow reader would look idle.
    limit_unsent(socket, 128 << 10);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&KEEPALIVE)
}

/// Whether `address` leads to one of the proxy's own listeners, so that connecting would cause a loop.
pub(crate) fn is_own_listener(address: SocketAddr, listeners: &[SocketAddr]) -> bool {
    let ip = address.ip().to_canonical();
    // A wildcard listener covers every local address, and only a local address can be bound.
    listeners.iter().filter(|listen| listen.port() == address.port()).any(|listen| {
        ip == listen.ip().to_canonical() || (listen.ip().is_unspecified() && UdpSocket::bind((ip, 0)).is_ok())
    })
}

impl Sender {
    /// Reserves an HTTP/1 connection for one client connection, so that it never enters the shared pool.
    pub(super) fn into_private(self, owner: &Owner, has_login: bool) -> Self {
        match self {
            Self::Http1(sender) => Self::Private(PrivateConnection { sender, has_login }, owner.clone()),
            Self::Private(mut connection, owner) => {
                connection.has_login |= has_login;
                Self::Private(connection, owner)
            }
            Self::Http2(_) => self,
        }
    }

    #[expect(clippy::result_large_err, reason = "hyper returns a request that it has not sent")]
    pub(super) fn send(
        &mut self,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Request<Body>>>> + use<> {
        match self {
            Self::Http1(sender) | Self::Private(PrivateConnection { sender, .. }, _) => {
                Either::Left(sender.try_send_request(request))
            }
            Self::Http2(sender) => Either::Right(http2::SendRequest::clone(sender).try_send_request(request)),
        }
    }
}

impl Endpoint {
    pub(crate) fn new(address: Address, connector: Arc<Connector>) -> Self {
        Self { address, connector, removal: Mutex::default(), pool: Mutex::default() }
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.connector.tls.is_some()
    }

    /// Whether the instance has been drained or replaced for longer than `-removal-timeout`. It is searched by address,
    /// since one that has returned has a new `Endpoint`, and in the mesh perhaps a new `Upstream`.
    pub(super) fn is_overdue(&self, upstreams: &[Arc<Upstream>], now: Instant) -> bool {
        let Connector { spec, name, options, .. } = &*self.connector;
        let related = || upstreams.iter().filter(|upstream| upstream.name() == name.as_ref());
        let own = || related().filter(|upstream| upstream.spec == *spec);
        let mut removal = lock(&self.removal);
        let earlier = removal.take();
        if own().any(|upstream| upstream.lists(&self.address)) {
            return false;
        }

        let is_drain =
            earlier.is_some_and(|earlier| earlier.is_drain) || own().any(|upstream| upstream.drains(&self.address));
        // Failover targets share the local port. With HTTP, so do routes to other services, which do not count.
        let has_successor = related().any(|other| {
            other.spec.listen == spec.listen
                && (spec.protocol == Protocol::Tcp || other.spec.service == spec.service)
                && other.has_healthy()
        });
        if !is_drain && !has_successor {
            return false;
        }

        let since = earlier.map_or(now, |earlier| earlier.since);
        *removal = Some(Removal { since, is_drain });
        now.since(since) >= options.removal_timeout
    }

    pub(super) async fn connect(self: &Arc<Self>, limit: Duration) -> Result<Stream, ConnectError> {
        self.with_timeout(limit, self.open_stream()).await
    }

    /// An open connection that can take a request now.
    pub(super) fn reuse(
        &self,
        version: Version,
        is_repeatable: bool,
        has_login: bool,
        owner: &Owner,
    ) -> Option<Sender> {
        if version == Version::HTTP_2 {
            return self.reuse_http2();
        }
        if let Some(connection) = owner.pool().take(self, is_repeatable, has_login) {
            return Some(Sender::Private(connection, owner.clone()));
        }
        let mut pool = self.pool();
        let thread = threads::current();
        // A connection may still be sending the body of its last request.
        let position = pool.idle.iter().rposition(|idle| idle.thread == thread && idle.sender.is_ready())?;
        let is_usable = is_repeatable
            || self.connector.options.keep_alive.is_safe_after(clock::now().since(pool.idle[position].since));
        is_usable.then(|| Sender::Http1(pool.idle.remove(position).sender))
    }

    fn reuse_http2(&self) -> Option<Sender> {
        let thread = threads::current();
        let pool = self.pool();
        let open = pool.multiplexed.iter().find(|connection| connection.thread == thread && connection.has_room());
        open.map(|connection| Sender::Http2(Arc::clone(&connection.sender)))
    }

    pub(super) async fn open(self: &Arc<Self>, version: Version, limit: Duration) -> Result<Sender, ConnectError> {
        match version {
            Version::HTTP_2 => {
                self.open_http2(limit).await.map_err(|source| ConnectError { address: self.address.clone(), source })
            }
            _ => self.with_timeout(limit, self.open_http1()).await.map(Sender::Http1),
        }
    }

    /// Takes a connection back after its response.
    pub(super) fn recycle(&self, sender: Sender) {
        match sender {
            Sender::Http1(sender) if !sender.is_closed() => {
                let mut pool = self.pool();
                if pool.idle.len() < IDLE_MAX {
                    pool.idle.push(IdleConnection { sender, since: clock::now(), thread: threads::current() });
                }
            }
            Sender::Private(connection, owner) => {
                owner.pool().put(self, connection, owner.hold(REQUEST_COST, Wait::Nothing))
            }
            Sender::Http1(_) | Sender::Http2(_) => {}
        }
    }

    /// Closes the connections that have been idle for too long. One HTTP/2 connection of each thread stays open.
    pub(crate) fn close_idle(&self) {
        let now = clock::now();
        let mut pool = self.pool();
        let limit = self.connector.options.keep_alive.idle_timeout();
        pool.idle.retain(|idle| !idle.sender.is_closed() && now.since(idle.since) < limit);
        let mut threads = HashSet::new();
        pool.multiplexed.retain(|Http2Connection { sender, thread, .. }| {
            !sender.is_closed() && (threads.insert(*thread) || Arc::strong_count(sender) > 1)
        });
    }

    /// Closes all HTTP/1 connections that have no request.
    pub(crate) fn clear_pool(&self) {
        self.pool().idle.clear();
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        lock(&self.pool)
    }

    async fn with_timeout<T>(
        &self,
        limit: Duration,
        open: impl Future<Output = io::Result<T>>,
    ) -> Result<T, ConnectError> {
        let result = timeout(limit, open).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        result.map_err(|source| ConnectError { address: self.address.clone(), source })
    }

    async fn open_stream(self: &Arc<Self>) -> io::Result<Stream> {
        let Connector { spec, listeners, options, tls, connections, .. } = &*self.connector;
        let Address { host, port } = &self.address;
        let addresses = dial::addresses(host, *port).await?;
        // Check before connecting, or the status would show a gateway's external client which ports are open.
        if options.is_for_visitor {
            addresses.iter().try_for_each(|address| gateway::check_address(address.ip())).map_err(io::Error::other)?;
        }
        if connections.visitors.is_some() {
            let policy = connections.dial_policy.load();
            let check =
                |address: &SocketAddr| policy.check(tls.is_none().then_some(&spec.service), &self.address, *address);
            addresses.iter().try_for_each(check).map_err(io::Error::other)?;
        }

        // With TLS, do not reset on close: that could discard the alert of a failed handshake.
        let stream = if tls.is_some() { dial::any(&addresses).await } else { dial::any_with_reset(&addresses).await }?;
        configure(&SockRef::from(&stream))?;
        if listeners.iter().any(|listen| listen.port() == *port) && is_own_listener(stream.peer_addr()?, listeners) {
            return Err(io::Error::other("it is this proxy's own address"));
        }

        let stream = match tls {
            Some(peer) => Box::pin(peer.connect(stream)).await?,
            None if options.is_passthrough => return Ok(Stream::plain_with_reset(stream)),
            None => Stream::plain_with_reset(stream),
        };
        Ok(stream
            .watched(connections, if options.removal_timeout.is_zero() { Weak::new() } else { Arc::downgrade(self) }))
    }

    async fn open_http1(self: &Arc<Self>) -> io::Result<http1::SendRequest<Body>> {
        let mut stream = self.open_stream().await?;
        stream.set_reset_on_close(true);
        stream.ignores_write_errors = true;
        let stream = TokioIo::new(RequestFirst::new(stream));
        let mut builder = http1::Builder::new();
        builder.max_headers(HEADERS_MAX);
        // Accept both obsolete forms, which a proxy must normalize (RFC 9112, sections 5.1 and 5.2).
        builder.allow_spaces_after_header_name_in_responses(true).allow_obsolete_multiline_headers_in_responses(true);
        if self.connector.options.is_passthrough {
            // Some servers accept only the spelling that most clients use.
            builder.title_case_headers(true).preserve_header_case(true);
            // Safe only on a private connection: on a shared one, a misread response could reach another client.
            builder.ignore_invalid_headers_in_responses(true);
        }
        let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    async fn open_http2(self: &Arc<Self>, connect_timeout: Duration) -> io::Result<Sender> {
        let started = clock::now();
        let opening = Arc::clone(self.pool().openings.entry(threads::current()).or_default());
        let mut failure = opening.lock().await;
        if let Some(sender) = self.reuse_http2() {
            return Ok(sender);
        }
        if let Some((_, cause)) = failure.as_ref().filter(|(at, _)| *at > started) {
            return Err(io::Error::other(cause.clone()));
        }

        let mut stream = self.connect(connect_timeout).await.map_err(|error| {
            // Share the error with waiting requests, unless a local resource ran out: as a string, that would count
            // against the instance.
            *failure = (!error.is_shortage()).then(|| (clock::now(), cause(&error.source)));
            error.source
        })?;
        stream.set_reset_on_close(false);
        os::tcp::set_acknowledgement_timeout(&SockRef::from(stream.socket()), ACKNOWLEDGEMENT_TIMEOUT)?;

        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(Some(self.connector.options.ping_interval).filter(|interval| !interval.is_zero()))
            .keep_alive_timeout(self.connector.options.ping_interval.min(PING_TIMEOUT))
            // Frames that cross a cancellation are legal (RFC 9113, section 5.1), and must not end other clients' streams.
            .max_concurrent_reset_streams(CANCELLED_MAX)
            .max_local_error_reset_streams(None)
            .initial_max_send_streams(0)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;

        // Share the connection to read its stream limit, since hyper reports no change of that.
        let connection = Arc::new(Mutex::new(connection));
        let shared = Arc::downgrade(&connection);
        let limit = move || shared.upgrade().map_or(0, |connection| lock(&connection).current_max_send_streams());
        tokio::spawn(std::future::poll_fn(move |context| Pin::new(&mut *lock(&connection)).poll(context)));

        // Wait briefly for the instance's SETTINGS. If it is too busy to send them, requests queue in the connection.
        let deadline = clock::now() + SETTINGS_WAIT;
        while limit() == 0 && clock::now() < deadline {
            if sender.is_closed() {
                return Err(io::Error::other("it has closed the connection at once, or does not speak HTTP/2"));
            }
            tokio::time::sleep(SETTINGS_POLL_INTERVAL).await;
        }

        let sender = Arc::new(sender);
        let connection =
            Http2Connection { sender: Arc::clone(&sender), limit: Box::new(limit), thread: threads::current() };
        self.pool().multiplexed.push(connection);
        Ok(Sender::Http2(sender))
    }
}
