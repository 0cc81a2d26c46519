//! The streams of subscriptions (`runtime/src/rpc/subscription.rs`): ordered, delayed, and held up by partitions as TCP
//! is.

use super::connection::{BALANCER, Connection, Pool};
use super::cpu::MESSAGE;
use super::host::{SimHost, decoded};
use super::rpc::{CONNECT_TIMEOUT, RESEND, Request};
use super::world::{SimEvent, World};
use bytes::Bytes;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_api::rpc::views::{self, Duplex, Update};
use lictor_api::rpc::{self, Failed};
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_dispatch::cache::subscription::Subscriber;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

/// One direction of a stream. An error is its end.
#[derive(Default)]
pub(super) struct Queue {
    frames: VecDeque<Result<Bytes, Failed>>,
    /// How many of `frames` have reached the receiver.
    arrived: usize,
    receiver: Option<Waker>,
}

impl Queue {
    /// The size of the oldest frame in flight.
    pub(super) fn next_size(&self) -> usize {
        self.frames.get(self.arrived).and_then(|frame| frame.as_ref().ok()).map_or(0, Bytes::len)
    }
}

pub(super) type Pipe = Arc<Mutex<Queue>>;

/// The frames that a process has written and the world has not sent yet, each as its destination and its pipe.
pub(super) type Outbox = Arc<Mutex<Vec<(IpAddr, Pipe)>>>;

#[derive(Clone, Default)]
pub(super) struct Pipes {
    requests: Pipe,
    responses: Pipe,
}

impl Pipes {
    /// The server's end.
    pub(super) fn accept(self, host: &SimHost, client: IpAddr) -> StreamEnd {
        StreamEnd {
            peer: client,
            outbox: Arc::clone(&host.outbox),
            outgoing: self.responses,
            incoming: self.requests,
            connection: None,
            _subscription: None,
        }
    }
}

pub(super) struct StreamEnd {
    peer: IpAddr,
    outbox: Outbox,
    outgoing: Pipe,
    incoming: Pipe,
    /// The stream's connection. Behind a load balancer, also the pool from which it is removed when the stream ends.
    connection: Option<(Connection, Option<Pool>)>,
    /// A clone of `SimHost::subscriptions`, which counts this stream. `None` at the server's end.
    _subscription: Option<Arc<()>>,
}

impl StreamEnd {
    fn write(&self, frame: Result<Bytes, Failed>) {
        lock(&self.outgoing).frames.push_back(frame);
        lock(&self.outbox).push((self.peer, Arc::clone(&self.outgoing)));
    }

    async fn read(&self) -> Result<Bytes, Failed> {
        std::future::poll_fn(|context| {
            let mut queue = lock(&self.incoming);
            if queue.arrived == 0 {
                queue.receiver = Some(context.waker().clone());
                return Poll::Pending;
            }
            queue.arrived -= 1;
            Poll::Ready(queue.frames.pop_front().unwrap_or(Err(Failed::Lost)))
        })
        .await
    }
}

impl Drop for StreamEnd {
    fn drop(&mut self) {
        self.write(Err(Failed::Lost));
        if let Some((connection, Some(pool))) = &self.connection {
            pool.remove(connection);
        }
    }
}

impl Duplex<Vec<views::Request>, (Update, Store)> for StreamEnd {
    async fn send(&mut self, requests: Vec<views::Request>) -> Result<(), Failed> {
        for request in &requests {
            self.write(Ok(rpc::encode(request)));
        }
        Ok(())
    }

    async fn receive(&mut self) -> Result<(Update, Store), Failed> {
        rpc::decode_with_rows(&self.read().await?).or(Err(Failed::Lost))
    }
}

impl Duplex<Bytes, views::Request> for StreamEnd {
    async fn send(&mut self, response: Bytes) -> Result<(), Failed> {
        self.write(Ok(response));
        Ok(())
    }

    async fn receive(&mut self) -> Result<views::Request, Failed> {
        decoded(&self.read().await?)
    }
}

impl Subscriber for SimHost {
    type Stream = StreamEnd;

    async fn subscribe(&self, server: SocketAddr, token: &str) -> Result<StreamEnd, RpcError> {
        let pipes = Pipes::default();
        let request = Request::Subscribe { token: token.to_owned(), pipes: pipes.clone() };
        let outbox = Arc::clone(&self.outbox);
        let pool = (server == BALANCER).then(|| self.pool.clone());
        let (server, connection) = self.connect(ConnectionKey { server, kind: ConnectionKind::Shared }).await?;
        let connection = Some((connection, pool));
        let stream = StreamEnd {
            peer: server.ip(),
            outbox,
            outgoing: pipes.requests,
            incoming: pipes.responses,
            connection,
            _subscription: Some(Arc::clone(&self.subscriptions)),
        };
        let extension = self.state.servers().lock().timing().timeout_extension();
        self.send(server, request, Duration::from_nanos(CONNECT_TIMEOUT) + extension).await?.body?;
        Ok(stream)
    }
}

impl World {
    pub(super) fn send_frames(&mut self, from: usize, outbox: &Outbox) {
        for (peer, pipe) in std::mem::take(&mut *lock(outbox)) {
            if let Some(to) = self.node_at(peer) {
                self.charge(from, MESSAGE);
                let added = self.process(from).map_or(Duration::ZERO, |process| lock(&process.host.port_fault).delay);
                let delay = self.net.way(&mut self.rng) + added.as_nanos() as u64;
                self.schedule(self.now + delay, to, SimEvent::Frame { from, pipe });
            }
        }
    }

    /// Delivers the oldest frame in flight, so that the order holds whatever the delays are.
    pub(super) fn deliver_frame(&mut self, node: usize, from: usize, pipe: Pipe) {
        let is_silent = self
            .process(from)
            .is_some_and(|sender| *lock(&sender.host.silent_connections) == Some(ConnectionKind::Shared));
        if is_silent || !self.net.reaches(from, node) || self.net.lost(&mut self.rng) {
            return self.schedule(self.now + RESEND, node, SimEvent::Frame { from, pipe });
        }
        lock(&pipe).arrived += 1;
        if let Some(waker) = lock(&pipe).receiver.take() {
            waker.wake();
        }
        self.poll_woken(node);
    }
}
