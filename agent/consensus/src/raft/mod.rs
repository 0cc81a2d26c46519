//! Raft as an [`Engine`]: an adapter of the `raft` crate (`=0.7.0`).
//!
//! It keeps the effects of a turn in a safe order, and guards against pitfalls of that crate, each described where it
//! is handled. It reads no clock (ticks come in) and uses only its own RNG: after each call it overwrites the election
//! timeout, which the crate takes from the thread's RNG, so that a seed replays a run.

pub mod codec;
mod guard;
mod outgoing;
mod start;
mod storage;
mod turn;

pub use start::{bootstrap, succeed};

use super::{Algorithm, COMMAND_BYTES_MAX, Config, Content, LogEnd, READ_INDEXES_MAX, Status};
use super::{
    Batch, Claim, Committed, Engine, EngineId, Envelope, Index, Member, Members, News, Peer, Ready, Refused, Snapshot,
};
use bytes::Bytes;
use codec::{Change, ChangeKind, Conf, NodeIds, SnapshotHandle, Vote};
use lictor_base::rng::Rng;
use raft::eraftpb as pb;
use raft::{RawNode, SnapshotStatus, StateRole};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use storage::MemoryStorage;

/// One Raft server. See [`Engine`] for the calls.
pub struct Raft {
    id: u64,
    pub node: RawNode<MemoryStorage>,
    rng: Rng,
    config: Config,
    /// The current election timeout in ticks.
    timeout: usize,
    /// The role and the term for which `timeout` was chosen.
    timeout_chosen_for: (StateRole, u64),
    /// Ticks for which vote requests are dropped after a restart, since a leader's lease may rest on this server.
    vote_ban_ticks: u64,
    names: NodeIds,
    /// The configurations since the last snapshot, oldest first, each with the index at which it took effect.
    confs: VecDeque<(u64, Conf, NodeIds)>,
    /// Committed, but not yet returned to the host.
    undelivered: VecDeque<Delivery>,
    /// The last index that was returned to the host to apply.
    delivered: u64,
    /// Batches that were passed to the host, and not yet reported as stored.
    pending_batches: VecDeque<PendingBatch>,
    /// The number of the last batch.
    batch: u64,
    /// Bytes of entries in `pending_batches`.
    unwritten_bytes: usize,
    /// The last vote record that was handed to the log store. It may not be on disk yet.
    written_vote: Vote,
    /// The last vote record that is known to be on disk.
    durable_vote: Vote,
    compaction: Option<SnapshotHandle>,
    /// The log store may discard the records before this index.
    discarded_before: u64,
    /// The epoch of the last leadership transfer.
    transferred: Option<u64>,
    ticks: u64,
    /// The tick in which a read last made this leader send heartbeats.
    read_round: Option<u64>,
    /// How many ticks count as one while this server is a candidate.
    candidacy_ticks: u64,
    /// The index and the tick of the last probe of each peer.
    probes: BTreeMap<u64, (u64, u64)>,
    /// The term, the index and the tick of the last successful append response that this server sent.
    acceptance: Option<(u64, u64, u64)>,
    /// The highest commit index that a leader has reported.
    leader_commit: u64,
}

enum Delivery {
    Entry(pb::Entry),
    Snapshot(Snapshot),
}

/// A batch that is being written, and the messages that wait for it.
#[derive(Default)]
struct PendingBatch {
    batch: u64,
    /// The number of the `raft` crate's `Ready` that it came from, if any.
    ready_number: Option<u64>,
    sync: bool,
    /// The vote record once this batch is written.
    vote: Vote,
    /// Whether the batch contains a term or a vote that the disk does not have yet.
    has_unsynced_vote: bool,
    /// Total size of its entries.
    bytes: usize,
    installed: Option<Snapshot>,
    envelopes: Vec<(Peer, Envelope)>,
}

impl Engine for Raft {
    fn tick(&mut self) {
        self.node.mut_store().free_forgotten();
        self.node.mut_store().trailing.tick();
        self.ticks += 1;
        self.vote_ban_ticks = self.vote_ban_ticks.saturating_sub(1);
        if self.is_election_timer_paused() {
            return;
        }
        let waited = self.awaits_votes();
        self.tick_without_repeated_heartbeats();
        self.forget_silent_leader();
        self.adapt_candidacy(waited);
        self.campaign_if_only_voter();
        self.leave_joint();
        self.overwrite_timeout();
    }

    fn step(&mut self, from: Peer, envelope: Envelope) -> Result<(), Refused> {
        let Content::Raft(message) = envelope.0 else { return Err(Refused::Malformed) };
        let message = message.into_engine(from.0, self.id).map_err(|codec::Malformed| Refused::Malformed)?;

        self.record_leader_commit(&message);
        let step = self.should_step(&message);
        if matches!(step, Err(Refused::Forgotten { .. })) && message.term > self.node.raft.term {
            // The log store was replaced by an older copy, which has lost the term as well as the entries.
            self.node.raft.become_follower(message.term, 0);
        }

        if matches!(step, Ok(true)) {
            // The remaining errors, such as a peer that is no longer a member, are nothing that the sender could fix.
            let _ = self.node.step(message);
            if self.ensure_leader().is_ok()
                && let Some(peer) = self.node.raft.prs().get(from.0)
            {
                let matched = peer.matched;
                self.node.mut_store().trailing.record_progress(from, matched);
            }
        }

        self.overwrite_timeout();
        step.map(|_admitted| ())
    }

    fn propose(&mut self, command: Bytes) -> Result<Index, Refused> {
        self.ensure_leader()?;
        // Empty entries are reserved for the no-op of a new leader.
        if command.is_empty() {
            return Err(Refused::Malformed);
        }
        if command.len() > COMMAND_BYTES_MAX {
            return Err(Refused::TooLarge(command.len()));
        }
        let proposed = self.node.propose(Vec::new(), command.into());
        self.overwrite_timeout();
        proposed.map_err(|_dropped| Refused::Busy)?;
        Ok(Index(self.node.raft.raft_log.last_index()))
    }

    fn read_index(&mut self, request_id: u64) -> Result<(), Refused> {
        let raft = &self.node.raft;
        // Report the cases in which the `raft` crate would silently drop the request.
        if raft.leader_id == 0 {
            return Err(Refused::NotLeader(None));
        }
        let leading = raft.state == StateRole::Leader;
        if leading && (!raft.commit_to_current_term() || raft.pending_read_count() >= READ_INDEXES_MAX) {
            return Err(Refused::Busy);
        }
        let mut context = self.id.to_le_bytes().to_vec();
        context.extend(request_id.to_le_bytes());
        let pending = raft.pending_read_count();
        self.node.read_index(context);
        // Heartbeats were sent only if the request is pending: a sole voter confirms it without any message.
        if self.node.raft.pending_read_count() > pending {
            self.read_round = Some(self.ticks);
        }
        self.overwrite_timeout();
        Ok(())
    }

    fn transfer(&mut self, to: Peer) -> Result<(), Refused> {
        self.ensure_leader()?;
        if to.0 == self.id || !self.node.raft.prs().conf().voters().contains(to.0) {
            return Err(Refused::Unsupported);
        }
        self.transferred = Some(self.node.raft.term);
        self.node.transfer_leader(to.0);
        self.overwrite_timeout();
        Ok(())
    }

    fn change(&mut self, members: &Members) -> Result<(), Refused> {
        self.ensure_leader()?;
        if self.changing() {
            return Err(Refused::ChangePending);
        }
        // An entry of our own term must have been committed first (the single-server bug of Raft's dissertation, §4.1).
        if !self.node.raft.commit_to_current_term() {
            return Err(Refused::Busy);
        }
        let (changes, names) = self.membership_changes(members)?;
        let change = Change::new(changes, &names).into_engine().map_err(|codec::Malformed| Refused::Malformed)?;
        let proposed = self.node.propose_conf_change(Vec::new(), change);
        self.overwrite_timeout();
        proposed.map_err(|_dropped| Refused::Busy)
    }

    fn ready(&mut self) -> Option<Ready> {
        let ready = self.turn();
        self.overwrite_timeout();
        ready
    }

    fn stored(&mut self, batch: Batch) -> Vec<(Peer, Envelope)> {
        let envelopes = self.on_stored(batch.0);
        self.overwrite_timeout();
        envelopes
    }

    fn applied(&mut self, upto: Index) {
        self.advance_applied(upto.0.min(self.delivered));
        self.overwrite_timeout();
    }

    fn needs_compaction(&self) -> bool {
        let store = self.node.raft.store();
        (store.needs_new_snapshot.get() || store.bytes() > self.config.log_bytes_max)
            && self.compaction.is_none()
            && store.snapshot.as_ref().is_some_and(|snapshot| self.node.raft.raft_log.applied() > snapshot.index)
    }

    fn compact(&mut self, upto: Index) {
        self.compaction = self.handle_at(upto.0);
    }

    fn peer(&mut self, peer: Peer, news: News) {
        match news {
            News::Unreachable => {
                self.probes.remove(&peer.0);
                self.node.report_unreachable(peer.0);
            }
            // The peer's next heartbeat response resumes replication.
            News::Reconnected => {}
            News::SnapshotArrived => self.node.report_snapshot(peer.0, SnapshotStatus::Finish),
            News::SnapshotLost => self.node.report_snapshot(peer.0, SnapshotStatus::Failure),
            News::RecordsLost => {
                // The leader's lease may still rest on this server.
                self.vote_ban_ticks = self.config.election_ticks() + 1;
                self.node.raft.become_follower(self.node.raft.term + 1, 0);
            }
        }
        self.overwrite_timeout();
    }

    fn claim(&self, members: &Members) -> Option<Claim> {
        self.build_claim(members)
    }

    fn fingerprint(&self, index: Index) -> Option<u32> {
        let log = &self.node.raft.raft_log;
        // Entries reach the storage at the end of the turn, and may replace what it holds.
        let entry = log.store.entry(index.0).filter(|entry| log.match_term(entry.index, entry.term))?;
        let is_command = entry.get_entry_type() == pb::EntryType::EntryNormal;
        Some(crate::fingerprint(entry.term, is_command.then_some(&entry.data)))
    }

    fn status(&self) -> Status {
        let raft = &self.node.raft;
        let leading = raft.state == StateRole::Leader;
        let progress = if leading {
            let last = |id: &u64, matched| if *id == self.id { raft.raft_log.persisted } else { matched };
            raft.prs().iter().map(|(id, peer)| (EngineId(*id), Index(last(id, peer.matched)))).collect()
        } else {
            BTreeMap::new()
        };
        Status {
            algorithm: Algorithm::Raft,
            leader: (raft.leader_id != 0).then_some(EngineId(raft.leader_id)),
            leading,
            epoch: raft.term,
            committed: Index(raft.raft_log.committed),
            told: Index(self.leader_commit.max(raft.raft_log.committed)),
            applied: Index(raft.raft_log.applied()),
            last: Index(raft.raft_log.last_index()),
            end: LogEnd { epoch: raft.raft_log.last_term().into(), index: raft.raft_log.last_index() },
            members: self.members(&self.conf()),
            changing: self.changing(),
            settled: raft.apply_to_current_term(),
            transferred: self.transferred == Some(raft.term),
            progress,
        }
    }
}

impl Raft {
    /// Makes a non-voter forget a silent leader. Only a campaign would do that otherwise, and it never campaigns.
    fn forget_silent_leader(&mut self) {
        let raft = &mut self.node.raft;
        if raft.pass_election_timeout() && !raft.promotable() {
            raft.leader_id = 0;
        }
    }

    fn ensure_leader(&self) -> Result<(), Refused> {
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader {
            return Ok(());
        }
        Err(Refused::NotLeader((raft.leader_id != 0).then_some(EngineId(raft.leader_id))))
    }

    fn conf(&self) -> Conf {
        Conf::of(&self.node.raft.prs().conf().to_conf_state())
    }

    fn changing(&self) -> bool {
        self.conf().is_joint() || (self.node.raft.state == StateRole::Leader && self.node.raft.has_pending_conf())
    }

    /// The members of a configuration, with their nodes. Voters that are being removed still count as voters.
    fn members(&self, conf: &Conf) -> Members {
        let with_nodes = |ids: BTreeSet<u64>| {
            let member = |id| Member { engine: EngineId(id), node: self.names.get(&id).copied().unwrap_or_default() };
            ids.into_iter().map(member).collect::<Vec<_>>()
        };
        let voters: BTreeSet<u64> = conf.voters.iter().chain(&conf.outgoing).copied().collect();
        let learners: BTreeSet<u64> = conf.learners.iter().copied().filter(|id| !voters.contains(id)).collect();
        Members { voters: with_nodes(voters), learners: with_nodes(learners) }
    }

    /// The changes from the current members to the target ones, and the nodes of the latter.
    fn membership_changes(&self, target: &Members) -> Result<(Vec<(ChangeKind, u64)>, NodeIds), Refused> {
        let ids = |members: &[Member]| members.iter().map(|member| member.engine.0).collect::<BTreeSet<u64>>();
        let voters = ids(&target.voters);
        let learners = ids(&target.learners);
        let names: NodeIds = target.all().map(|member| (member.engine.0, member.node)).collect();
        if !target.is_sane() {
            return Err(Refused::Malformed);
        }
        let current = self.conf();
        let old_voters = BTreeSet::from_iter(current.voters);
        let old_learners = BTreeSet::from_iter(current.learners);
        let mut changes = Vec::new();
        changes.extend(voters.difference(&old_voters).map(|id| (ChangeKind::Voter, *id)));
        changes.extend(learners.difference(&old_learners).map(|id| (ChangeKind::Learner, *id)));
        let gone = old_voters.union(&old_learners).filter(|id| !names.contains_key(id));
        changes.extend(gone.map(|id| (ChangeKind::Remove, *id)));
        if changes.is_empty() { Err(Refused::Unchanged) } else { Ok((changes, names)) }
    }
}
