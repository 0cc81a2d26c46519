//! Connects gossip's exchanges over TCP to the state machine, for the LAN and the WAN pool.

use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::net::gossip::{TIMEOUT, exchange};
use crate::telemetry::meter::Metric;
use bytes::Bytes;
use lictor_base::sync::lock;
use lictor_core::event::{Event, WanEvent};
use lictor_gossip::DialError;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// The gossip pool that a socket belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pool {
    Lan,
    Wan,
}

impl Pool {
    pub(crate) const fn packet(self, from: SocketAddr, bytes: Bytes) -> Event {
        match self {
            Self::Lan => Event::Packet { from, bytes },
            Self::Wan => Event::Wan(WanEvent::Packet { from, bytes }),
        }
    }

    pub(crate) const fn request(self, ticket: u64, body: Bytes) -> Event {
        match self {
            Self::Lan => Event::GossipAsked { ticket, body },
            Self::Wan => Event::Wan(WanEvent::Request { ticket, body }),
        }
    }

    const fn response(self, dial: u64, answer: Result<Bytes, DialError>) -> Event {
        match self {
            Self::Lan => Event::GossipAnswered { dial, answer },
            Self::Wan => Event::Wan(WanEvent::Response { dial, answer }),
        }
    }
}

/// Requests that wait for the agent's answer.
#[derive(Debug, Default)]
pub struct PendingResponses(Mutex<HashMap<u64, oneshot::Sender<Bytes>>>);

impl PendingResponses {
    /// Passes the response to the request with this ticket, if that still waits.
    pub(crate) fn give(&self, ticket: u64, body: Bytes) {
        let waiter = lock(&self.0).remove(&ticket);
        if let Some(waiter) = waiter {
            let _ = waiter.send(body);
        }
    }

    pub(crate) fn register(&self, ticket: u64) -> oneshot::Receiver<Bytes> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.0).insert(ticket, sender);
        receiver
    }

    pub(crate) fn remove(&self, ticket: u64) {
        lock(&self.0).remove(&ticket);
    }
}

/// Sends a request to a member over TCP and passes the response to the agent.
pub(crate) async fn dial(to: SocketAddr, dial: u64, body: Bytes, handle: Arc<Handle>) {
    dial_in(Pool::Lan, to, dial, body, handle).await;
}

pub(crate) async fn dial_in(pool: Pool, to: SocketAddr, dial: u64, body: Bytes, handle: Arc<Handle>) {
    let connected = || {
        handle.meter.count(Metric::TcpConnect, 1);
        handle.meter.count(Metric::TcpSent, body.len());
    };
    let addresses = &handle.facts.config.addresses;
    let source = match pool {
        Pool::Lan => Some(addresses.serf_lan),
        Pool::Wan => addresses.serf_wan,
    };
    let answer = exchange(source.map(|source| source.ip()), to, &body, TIMEOUT, connected).await;
    let _ = handle.mailbox.push(Lane::Gossip, pool.response(dial, answer));
}
