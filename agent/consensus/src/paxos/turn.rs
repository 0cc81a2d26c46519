//! One turn of the engine: what is sent, stored and applied, in an order that keeps it safe.

use super::Paxos;
use super::codec::{Body, Header, Message, Record as _, SnapshotHandle, Value, Vote};
use super::disk::{self, Queued};
use super::log::Log;
use crate::{Batch, Committed, Content, Envelope, Index, Peer, Ready, TURN_BYTES_MAX, UNWRITTEN_BYTES_MAX, Write};

impl Paxos {
    /// Sends the pending messages of `omnipaxos`. Must be called before the promise or the configuration changes, since
    /// each message's header carries both.
    pub(super) fn flush(&mut self) {
        let Some(instance) = &mut self.instance else { return };
        for (to, body) in instance.outgoing(&self.log) {
            self.enqueue(to, body);
        }
    }

    pub(super) fn send(&mut self, to: Peer, body: Body) {
        if body.is_ordered() {
            self.flush();
        }
        self.enqueue(to, body);
    }

    /// Sends a periodic message, unless others to `to` are waiting for the disk: they would pile up on a full disk.
    pub(super) fn send_unless_held(&mut self, to: Peer, body: Body) {
        if !self.disk.holds_for(to) {
            self.send(to, body);
        }
    }

    /// Queues a message. Votes wait for the disk, as does the first `Prepare` of a ballot, which must never be reused.
    fn enqueue(&mut self, to: Peer, body: Body) {
        let waits = match body {
            Body::Promise { .. } | Body::Accepted { .. } => true,
            Body::Prepare { .. } if !self.promise_is_durable() => true,
            _ => body.is_ordered() && self.disk.holds_for(to),
        };
        let Vote { promised, decided, .. } = self.log.vote;
        let header = Header { configuration: self.configuration.since, ballot: promised, decided };
        let envelope = Envelope(Content::Paxos(Box::new(Message { header, body })));
        if waits {
            self.disk.hold(self.turn.batch, to, envelope);
            self.turn.then += 1;
        } else {
            self.turn.now.push((to, envelope));
        }
    }

    pub(super) const fn promise_is_durable(&self) -> bool {
        self.disk.durable().vote.promised == self.log.vote.promised
    }

    /// The last entry on the disk that was accepted in the promised ballot.
    pub(super) fn durably_accepted(&self) -> u64 {
        let disk::Content { vote, configuration, last } = self.disk.durable();
        if (configuration, vote.accepted) == (self.configuration.since, self.log.vote.promised) { last } else { 0 }
    }

    /// Whether the disk is too far behind for more entries.
    pub(super) fn is_congested(&self) -> bool {
        self.disk.installs() || self.disk.unwritten() + self.log.changed_bytes() > UNWRITTEN_BYTES_MAX
    }

    /// Replaces the log with a peer's state.
    pub(super) fn install(&mut self, handle: SnapshotHandle) {
        self.log = Log::new(self.log.vote, handle.index, handle.ballot, Vec::new());
        self.delivered = handle.index;
        // A turn carries at most one snapshot, and this one supersedes everything gathered so far.
        self.turn.store = vec![Write::Install(handle.snapshot())];
        self.turn.apply = vec![Committed::Snapshot(handle.snapshot())];
        self.snapshot = handle;
    }

    /// Begins to compact the log up to the applied entry `index`, for [`Engine::compact`](crate::Engine::compact).
    pub(super) fn take_snapshot(&mut self, index: u64) {
        if index <= self.snapshot.index || !(self.configuration.since..=self.applied).contains(&index) {
            return;
        }
        let Some(ballot) = self.log.ballot(index) else { return };

        self.snapshot = SnapshotHandle { index, ballot, configuration: self.configuration.clone() };
        let sizes = self.log.between(0, index).rev().map(|(_, entry)| entry.cost());
        self.freeable = index - self.trailing.count(index, &sizes) as u64;
        self.turn.store = vec![Write::Compact(self.snapshot.snapshot()), Write::Forget(self.freeable)];
    }

    pub(super) fn end_turn(&mut self) -> Option<Ready> {
        self.advance_proposer();
        self.serve_waiting_learners();
        self.flush();
        self.store();
        self.deliver_decided();
        self.log.free(self.freeable);
        let Ready { batch, now, store, then, apply, reads, .. } = &self.turn;
        if now.len() + store.len() + then + apply.len() + reads.len() == 0 {
            return None;
        }
        let next = Ready { batch: Batch(batch.0 + 1), ..Ready::default() };
        Some(std::mem::replace(&mut self.turn, next))
    }

    fn store(&mut self) {
        let vote = self.log.vote;
        let written = self.disk.written;
        let installs = matches!(self.turn.store.first(), Some(Write::Install(_)));
        let guard = (vote.promised, vote.accepted) != (written.promised, written.accepted)
            || written.decided < self.configuration.since;
        self.turn.sync = installs || guard || self.log.has_changed();
        if self.turn.sync {
            let content = disk::Content { vote, configuration: self.configuration.since, last: self.log.last() };
            self.disk.queue(Queued { batch: self.turn.batch, content, bytes: self.log.changed_bytes(), installs });
        }
        self.turn.store.extend(self.log.take_changes());
        let due = std::mem::take(&mut self.disk.decided_is_due);
        if vote != written && (due || self.turn.sync) {
            self.disk.written = vote;
            self.turn.store.push(Write::Vote { record: vote.encode(), guard });
        }
    }

    /// Delivers decided entries to be applied. A majority has stored them, so they need not wait for the local disk.
    fn deliver_decided(&mut self) {
        for (index, entry) in self.log.decided(self.delivered, TURN_BYTES_MAX) {
            self.delivered = index;
            let index = Index(index);
            self.turn.apply.push(match &entry.value {
                Value::Nothing => Committed::Nothing { index },
                Value::Command(command) => Committed::Command { index, command: command.clone() },
                Value::Stop(members) => Committed::Members { index, members: members.sorted() },
            });
        }
    }
}
