//! One turn of the engine: its effects in the order that keeps them safe (`ready`), and what follows once they are on the
//! disk (`stored`).

use super::codec::{Change, Entry, SnapshotHandle, Vote};
use super::{Committed, Delivery, PendingBatch, Raft, succeed};
use crate::{Batch, Claim, Envelope, Index, Members, Peer, Ready, Snapshot, Write};
use bytes::Bytes;
use raft::eraftpb as pb;
use raft::{GetEntriesContext, StateRole};

/// Once this many batches wait for the disk, those without writes are no longer queued.
const PENDING_BATCHES_MAX: usize = 4096;

impl Raft {
    pub(super) fn turn(&mut self) -> Option<Ready> {
        if !self.node.has_ready() && !self.can_deliver() && self.compaction.is_none() {
            return None;
        }

        self.node.mut_store().free_forgotten();
        self.batch += 1;
        let mut turn = Ready { batch: Batch(self.batch), ..Ready::default() };
        let mut pending = PendingBatch { batch: self.batch, ..PendingBatch::default() };

        if self.node.has_ready() {
            self.take_ready(&mut turn, &mut pending);
        }
        self.deliver_committed(&mut turn);
        self.take_compaction(&mut turn);
        self.discard_old_records(&mut turn);

        if self.pending_batches.len() >= PENDING_BATCHES_MAX && turn.store.is_empty() && !turn.sync {
            // Do not queue the batch, or heartbeats would pile up behind a full disk. Its waiting messages are dropped.
            return Some(turn);
        }

        turn.then = pending.envelopes.len();
        pending.sync = turn.sync;
        pending.vote = self.written_vote;
        pending.has_unsynced_vote = turn.store.iter().any(|write| matches!(write, Write::Vote { guard: true, .. }));
        self.unwritten_bytes += pending.bytes;
        self.pending_batches.push_back(pending);
        Some(turn)
    }

    /// Moves the `raft` crate's `Ready` into `turn`. The engine must not be called before `advance_append_async`.
    fn take_ready(&mut self, turn: &mut Ready, pending: &mut PendingBatch) {
        let mut ready = self.node.ready();
        let messages = ready.take_messages();
        turn.now = self.envelopes(messages);
        for state in ready.take_read_states() {
            turn.reads
                .extend(self.own_read_request(&state.request_ctx).map(|request_id| (request_id, Index(state.index))));
        }

        if !ready.snapshot().is_empty() {
            pending.installed = Some(self.install(ready.snapshot(), turn));
        }
        if !ready.entries().is_empty() {
            let entries = ready.take_entries();
            self.node.mut_store().append(&entries);
            let record = |entry: pb::Entry| (entry.index, Entry::of(entry).encode());
            let records: Vec<_> = entries.into_iter().map(record).collect();
            pending.bytes = records.iter().map(|(_, record)| record.len()).sum();
            turn.store.push(Write::Append(records));
        }

        if let Some(hard) = ready.hs() {
            self.node.mut_store().hard = hard.clone();
            self.write_vote(Vote::of(hard), turn);
        }
        turn.sync = ready.must_sync();

        let after_disk = ready.take_persisted_messages();
        let (now, then) = after_disk.into_iter().partition(|message| self.may_precede_disk(message));
        turn.now.extend(self.envelopes(now));
        pending.envelopes = self.envelopes(then);

        self.undelivered.extend(ready.take_committed_entries().into_iter().map(Delivery::Entry));
        pending.ready_number = Some(ready.number());
        self.node.advance_append_async(ready);
    }

    fn write_vote(&mut self, vote: Vote, turn: &mut Ready) {
        // A new term or vote is a promise to other servers, so the store guards it against silent loss. A new commit
        // index is not.
        let guard = (vote.term, vote.vote) != (self.written_vote.term, self.written_vote.vote);
        self.written_vote = vote;
        turn.store.push(Write::Vote { record: vote.encode(), guard });
    }

    /// Installs a snapshot with which the engine has replaced its log. The same batch has a commit index that covers
    /// it.
    fn install(&mut self, snapshot: &pb::Snapshot, turn: &mut Ready) -> Snapshot {
        let handle = SnapshotHandle::of(snapshot);
        self.names = handle.names.iter().copied().collect();
        self.confs.clear();
        self.confs.push_back((handle.index, handle.conf.clone(), self.names.clone()));
        // Everything not yet delivered lies inside the snapshot.
        self.undelivered.clear();
        self.compaction = None;
        self.node.mut_store().install(handle.clone());
        let snapshot = self.snapshot_of(&handle);
        turn.store.push(Write::Install(snapshot.clone()));
        snapshot
    }

    fn snapshot_of(&self, handle: &SnapshotHandle) -> Snapshot {
        Snapshot { index: Index(handle.index), members: self.members(&handle.conf), engine: handle.encode() }
    }

    /// The number of the request in a read index's context, if it came from this server.
    fn own_read_request(&self, context: &[u8]) -> Option<u64> {
        let (id, request_id) = context.split_first_chunk::<8>()?;
        (u64::from_le_bytes(*id) == self.id).then_some(u64::from_le_bytes(request_id.try_into().ok()?))
    }

    /// Whether the next committed entry can be handled. A change of members waits for the sync of its commit index.
    fn can_deliver(&self) -> bool {
        match self.undelivered.front() {
            Some(Delivery::Entry(entry)) if is_change(entry) => {
                entry.index <= self.durable_vote.commit || !self.will_be_durable(entry.index)
            }
            Some(_) => true,
            None => false,
        }
    }

    /// Whether a queued, synced batch will make the commit index `index` durable.
    fn will_be_durable(&self, index: u64) -> bool {
        self.pending_batches.iter().any(|pending| pending.sync && pending.vote.commit >= index)
    }

    fn deliver_committed(&mut self, turn: &mut Ready) {
        while let Some(next) = self.undelivered.front() {
            if let Delivery::Entry(entry) = next
                && is_change(entry)
                && entry.index > self.durable_vote.commit
            {
                self.make_commit_durable(entry.index, turn);
                return;
            }
            match self.undelivered.pop_front() {
                Some(Delivery::Entry(entry)) => {
                    self.delivered = entry.index;
                    let committed = self.committed(entry);
                    turn.apply.push(committed);
                }
                Some(Delivery::Snapshot(snapshot)) => turn.apply.push(Committed::Snapshot(snapshot)),
                None => return,
            }
        }
    }

    /// Syncs the commit index of a change of members before the change takes effect. It is normally written lazily, so
    /// a server could otherwise restart from before a change that it had applied, and vote with the old members.
    fn make_commit_durable(&mut self, index: u64, turn: &mut Ready) {
        if self.will_be_durable(index) {
            return;
        }
        if self.written_vote.commit < index || turn.store.is_empty() {
            let vote = Vote::of(&self.node.raft.hard_state());
            self.write_vote(vote, turn);
        }
        turn.sync = true;
    }

    fn committed(&mut self, entry: pb::Entry) -> Committed {
        let index = Index(entry.index);
        if is_change(&entry) {
            self.apply_change(&entry);
            return Committed::Members { index, members: self.members(&self.conf()) };
        }
        let command: Bytes = entry.data;
        if command.is_empty() { Committed::Nothing { index } } else { Committed::Command { index, command } }
    }

    fn apply_change(&mut self, entry: &pb::Entry) {
        let change = Change::of(entry);
        let Ok(engine) = change.clone().into_engine() else { return };
        // A change that does not fit the configuration is refused by every server alike and changes nothing.
        if self.node.apply_conf_change(&engine).is_err() {
            return;
        }
        // Entering a joint configuration keeps the nodes of members that are being removed; leaving it drops them.
        self.names.extend(change.into_names());
        let conf = self.conf();
        let ids = conf.ids();
        self.names.retain(|id, _| ids.contains(id));
        self.confs.push_back((entry.index, conf, self.names.clone()));
        // Step down if no longer a voter: the `raft` crate would panic when this leader's batch is reported as stored.
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && !raft.prs().conf().voters().contains(self.id) {
            let term = raft.term;
            raft.become_follower(term, 0);
        }
    }

    fn take_compaction(&mut self, turn: &mut Ready) {
        let Some(handle) = self.compaction.take() else { return };
        // The same transaction must hold a commit index that is not below the snapshot.
        let vote = Vote::of(&self.node.raft.hard_state());
        if self.written_vote != vote || turn.store.is_empty() {
            self.write_vote(vote, turn);
        }
        while self.confs.get(1).is_some_and(|(from, ..)| *from <= handle.index) {
            self.confs.pop_front();
        }
        let names = handle.names.iter().copied().collect();
        // `snapshot_of` looks up nodes in `self.names`, and must see those of the snapshot's time.
        let current = std::mem::replace(&mut self.names, names);
        turn.store.push(Write::Compact(self.snapshot_of(&handle)));
        self.names = current;
        self.node.mut_store().compact(handle);
    }

    /// Lets the log store delete the entries that are no longer in memory, since they cannot be sent to any peer.
    fn discard_old_records(&mut self, turn: &mut Ready) {
        let start = self.node.raft.store().start();
        if start > self.discarded_before {
            self.discarded_before = start;
            turn.store.push(Write::Forget(start));
        }
    }

    /// The snapshot handle for an applied index above the last snapshot.
    pub(super) fn handle_at(&self, index: u64) -> Option<SnapshotHandle> {
        let log = &self.node.raft.raft_log;
        let base = self.node.raft.store().snapshot.as_ref()?.index;
        // While a received snapshot is on its way to the disk, what the host has applied lies below it.
        if index <= base || index > log.applied() || self.is_installing_snapshot() {
            return None;
        }
        let (_, conf, names) = self.confs.iter().rev().find(|(from, ..)| *from <= index)?;
        let names = names.iter().map(|(id, node)| (*id, *node)).collect();
        Some(SnapshotHandle { index, term: log.term(index).ok()?, conf: conf.clone(), names })
    }

    /// Builds the `Claim`: the commands after the applied index, and a snapshot at the log's end with only `members`.
    pub(super) fn build_claim(&self, members: &Members) -> Option<Claim> {
        let log = &self.node.raft.raft_log;
        let applied = log.applied();
        let last = log.last_index();
        // The host's state must match the applied index: no snapshot being installed, no delivered entry unapplied.
        if self.is_installing_snapshot() || self.delivered != applied {
            return None;
        }
        let tail = match last > applied {
            true => log.entries(applied + 1, None, GetEntriesContext::empty(false)).ok()?,
            false => Vec::new(),
        };
        let commands = tail.into_iter().filter(|entry| !is_change(entry) && !entry.data.is_empty());
        let commands = commands.map(|entry| (Index(entry.index), entry.data)).collect();
        Some(succeed(members, Index(last), self.node.raft.term, commands))
    }

    /// Handles the end of all writes up to `batch`, and returns the messages that waited for them.
    pub(super) fn on_stored(&mut self, batch: u64) -> Vec<(Peer, Envelope)> {
        let mut done = Vec::new();
        while self.pending_batches.front().is_some_and(|pending| pending.batch <= batch) {
            done.extend(self.pending_batches.pop_front());
        }

        if let Some(synced) = done.iter().rposition(|pending| pending.sync) {
            self.durable_vote = done[synced].vote;
        }

        self.unwritten_bytes -= done.iter().map(|pending| pending.bytes).sum::<usize>();
        let envelopes = done.iter_mut().flat_map(|pending| std::mem::take(&mut pending.envelopes)).collect();
        if let Some(ready_number) = done.iter().rev().find_map(|pending| pending.ready_number) {
            self.node.on_persist_ready(ready_number);
        }

        // The engine must learn here that a stored snapshot is applied, or a later election would stop the process. A
        // snapshot that is followed by another one on its way to the disk is skipped: the host only has the state of
        // the last one.
        let is_superseded = self.pending_batches.iter().any(|pending| pending.installed.is_some());
        let installed = done.into_iter().rev().find_map(|pending| pending.installed);
        if !is_superseded && let Some(snapshot) = installed {
            self.advance_applied(snapshot.index.0);
            self.delivered = self.delivered.max(snapshot.index.0);
            self.undelivered.push_front(Delivery::Snapshot(snapshot));
        }
        envelopes
    }

    pub(super) fn advance_applied(&mut self, upto: u64) {
        if upto > self.node.raft.raft_log.applied() {
            self.node.advance_apply_to(upto);
        }
    }
}

fn is_change(entry: &pb::Entry) -> bool {
    entry.get_entry_type() != pb::EntryType::EntryNormal
}
