//! The transport of subscriptions: one HTTP/2 request with a stream of frames in each direction. The client's first
//! frame is its token. A connection carries one subscription, and is not used again after it.

use super::client::{Client, post, refusal};
use super::consensus::{BodyItem, QueueBody};
use super::pool::{ConnectionPool, PooledConnection, ServerConnection};
use crate::body::{FrameReader, frame};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_api::rpc::views::{Duplex, Request, SUBSCRIBE, Update};
use lictor_api::rpc::{self, CALL_MAX, Failed, SHARED_BODY_MAX};
use lictor_catalog::Store;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::{self, Sender};

/// Maximum number of queued frames in each direction.
pub(crate) const QUEUE: usize = 16;
/// Maximum time until a server accepts the stream or a frame.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The client's end of a subscription: sends frames to a server and reads the server's frames.
pub struct Stream {
    requests: Sender<BodyItem>,
    responses: FrameReader<Incoming>,
    /// Keeps the connection open.
    connection: ServerConnection,
    _pool_entry: PoolEntry,
}

/// Keeps a connection in the pool for as long as its subscription lasts.
struct PoolEntry {
    pool: Arc<ConnectionPool>,
    /// The connection to remove from the pool on drop. `None` if it may stay there.
    pooled: Option<PooledConnection>,
}

impl Drop for PoolEntry {
    fn drop(&mut self) {
        if let Some(pooled) = &self.pooled {
            self.pool.remove(pooled);
        }
    }
}

impl Duplex<Vec<Request>, (Update, Store)> for Stream {
    /// Sends the requests in one chunk: HTTP/2 treats thousands of unread small frames as an attack.
    async fn send(&mut self, requests: Vec<Request>) -> Result<(), Failed> {
        let chunk = requests.iter().flat_map(|request| frame(&rpc::encode(request))).collect();
        self.requests.send_timeout(BodyItem::Chunk(chunk), TIMEOUT).await.or(Err(Failed::Lost))
    }

    async fn receive(&mut self) -> Result<(Update, Store), Failed> {
        let message = std::future::poll_fn(|context| {
            let next = pin!(self.responses.next()).poll(context);
            let is_congested = next.is_pending() && self.responses.buffered() > SHARED_BODY_MAX / 2;
            self.connection.is_congested.store(is_congested, Ordering::Relaxed);
            next
        });
        let message = message.await.ok().flatten().ok_or(Failed::Lost)?;
        rpc::decode_with_rows(&message).or(Err(Failed::Lost))
    }

    fn buffered(&self) -> usize {
        self.responses.buffered()
    }
}

impl Client {
    pub(crate) async fn subscribe(&self, server: SocketAddr, token: &str) -> Result<Stream, RpcError> {
        let to = ConnectionKey { server, kind: ConnectionKind::Shared };
        let pooled = self.pool.get(to);
        let mut connection = self.connected(&pooled, to).await?.clone();
        let mut entry = PoolEntry { pool: Arc::clone(&self.pool), pooled: Some(pooled) };

        let (requests, queue) = mpsc::channel(QUEUE);
        let body = QueueBody { first: Some(frame(&rpc::encode(&token))), queue, dequeued: Arc::default() };
        let accepted = async {
            let response = post(&mut connection.sender, SUBSCRIBE, body.boxed_unsync()).await.or(Err(Failed::Lost))?;
            if response.status() == StatusCode::OK { Ok(response.into_body()) } else { Err(refusal(response).await) }
        };
        let timeout = TIMEOUT + self.timeout_extension(to.kind);
        let body = tokio::time::timeout(timeout, accepted).await.unwrap_or(Err(RpcError::Lost));
        // After a refusal, keep the connection pooled, so that retries cost a busy server no further handshakes.
        if matches!(body, Err(RpcError::Unserved(_) | RpcError::Denied(_))) {
            entry.pooled = None;
        }

        Ok(Stream { requests, responses: FrameReader::new(body?, CALL_MAX), connection, _pool_entry: entry })
    }
}
