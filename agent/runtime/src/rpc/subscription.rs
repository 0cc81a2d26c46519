//! The transport of subscriptions: one HTTP/2 request with a stream of frames in each direction. The client's first
//! frame is its token. A connection carries one subscription, and is not used again after it.

use super::client::{Client, post, refusal};
use super::consensus::{BodyItem, QueueBody};
use super::follow::{self, Feed, FeedAdapter};
use super::pool::{ConnectionPool, PooledConnection, ServerConnection};
use crate::body::{FrameReader, frame};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_api::rpc::views::{Duplex, HOME_SUBSCRIBE, LEGACY_SUBSCRIBE, Request, SUBSCRIBE, Update};
use lictor_api::rpc::{self, CALL_MAX, Failed, SHARED_BODY_MAX};
use lictor_catalog::Store;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::{self, Sender};

/// Maximum number of queued frames in each direction.
pub(crate) const QUEUE: usize = 16;
/// Maximum time until a server accepts the stream or a frame.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);

/// The client's end of a subscription: sends frames to a server and reads the server's frames.
pub struct ClientEnd {
    requests: Sender<BodyItem>,
    responses: FrameReader<Incoming>,
    /// Keeps the connection open.
    connection: ServerConnection,
    /// Present if other requests share it.
    _pool_entry: Option<PoolEntry>,
}

/// Keeps a connection in the pool for as long as its subscription lasts.
struct PoolEntry {
    pool: Arc<ConnectionPool>,
    /// `None` if it may stay there.
    pooled: Option<PooledConnection>,
}

impl Drop for PoolEntry {
    fn drop(&mut self) {
        if let Some(pooled) = &self.pooled {
            self.pool.remove(pooled);
        }
    }
}

impl ClientEnd {
    pub(super) async fn open(
        mut connection: ServerConnection,
        path: &'static str,
        token: &str,
        timeout: Duration,
    ) -> Result<Self, RpcError> {
        let (requests, queue) = mpsc::channel(QUEUE);
        let body = QueueBody { first: Some(frame(&rpc::encode(&token))), queue, dequeued: Arc::default() };
        let accepted = async {
            let response = post(&mut connection.sender, path, body.boxed_unsync()).await.or(Err(Failed::Lost))?;
            if response.status() == StatusCode::OK { Ok(response.into_body()) } else { Err(refusal(response).await) }
        };
        let body = tokio::time::timeout(timeout, accepted).await.unwrap_or(Err(RpcError::Lost))?;
        Ok(Self { requests, responses: FrameReader::new(body, CALL_MAX), connection, _pool_entry: None })
    }

    /// Sends messages in one chunk: HTTP/2 treats thousands of unread small frames as an attack.
    pub(super) async fn write(&self, messages: &[impl Serialize + Sync]) -> Result<(), Failed> {
        let chunk = messages.iter().flat_map(|message| frame(&rpc::encode(message))).collect();
        self.requests.send_timeout(BodyItem::Chunk(chunk), TIMEOUT).await.or(Err(Failed::Lost))
    }

    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Result<(T, Store), Failed> {
        let message = std::future::poll_fn(|context| {
            let next = pin!(self.responses.next()).poll(context);
            let is_congested = next.is_pending() && self.responses.buffered() > SHARED_BODY_MAX / 2;
            self.connection.is_congested.store(is_congested, Ordering::Relaxed);
            next
        });
        let message = message.await.ok().flatten().ok_or(Failed::Lost)?;
        rpc::decode_with_rows(&message).or(Err(Failed::Lost))
    }
}

/// A subscription over the newest path that its server has.
pub enum Stream {
    Subscribe(ClientEnd),
    Follow(FeedAdapter),
}

impl Duplex<Vec<Request>, (Update, Store)> for Stream {
    async fn send(&mut self, requests: Vec<Request>) -> Result<(), Failed> {
        match self {
            Self::Subscribe(stream) => stream.write(&requests).await,
            Self::Follow(feed) => feed.send(requests).await,
        }
    }

    async fn receive(&mut self) -> Result<(Update, Store), Failed> {
        match self {
            Self::Subscribe(stream) => stream.read().await,
            Self::Follow(feed) => feed.receive().await,
        }
    }

    fn buffered(&self) -> usize {
        match self {
            Self::Subscribe(stream) => stream.responses.buffered(),
            Self::Follow(_) => 0,
        }
    }
}

impl Client {
    pub(crate) async fn subscribe(&self, server: SocketAddr, token: &str) -> Result<Stream, RpcError> {
        let to = ConnectionKey { server, kind: ConnectionKind::Shared };
        let pooled = self.pool.get(to);
        let connection = self.connected(&pooled, to).await?.clone();
        let timeout = TIMEOUT + self.timeout_extension(to.kind);
        let mut entry = PoolEntry { pool: Arc::clone(&self.pool), pooled: Some(pooled) };
        if connection.paths.serve(HOME_SUBSCRIBE) {
            let stream = ClientEnd::open(connection, HOME_SUBSCRIBE, token, timeout).await;
            // A busy server must not get another handshake for each attempt.
            if matches!(stream, Err(RpcError::Unserved(_) | RpcError::Denied(_))) {
                entry.pooled = None;
            }
            return Ok(Stream::Subscribe(ClientEnd { _pool_entry: Some(entry), ..stream? }));
        }
        // An earlier release would send large responses beside the heartbeats.
        drop(entry);
        let paths = [SUBSCRIBE, LEGACY_SUBSCRIBE];
        if let Some(path) = paths.into_iter().find(|path| connection.paths.serve(path)) {
            Ok(Stream::Subscribe(ClientEnd::open(connection, path, token, timeout).await?))
        } else if connection.paths.serve(follow::PATH) {
            Ok(Stream::Follow(Feed::open(connection, token).await?.into()))
        } else {
            Err(RpcError::Unsupported { server, path: follow::PATH })
        }
    }
}
