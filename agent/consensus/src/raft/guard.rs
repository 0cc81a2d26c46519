//! Guards against pitfalls of the `raft` crate: messages on which it would panic, elections that it cannot win yet,
//! and its own RNG.

use super::Raft;
use crate::{Index, READ_INDEXES_MAX, Refused, UNWRITTEN_BYTES_MAX};
use raft::StateRole;
use raft::eraftpb as pb;
use raft::eraftpb::MessageType;

/// Maximum factor by which a candidate's election timeout is stretched, for voters with slow disks.
const CANDIDACY_TICKS_MAX: u64 = 8;

impl Raft {
    /// Whether a message may reach the engine. `Ok(false)` drops a valid message that must not be handled now.
    pub(super) fn should_step(&self, message: &pb::Message) -> Result<bool, Refused> {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        let current = message.term >= raft.term;
        match message.get_msg_type() {
            // After a restart, drop vote requests: they could elect a second leader within the first one's lease. The
            // `raft` crate refuses them only while it knows a leader, and never during a leadership transfer.
            MessageType::MsgRequestVote => Ok(self.vote_ban_ticks == 0),
            MessageType::MsgRequestPreVote => Ok(self.vote_ban_ticks == 0 && !self.is_in_election()),
            MessageType::MsgTimeoutNow => Ok(!self.must_wait_for_disk()),
            MessageType::MsgAppend if !message.entries.is_empty() => Ok(self.unwritten_bytes <= UNWRITTEN_BYTES_MAX),
            MessageType::MsgHeartbeat if current && self.has_lost_entries(message) => {
                Err(Refused::Forgotten { last: Index(last), told: Index(message.commit) })
            }
            // The `raft` crate would accept an acknowledgement beyond the end of the log without a check.
            MessageType::MsgAppendResponse if current && !message.reject && message.index > last => {
                Err(Refused::Malformed)
            }
            MessageType::MsgReadIndex if raft.state != StateRole::Leader => Ok(false),
            MessageType::MsgReadIndex if raft.pending_read_count() >= READ_INDEXES_MAX => Err(Refused::Busy),
            _ => Ok(true),
        }
    }

    /// Whether a heartbeat shows that acknowledged entries were lost: its commit index never exceeds what this server
    /// has acknowledged in that term. If the lost entries had replaced others, the engine would commit those.
    fn has_lost_entries(&self, heartbeat: &pb::Message) -> bool {
        let log = &self.node.raft.raft_log;
        let is_other_entry = heartbeat.log_term != 0 && !log.match_term(heartbeat.commit, heartbeat.log_term);
        heartbeat.commit > log.last_index() || (heartbeat.commit > log.committed && is_other_entry)
    }

    /// Remembers the commit index that a leader sends with entries and heartbeats.
    pub(super) fn record_leader_commit(&mut self, message: &pb::Message) {
        let leader_commit = match message.get_msg_type() {
            MessageType::MsgAppend => message.commit,
            MessageType::MsgHeartbeat => message.index,
            _ => return,
        };
        if message.term >= self.node.raft.term {
            self.leader_commit = self.leader_commit.max(leader_commit);
        }
    }

    /// Whether a snapshot from the leader is being written to disk. The engine has dropped the log below it but not
    /// applied it yet, so in an election it would look for the missing entries and panic.
    pub fn is_installing_snapshot(&self) -> bool {
        self.node.raft.raft_log.unstable_snapshot().is_some()
            || self.pending_batches.iter().any(|pending| pending.installed.is_some())
    }

    /// Whether this server may not stand for election before its disk is done: while it installs a snapshot, and while its own
    /// vote alone would elect it although its log is not on the disk yet. The engine asserts `last_index == persisted` when it
    /// becomes leader; with other voters the vote requests wait for the disk.
    pub(super) fn must_wait_for_disk(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.node.raft.state != StateRole::Leader
            && (self.is_installing_snapshot() || (self.is_only_voter() && log.persisted != log.last_index()))
    }

    /// Whether a tick does not count towards the election timeout. While a candidate's own vote is being written to
    /// disk, it does not have that vote yet. It also waits for the disks of other voters, longer after each failed
    /// attempt: if it asked again before they are done, it would never be elected.
    pub(super) fn is_election_timer_paused(&self) -> bool {
        match self.node.raft.state {
            StateRole::Leader => false,
            StateRole::Candidate if !self.ticks.is_multiple_of(self.candidacy_ticks) => true,
            _ => self.must_wait_for_disk() || self.has_unsynced_vote(),
        }
    }

    /// Whether this server takes part in an election that only waits for disks. Another election would undo it.
    fn is_in_election(&self) -> bool {
        self.has_unsynced_vote() || self.awaits_votes()
    }

    /// Whether this server is a candidate that no other server has rejected.
    pub(super) fn awaits_votes(&self) -> bool {
        let raft = &self.node.raft;
        raft.state == StateRole::Candidate && raft.prs().tally_votes().1 == 0
    }

    /// Whether a term or a vote of this server is on its way to the disk.
    fn has_unsynced_vote(&self) -> bool {
        self.pending_batches.iter().any(|pending| pending.has_unsynced_vote)
    }

    /// Doubles `candidacy_ticks` if an election timed out, and resets it once there is a leader. `waited`: whether this
    /// server was awaiting votes before the tick.
    pub(super) fn adapt_candidacy(&mut self, waited: bool) {
        if waited && self.node.raft.state != StateRole::Candidate {
            self.candidacy_ticks = (self.candidacy_ticks * 2).min(CANDIDACY_TICKS_MAX);
        } else if self.node.raft.leader_id != 0 {
            self.candidacy_ticks = 1;
        }
    }

    fn is_only_voter(&self) -> bool {
        let voters = self.node.raft.prs().conf().voters();
        voters.contains(self.id) && voters.ids().len() == 1
    }

    /// Whether this server follows a leader or, until its restart, may have followed the one that last changed members.
    fn may_follow(&self) -> bool {
        let raft = &self.node.raft;
        let is_of_this_term = |(index, ..): &(u64, _, _)| raft.raft_log.term(*index) == Ok(raft.term);
        // The first configuration is that of the snapshot.
        raft.leader_id != 0 || (self.vote_ban_ticks > 0 && self.confs.iter().skip(1).any(is_of_this_term))
    }

    /// Campaigns at once if this server is the only voter, unless it may still follow a leader: that leader may not
    /// have applied its own removal yet, and still hold a lease.
    pub(super) fn campaign_if_only_voter(&mut self) {
        if self.is_only_voter() && !self.may_follow() && !self.must_wait_for_disk() {
            // This has no effect until committed changes of members are applied; the next tick tries again.
            let _ = self.node.campaign();
        }
    }

    /// Proposes to leave a joint configuration. The `raft` crate omits that if the leader stepped down meanwhile.
    pub(super) fn leave_joint(&mut self) {
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader && !raft.has_pending_conf() && self.conf().is_joint() {
            // Refused while a transfer runs; the next tick tries again.
            let _ = self.node.propose_conf_change(Vec::new(), pb::ConfChangeV2::default());
        }
    }

    /// Replaces the election timeout, which the `raft` crate takes from the thread's RNG, with one from our seeded RNG.
    /// A new one is chosen when the role or the term changes. Detecting a reset by comparing the two timeouts would
    /// make runs depend on the thread's RNG.
    pub(super) fn overwrite_timeout(&mut self) {
        let now = (self.node.raft.state, self.node.raft.term);
        if self.timeout_chosen_for != now {
            self.timeout_chosen_for = now;
            let ticks = self.config.election_ticks();
            self.timeout = (ticks + self.rng.below(ticks)) as usize;
        }
        self.node.raft.set_randomized_election_timeout(self.timeout);
    }
}
