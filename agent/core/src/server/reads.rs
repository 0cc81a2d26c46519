//! Reads that wait for a quorum. The replica decides when to request a read index.

use crate::effect::Ticket;
use std::collections::BTreeMap;

/// Reads that wait until a quorum has confirmed the leader.
#[derive(Debug, Default)]
pub(super) struct Reads {
    pub(super) next_request_id: u64,
    /// Reads that wait for the next read-index request.
    pub(super) queued: Vec<Ticket>,
    /// Reads by the id of their read-index request, with the tick in which that was sent. If it gets no response, they
    /// are queued for a later request.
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

    /// Takes the reads of this request and of all earlier ones, for which its read index is recent enough too.
    pub(super) fn complete(&mut self, request_id: u64) -> impl Iterator<Item = Ticket> {
        let later = self.in_flight.split_off(&request_id.saturating_add(1));
        std::mem::replace(&mut self.in_flight, later).into_values().flat_map(|(_, tickets)| tickets)
    }
}
