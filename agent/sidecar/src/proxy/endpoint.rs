//! The connections to one instance. They close when the instance has left the list and its last request has ended.

use super::body::Body;
use super::stream::Stream;
use super::tls::Peer;
use super::{CONNECTION_WINDOW, HEADER_BYTES_MAX, STREAM_WINDOW};
use crate::balancer::Address;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use lictor_base::cause::cause;
use lictor_base::time::Instant;
use lictor_runtime::http::HEADERS_MAX;
use lictor_runtime::net::dial;
use lictor_runtime::os::clock;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

/// Long enough for one retransmitted SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request fails if it meets the server's closing of an idle connection, which many servers do after 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Proxies keep idle connections much longer, and a new one costs a handshake.
const TLS_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const IDLE_MAX: usize = 1024;
/// Detects machines that vanish without closing their connections.
pub(crate) const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(5));
/// Keepalive does not probe while data is unacknowledged. Only for HTTP/2, where a slow reader does not stall the socket.
#[cfg(target_os = "linux")]
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// Streams per HTTP/2 connection. RFC 9113 recommends that servers allow at least this many.
const STREAMS_MAX: usize = 100;

/// How connections to the instances of an upstream are opened.
#[derive(Clone)]
pub(crate) struct Connector {
    /// Includes the TLS handshake.
    pub(crate) timeout: Duration,
    pub(crate) tls: Option<Arc<Peer>>,
}

impl Default for Connector {
    fn default() -> Self {
        Self { timeout: CONNECT_TIMEOUT, tls: None }
    }
}

pub(crate) struct Endpoint {
    pub(crate) address: Address,
    connector: Connector,
    pool: Mutex<Pool>,
    /// Held while an HTTP/2 connection is opened, so that concurrent requests share it.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Pool {
    /// With the time since which they are idle, oldest first.
    idle: Vec<(http1::SendRequest<Body>, Instant)>,
    /// Each stream in progress holds a reference.
    multiplexed: Vec<Arc<http2::SendRequest<Body>>>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {address}: {}", cause(.source))]
pub(super) struct ConnectError {
    address: Address,
    source: io::Error,
}

pub(super) enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(Arc<http2::SendRequest<Body>>),
}

impl Sender {
    pub(super) async fn send(
        &mut self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Body>>> {
        match self {
            Self::Http1(sender) => sender.try_send_request(request).await,
            Self::Http2(sender) => http2::SendRequest::clone(sender).try_send_request(request).await,
        }
    }
}

impl Endpoint {
    pub(crate) fn new(address: Address, connector: Connector) -> Self {
        Self { address, connector, pool: Mutex::default(), opening: tokio::sync::Mutex::default() }
    }

    pub(super) async fn connect(&self) -> Result<Stream, ConnectError> {
        self.with_timeout(self.open_stream()).await
    }

    /// An open connection that can take a request now.
    pub(super) fn reuse(&self, version: Version) -> Option<Sender> {
        let mut pool = self.pool();
        if version == Version::HTTP_2 {
            let has_room = |sender: &&Arc<_>| Arc::strong_count(sender) <= STREAMS_MAX;
            return pool
                .multiplexed
                .iter()
                .filter(|sender| !sender.is_closed())
                .find(has_room)
                .cloned()
                .map(Sender::Http2);
        }
        // A connection may still be sending the body of its last request.
        let position = pool.idle.iter().rposition(|(sender, _)| sender.is_ready())?;
        Some(Sender::Http1(pool.idle.remove(position).0))
    }

    pub(super) async fn open(&self, version: Version) -> Result<Sender, ConnectError> {
        match version {
            Version::HTTP_2 => self.with_timeout(self.open_http2()).await,
            _ => self.with_timeout(self.open_http1()).await.map(Sender::Http1),
        }
    }

    /// Takes a connection back after its response.
    pub(super) fn recycle(&self, sender: Sender) {
        if let Sender::Http1(sender) = sender
            && !sender.is_closed()
        {
            let mut pool = self.pool();
            if pool.idle.len() < IDLE_MAX {
                pool.idle.push((sender, clock::now()));
            }
        }
    }

    /// One HTTP/2 connection stays open.
    pub(super) fn close_idle(&self) {
        let (now, mut pool) = (clock::now(), self.pool());
        let limit = if self.connector.tls.is_some() { TLS_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
        pool.idle.retain(|(sender, since)| !sender.is_closed() && now.since(*since) < limit);
        let mut is_first = true;
        pool.multiplexed
            .retain(|sender| !sender.is_closed() && (std::mem::take(&mut is_first) || Arc::strong_count(sender) > 1));
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn with_timeout<T>(&self, open: impl Future<Output = io::Result<T>>) -> Result<T, ConnectError> {
        let result =
            timeout(self.connector.timeout, open).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        result.map_err(|source| ConnectError { address: self.address.clone(), source })
    }

    async fn open_stream(&self) -> io::Result<Stream> {
        let stream = dial::host(&self.address.host, self.address.port).await?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        match &self.connector.tls {
            Some(peer) => Box::pin(peer.connect(stream)).await,
            None => Ok(Stream::Plain(stream)),
        }
    }

    async fn open_http1(&self) -> io::Result<http1::SendRequest<Body>> {
        let stream = TokioIo::new(self.open_stream().await?);
        let (sender, connection) =
            http1::Builder::new().max_headers(HEADERS_MAX).handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    async fn open_http2(&self) -> io::Result<Sender> {
        let _opening = self.opening.lock().await;
        if let Some(sender) = self.reuse(Version::HTTP_2) {
            return Ok(sender);
        }
        let stream = self.open_stream().await?;
        #[cfg(target_os = "linux")]
        SockRef::from(stream.socket()).set_tcp_user_timeout(Some(ACKNOWLEDGEMENT_TIMEOUT))?;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let sender = Arc::new(sender);
        self.pool().multiplexed.push(Arc::clone(&sender));
        Ok(Sender::Http2(sender))
    }
}
