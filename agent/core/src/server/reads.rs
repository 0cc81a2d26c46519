//! Reads that wait for a quorum. The replica decides when to ask.

use crate::effect::Ticket;
use std::collections::BTreeMap;

/// Reads that wait until a quorum has confirmed the leader.
#[derive(Debug, Default)]
pub(super) struct Reads {
    pub(super) next_request_id: u64,
    /// Waiting for the next read-index request.
    pub(super) queued: Vec<Ticket>,
    /// By request id, with the tick of the request. A request may never be answered: its tickets are then sent with a
    /// later one.
    pub(super) in_flight: BTreeMap<u64, (u64, Vec<Ticket>)>,
}

impl Reads {
    pub(super) fn waiting(&self) -> usize {
        self.queued.len() + self.in_flight.values().map(|(_, tickets)| tickets.len()).sum::<usize>()
    }

    /// Re-queues reads whose read-index request was sent at `tick` or earlier.
    pub(super) fn requeue(&mut self, tick: u64) {
        let expired = self.in_flight.extract_if(.., |_, (at, _)| *at <= tick).flat_map(|(_, (_, tickets))| tickets);
        self.queued.extend(expired);
    }

    /// The answer has the commit index at the time of its request, and so answers every earlier request too.
    pub(super) fn complete(&mut self, request_id: u64) -> impl Iterator<Item = Ticket> {
        let later = self.in_flight.split_off(&request_id.saturating_add(1));
        std::mem::replace(&mut self.in_flight, later).into_values().flat_map(|(_, tickets)| tickets)
    }
}
