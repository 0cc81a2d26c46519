//! Sends consensus messages: over two long-lived streams to each peer, and a new connection for each snapshot. Log
//! entries have their own stream, so that heartbeats do not wait behind them. The streams run on a dedicated thread, so
//! that client requests do not delay them, and a message wakes only that thread.

use super::client::{Client, post};
use super::pool::ServerConnection;
use crate::body::frame;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::os::runtime_thread::RuntimeThread;
use crate::os::task;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame};
use lictor_api::rpc::{self, Failed, Signature};
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_consensus::{EngineId, Envelope, News};
use lictor_core::event::Event;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of messages queued for a slow peer; further ones are dropped, as a network would.
const ENVELOPES_MAX: usize = 4096;
/// Maximum total size of the messages queued for a slow peer.
const ENVELOPES_BYTES_MAX: usize = 128 << 20;
/// Maximum number of queued chunks of a snapshot.
const CHUNKS_MAX: usize = 8;

/// A consensus peer, and whether this is its stream for large messages ([`Envelope::is_bulk`]).
pub(super) type StreamKey = (EngineId, bool);

/// Queue of messages to one peer.
#[derive(Debug)]
pub(super) struct Stream {
    /// Distinguishes this stream from earlier and later ones to the same peer.
    number: u64,
    address: SocketAddr,
    envelopes: mpsc::Sender<BodyItem>,
    /// The total number of bytes that have entered the queue (`queued`) and that have left it (`dequeued`).
    queued: usize,
    dequeued: Arc<AtomicUsize>,
}

impl Stream {
    fn push(&mut self, envelope: Envelope) {
        let queued = self.queued + envelope.size();
        let fits = queued - self.dequeued.load(Ordering::Relaxed) <= ENVELOPES_BYTES_MAX;
        if fits && self.envelopes.try_send(BodyItem::Envelope(envelope)).is_ok() {
            self.queued = queued;
        }
    }
}

impl Client {
    pub(crate) fn start_consensus_thread(&self) -> io::Result<RuntimeThread> {
        let thread = RuntimeThread::start("consensus")?;
        let _ = self.consensus_runtime.set(thread.handle().clone());
        Ok(thread)
    }

    /// Encodes the engine IDs of sender and receiver, with which a stream begins. The address alone is not enough: it
    /// may belong to another engine by now, for example after the server's data directory was emptied.
    fn signature(&self, to: EngineId) -> Bytes {
        rpc::encode(&Signature { from: self.engine().unwrap_or_default(), to })
    }

    /// Queues a message for a peer, or drops it when the peer is slow, as a network would.
    pub(crate) fn envelope(
        self: &Arc<Self>,
        handle: &Arc<Handle>,
        to: EngineId,
        address: SocketAddr,
        envelope: Envelope,
    ) {
        let key = (to, envelope.is_bulk());
        let mut envelopes = lock(&self.envelopes);
        // A broken stream stays in the map during the backoff before the next attempt: messages queued meanwhile are
        // lost.
        if let Some(stream) = envelopes.get_mut(&key).filter(|stream| stream.address == address) {
            stream.push(envelope);
            return;
        }

        let number = self.streams.fetch_add(1, Ordering::Relaxed);
        let (sender, queue) = mpsc::channel(ENVELOPES_MAX);
        let mut stream = Stream { number, address, envelopes: sender, queued: 0, dequeued: Arc::default() };
        let queue =
            QueueBody { first: Some(frame(&self.signature(to))), queue, dequeued: Arc::clone(&stream.dequeued) };
        stream.push(envelope);
        envelopes.insert(key, stream);

        let _context = self.consensus_runtime.get().map(|runtime| runtime.enter());
        task::spawn(Arc::clone(self).run_stream(Arc::clone(handle), key, number, address, queue));
    }

    /// Sends messages to one peer until the stream breaks; the next message then opens a new one.
    async fn run_stream(
        self: Arc<Self>,
        handle: Arc<Handle>,
        key: StreamKey,
        number: u64,
        address: SocketAddr,
        queue: QueueBody,
    ) {
        let peer = key.0;
        let connected = self.connect(address).await;
        if let Err(Failed::Refused(reason)) = &connected {
            tracing::warn!("{address} refused the Raft connection: {reason}");
        }
        if let Ok(ServerConnection { mut sender, .. }) = connected {
            let _ = handle.mailbox.push(Lane::Consensus, Event::Peer { peer, news: News::Reconnected });
            let _ = post(&mut sender, "/letters", queue.boxed_unsync()).await;
        }

        // A backoff, so that not every dropped message dials a dead address again.
        tokio::time::sleep(Duration::from_millis(100)).await;

        {
            let mut envelopes = lock(&self.envelopes);
            // A stream to another address may have replaced this one, and must stay.
            if envelopes.get(&key).is_some_and(|stream| stream.number == number) {
                envelopes.remove(&key);
            }
        }
        let _ = handle.mailbox.push(Lane::Consensus, Event::Peer { peer, news: News::Unreachable });
    }

    /// Sends a message together with a snapshot of the state, and reports the result.
    pub(crate) async fn state(
        self: Arc<Self>,
        handle: Arc<Handle>,
        to: EngineId,
        address: SocketAddr,
        envelope: Envelope,
        store: Store,
    ) {
        let (chunks, queue) = mpsc::channel(CHUNKS_MAX);
        // Encoding a large state takes long, so it runs neither on the state machine's thread nor on the runtime's.
        let encoder = tokio::task::spawn_blocking(move || {
            for chunk in store.chunks() {
                if chunks.blocking_send(BodyItem::Chunk(chunk.into())).is_err() {
                    return;
                }
            }
        });

        let sent = async {
            let ServerConnection { mut sender, .. } = self.connect(address).await?;
            let head = [frame(&self.signature(to)), frame(&envelope.encode())].concat();
            let body = QueueBody { first: Some(head.into()), queue, dequeued: Arc::default() }.boxed_unsync();
            let response = post(&mut sender, "/state", body).await.or(Err(Failed::Lost))?;
            if response.status() == StatusCode::OK { Ok(()) } else { Err(Failed::Lost) }
        }
        .await;
        encoder.abort();

        if let Err(failed) = &sent {
            tracing::warn!(%to, %address, "a snapshot was not delivered: {failed:?}");
        }
        let news = if sent.is_ok() { News::SnapshotArrived } else { News::SnapshotLost };
        // The engine sends nothing to that peer until it gets this event, so it must not be dropped.
        while handle.mailbox.push(Lane::Consensus, Event::Peer { peer: to, news }).is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// An item of a queue. Messages are encoded when they leave it, which saves work on the state machine's thread and copies in
/// the queue.
pub(super) enum BodyItem {
    Envelope(Envelope),
    Chunk(Bytes),
}

/// A body that sends the items of a queue.
pub(super) struct QueueBody {
    pub(super) first: Option<Bytes>,
    pub(super) queue: mpsc::Receiver<BodyItem>,
    /// Bytes that have left the queue.
    pub(super) dequeued: Arc<AtomicUsize>,
}

impl Body for QueueBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        self.queue.poll_recv(context).map(|part| {
            let bytes = match part? {
                BodyItem::Envelope(envelope) => {
                    self.dequeued.fetch_add(envelope.size(), Ordering::Relaxed);
                    frame(&envelope.encode())
                }
                BodyItem::Chunk(bytes) => bytes,
            };
            Some(Ok(Frame::data(bytes)))
        })
    }
}
