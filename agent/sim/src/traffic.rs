//! Counts what the servers send and receive. Sizes are payloads, without the framing of UDP, TCP, TLS and HTTP/2.

use super::rpc::Request;
use super::world::{SECOND, SimEvent, World};
use lictor_api::rpc::transport::RpcResponse;
use lictor_base::sync::lock;
use lictor_core::effect::Effect;
use lictor_core::event::Event;
use std::collections::BTreeMap;

/// The traffic of all servers together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Requests at the server port: calls, new subscriptions, and the watches and heartbeats on them.
    pub requests: u64,
    /// Bytes of these requests and their responses. Replication is not included.
    pub port_bytes: u64,
    /// Datagrams and TCP messages of gossip, sent and received.
    pub gossip_messages: u64,
    pub gossip_bytes: u64,
}

impl Load {
    pub(super) fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: with(self.requests, other.requests),
            port_bytes: with(self.port_bytes, other.port_bytes),
            gossip_messages: with(self.gossip_messages, other.gossip_messages),
            gossip_bytes: with(self.gossip_bytes, other.gossip_bytes),
        }
    }
}

/// The load in each second of the world's time.
pub(super) type Traffic = BTreeMap<u64, Load>;

impl World {
    pub(super) fn count_arrival(&mut self, node: usize, arrival: &SimEvent) {
        let at_server = self.nodes[node].server && self.nodes[node].process.is_some();
        match arrival {
            SimEvent::Request { request: Request::Unary { body, .. }, .. } if at_server => {
                self.count_port(1, body.len())
            }
            SimEvent::Request { .. } if at_server => self.count_port(1, 0),
            // Only servers answer requests, and every stream has a server at one end.
            SimEvent::Response { answer: Ok(RpcResponse { body: Ok(body), .. }), .. } => self.count_port(0, body.len()),
            SimEvent::Frame { pipe, .. } => {
                let size = lock(pipe).next_size();
                self.count_port(u64::from(at_server && size > 0), size);
            }
            SimEvent::GossipRequest { body, .. } if at_server => self.count_gossip(body.len()),
            SimEvent::Deliver(_, event) if at_server => {
                if let Event::Packet { bytes, .. } | Event::GossipAnswered { answer: Ok(bytes), .. } = &**event {
                    self.count_gossip(bytes.len());
                }
            }
            _ => {}
        }
    }

    pub(super) fn count_effect(&mut self, node: usize, effect: &Effect) {
        if let Effect::Packet { bytes: body, .. } | Effect::Dial { body, .. } | Effect::GossipAnswer { body, .. } =
            effect
            && self.nodes[node].server
        {
            self.count_gossip(body.len());
        }
    }

    fn count_port(&mut self, requests: u64, bytes: usize) {
        let load = self.traffic.entry(self.now / SECOND).or_default();
        load.requests += requests;
        load.port_bytes += bytes as u64;
    }

    fn count_gossip(&mut self, bytes: usize) {
        let load = self.traffic.entry(self.now / SECOND).or_default();
        load.gossip_messages += 1;
        load.gossip_bytes += bytes as u64;
    }
}
