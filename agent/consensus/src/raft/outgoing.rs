//! Outgoing messages: large appends are split, heartbeats, probes and acceptances are not repeated at once, and
//! messages that promise nothing do not wait for the disk.
//!
//! # Why some messages need not wait for the disk
//!
//! A follower's message may be acted upon as soon as it is sent, so what it promises must survive a crash: a vote,
//! accepted entries, and the term of both. Such messages wait until everything written before them is synced. The
//! others do not, or a slow disk would look like a dead server:
//!
//! - *Requests* (for a read index or a pre-vote) and the response to a pre-vote, which is not binding.
//! - *The response to a heartbeat*, once its term is on disk. It states that this server has not voted for a later
//!   leader, on which read indexes and the lease rest. A vote is not sent before it is synced, so a crash cannot make
//!   this untrue. After a restart, [`Raft::new`] finds the record of the term, and lets no vote follow within the
//!   lease.
//! - *The rejection of an append*, under the same condition: it only says where to try next.

use super::Raft;
use super::codec::Message;
use super::storage::cost;
use crate::{Content, EngineId, Envelope, HEARTBEAT_TICKS, Peer};
use raft::ProgressState;
use raft::eraftpb as pb;
use raft::eraftpb::MessageType;

/// Maximum size of an append, unless it holds a single entry.
pub(super) const APPEND_BYTES_MAX: usize = 1 << 20;
/// Number of ticks after which an unanswered probe is sent again.
const PROBE_TICKS: u64 = 10;

impl Raft {
    pub(super) fn envelopes(&mut self, messages: Vec<pb::Message>) -> Vec<(Peer, Envelope)> {
        let mut envelopes = Vec::with_capacity(messages.len());
        for mut message in messages {
            if self.repeats_probe(&message) || self.repeats_acceptance(&message) {
                continue;
            }
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                // The engine limits `commit` to what the peer has acknowledged, so send the leader's own commit index
                // in `index`. The peer reports it as `Status::told`.
                message.index = self.node.raft.raft_log.committed;
                // The peer's `has_lost_entries` needs the term at `commit`. It is 0 for a compacted entry.
                message.log_term = self.node.raft.raft_log.term(message.commit).unwrap_or(0);
            }
            let to = EngineId(message.to);
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.node.mut_store().trailing.sent_snapshot(to, message.get_snapshot().get_metadata().index);
            }
            let parts = split_append(message).into_iter().filter_map(Message::of);
            envelopes.extend(parts.map(|part| (to, Envelope(Content::Raft(Box::new(part))))));
        }
        envelopes
    }

    /// Ticks the engine, but drops its periodic heartbeats if a read-index request has just sent some.
    pub(super) fn tick_without_repeated_heartbeats(&mut self) {
        let earlier = self.node.raft.msgs.len();
        self.node.tick();
        if self.read_round.is_some_and(|tick| self.ticks <= tick + HEARTBEAT_TICKS) {
            let is_heartbeat = |message: &mut pb::Message| message.get_msg_type() == MessageType::MsgHeartbeat;
            self.node.raft.msgs.extract_if(earlier.., is_heartbeat).for_each(drop);
        }
    }

    /// Whether a message may be sent before earlier writes are synced. The module documentation gives the reasons.
    pub(super) fn may_precede_disk(&self, message: &pb::Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgReadIndex | MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse => true,
            MessageType::MsgHeartbeatResponse => message.term <= self.durable_vote.term,
            MessageType::MsgAppendResponse => message.reject && message.term <= self.durable_vote.term,
            _ => false,
        }
    }

    /// Whether `message` repeats a successful append response of this tick, as after an append with only a new commit
    /// index. If the first response was lost, the leader asks again after a heartbeat, and so in a later tick.
    fn repeats_acceptance(&mut self, message: &pb::Message) -> bool {
        let acceptance = (message.term, message.index, self.ticks);
        message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && self.acceptance.replace(acceptance) == Some(acceptance)
    }

    /// Whether `message` repeats a recent probe. While the engine does not know where a peer's log ends, it resends up
    /// to 1 MiB of entries after each heartbeat response, ten times a second: too much for a slow link.
    fn repeats_probe(&mut self, message: &pb::Message) -> bool {
        if message.get_msg_type() != MessageType::MsgAppend || message.entries.is_empty() {
            return false;
        }
        let probing = |peer: &raft::Progress| peer.state == ProgressState::Probe;
        if !self.node.raft.prs().get(message.to).is_some_and(probing) {
            self.probes.remove(&message.to);
            return false;
        }
        let sent = self.probes.get(&message.to);
        if sent.is_some_and(|(index, at)| *index == message.index && self.ticks < at + PROBE_TICKS) {
            return true;
        }
        self.probes.insert(message.to, (message.index, self.ticks));
        false
    }
}

/// Splits an append that exceeds `APPEND_BYTES_MAX`: with `batch_append`, the engine merges appends of any size.
fn split_append(mut message: pb::Message) -> Vec<pb::Message> {
    if message.entries.iter().map(cost).sum::<usize>() <= APPEND_BYTES_MAX {
        return vec![message];
    }
    let mut entries = message.take_entries().into_vec().into_iter().peekable();
    let mut parts = Vec::new();
    while entries.peek().is_some() {
        let mut part = message.clone();
        let mut bytes = 0;
        let mut taken = Vec::new();
        while let Some(entry) = entries.next_if(|entry| taken.is_empty() || bytes + cost(entry) <= APPEND_BYTES_MAX) {
            bytes += cost(&entry);
            // The next part continues from here.
            message.index = entry.index;
            message.log_term = entry.term;
            taken.push(entry);
        }
        part.set_entries(taken.into());
        parts.push(part);
    }
    parts
}
