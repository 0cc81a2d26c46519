//! What is on the disk, what is on its way there, and the messages that wait for it.

use super::codec::Vote;
use crate::{Batch, Envelope, Peer};
use std::collections::VecDeque;

/// What the disk holds once a batch is written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Content {
    pub(super) vote: Vote,
    pub(super) configuration: u64,
    pub(super) last: u64,
}

/// A batch that needs a sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queued {
    pub(super) batch: Batch,
    pub(super) content: Content,
    /// Total size of its entries.
    pub(super) bytes: usize,
    pub(super) installs: bool,
}

/// Tracks the durable state, the batches that are being written, and the messages that wait for them.
#[derive(Debug, Default)]
pub(super) struct Disk {
    durable: Content,
    /// The vote of the last batch, synced or not.
    pub(super) written: Vote,
    /// Set by each tick. A change of only the decided index is written once per tick: peers repeat it if it is lost.
    pub(super) decided_is_due: bool,
    queued: VecDeque<Queued>,
    /// The total size of the entries in `queued`.
    bytes: usize,
    /// The number of batches in `queued` that install a snapshot.
    installs: usize,
    /// Number of ticks for which the first of `queued` has been waited for.
    stalled: u64,
    held: VecDeque<(Batch, Peer, Envelope)>,
}

impl Disk {
    pub(super) fn new(durable: Content) -> Self {
        Self { durable, written: durable.vote, ..Self::default() }
    }

    pub(super) fn tick(&mut self) {
        self.decided_is_due = true;
        self.stalled += u64::from(!self.is_idle());
    }

    pub(super) const fn stalled(&self) -> u64 {
        self.stalled
    }

    pub(super) const fn durable(&self) -> Content {
        self.durable
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queued.is_empty()
    }

    pub(super) const fn unwritten(&self) -> usize {
        self.bytes
    }

    pub(super) const fn installs(&self) -> bool {
        self.installs > 0
    }

    pub(super) fn queue(&mut self, queued: Queued) {
        self.bytes += queued.bytes;
        self.installs += usize::from(queued.installs);
        self.queued.push_back(queued);
    }

    /// Keeps a message until this batch is written.
    pub(super) fn hold(&mut self, batch: Batch, to: Peer, envelope: Envelope) {
        self.held.push_back((batch, to, envelope));
    }

    pub(super) fn holds_for(&self, peer: Peer) -> bool {
        self.held.iter().any(|(_, to, _)| *to == peer)
    }

    /// Records that all batches up to `batch` are written. Returns the messages that waited for that.
    pub(super) fn stored(&mut self, batch: Batch) -> Vec<(Peer, Envelope)> {
        for done in self.queued.drain(..self.queued.partition_point(|queued| queued.batch <= batch)) {
            self.durable = done.content;
            self.stalled = 0;
            self.bytes -= done.bytes;
            self.installs -= usize::from(done.installs);
        }
        let free = self.held.partition_point(|(until, ..)| *until <= batch);
        self.held.drain(..free).map(|(_, to, envelope)| (to, envelope)).collect()
    }
}
