//! Counts the requests at the servers' ports: calls, new subscriptions, and the watches and heartbeats on them.

use super::world::{SECOND, SimEvent, World};
use lictor_base::sync::lock;
use std::collections::BTreeMap;

/// The requests of all servers together, in each second of the world's time.
pub(super) type Traffic = BTreeMap<u64, u64>;

impl World {
    pub(super) fn count_arrival(&mut self, node: usize, arrival: &SimEvent) {
        let is_request = match arrival {
            SimEvent::Request { .. } => true,
            SimEvent::Frame { pipe, .. } => lock(pipe).next_size() > 0,
            _ => false,
        };
        if is_request && self.nodes[node].server && self.nodes[node].process.is_some() {
            *self.traffic.entry(self.now / SECOND).or_default() += 1;
        }
    }

    /// The most requests in one second.
    pub(super) fn peak_requests(&self) -> u64 {
        self.traffic.values().copied().max().unwrap_or(0)
    }
}
