//! Starting a Raft engine: from what the log store recovered, or as one of the first servers of a new cluster.

use super::Raft;
use super::codec::{Conf, Entry, SnapshotHandle, Vote};
use super::outgoing::APPEND_BYTES_MAX;
use super::storage::MemoryStorage;
use crate::store::Recovered;
use crate::trailing::Trailing;
use crate::{Claim, Config, EngineId, HEARTBEAT_TICKS, Index, Member, Members, RecoverError, Snapshot, TURN_BYTES_MAX};
use bytes::Bytes;
use lictor_base::rng::Rng;
use raft::eraftpb as pb;
use raft::{RawNode, ReadOnlyOption, StateRole};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of appends on their way to one peer.
const APPENDS_MAX: usize = 64;
/// Maximum size of the proposals that are not committed yet.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// The snapshot, at index 1, from which the first servers of a new Raft cluster start.
pub fn bootstrap(members: &Members) -> Snapshot {
    initial_snapshot(members, Index(1), 1)
}

/// The initial state of a Raft engine that continues a log of either algorithm. `epoch`: that log's last epoch.
pub fn succeed(members: &Members, last: Index, epoch: u64, commands: Vec<(Index, Bytes)>) -> Claim {
    let vote = Vote { term: epoch, vote: 0, commit: last.0 };
    Claim { commands, snapshot: initial_snapshot(members, last, epoch), vote: vote.encode() }
}

/// A snapshot that is not the result of compacting a log.
fn initial_snapshot(members: &Members, index: Index, term: u64) -> Snapshot {
    let sorted = members.sorted();
    let ids = |members: &[Member]| members.iter().map(|member| member.engine.0).collect();
    let conf = Conf { voters: ids(&sorted.voters), learners: ids(&sorted.learners), ..Conf::default() };
    let names = sorted.all().map(|member| (member.engine.0, member.node)).collect();
    Snapshot { index, members: members.clone(), engine: SnapshotHandle { index: index.0, term, conf, names }.encode() }
}

impl Raft {
    /// Starts from the content of the log store, which is empty on a server that waits to be added.
    ///
    /// The host must have restored the snapshot's state; everything committed after it comes out of `ready` again.
    ///
    /// # Errors
    /// [`RecoverError`] when the parts do not fit together.
    pub fn new(found: &Recovered, config: Config, rng: Rng) -> Result<Self, RecoverError> {
        let id = found.engine;
        if id.0 == 0 {
            return Err(RecoverError::Id);
        }

        let handle = found.snapshot.as_ref().map(|snapshot| SnapshotHandle::decode(&snapshot.engine)).transpose();
        let handle = handle.map_err(|_malformed| RecoverError::Snapshot)?;
        let vote = found.vote.as_deref().map(Vote::decode).transpose().map_err(|_malformed| RecoverError::Vote)?;
        let base = handle.as_ref().map_or((0, 0), |handle| (handle.index, handle.term));
        let entries = entries(&found.log, base)?;
        let hard = hard_state(vote, base, entries.len() as u64)?;
        // A server that has just started in its cluster has not answered any peer yet.
        let restarted = !entries.is_empty() || vote.is_some();

        let mut log = covered(&found.trailing, base);
        log.extend(entries);
        let memory = MemoryStorage::new(hard.clone(), handle.clone(), log, Trailing::new(&config));
        let node = RawNode::new(&settings(id, base.0, &config), memory, &slog::Logger::root(slog::Discard, slog::o!()))
            .map_err(|_refused| RecoverError::Contradiction)?;

        let conf = handle.as_ref().map(|handle| handle.conf.clone()).unwrap_or_default();
        let names = handle.iter().flat_map(|handle| handle.names.iter().copied()).collect();
        let mut raft = Self {
            id: id.0,
            node,
            rng,
            timeout: 0,
            // Differs from the current state, so that the first timeout is drawn.
            timeout_chosen_for: (StateRole::Leader, u64::MAX),
            vote_ban_ticks: if restarted { config.election_ticks() + 1 } else { 0 },
            config,
            confs: VecDeque::from([(base.0, conf, names)]),
            names: handle.iter().flat_map(|handle| handle.names.iter().copied()).collect(),
            undelivered: VecDeque::new(),
            delivered: base.0,
            pending_batches: VecDeque::new(),
            batch: 0,
            unwritten_bytes: 0,
            written_vote: Vote::of(&hard),
            durable_vote: vote.unwrap_or_default(),
            compaction: None,
            discarded_before: 0,
            transferred: None,
            ticks: 0,
            read_round: None,
            candidacy_ticks: 1,
            probes: BTreeMap::new(),
            acceptance: None,
            leader_commit: 0,
        };

        raft.overwrite_timeout();
        raft.campaign_if_only_voter();
        raft.overwrite_timeout();
        Ok(raft)
    }
}

fn entries(log: &[(u64, Bytes)], base: (u64, u64)) -> Result<VecDeque<pb::Entry>, RecoverError> {
    let mut entries = VecDeque::with_capacity(log.len());
    let mut at = base;
    for (index, record) in log {
        let entry = Entry::decode(record).map_err(|_malformed| RecoverError::Record(*index))?;
        if entry.index != *index || entry.index != at.0 + 1 || entry.term < at.1 {
            return Err(RecoverError::Contradiction);
        }
        at = (entry.index, entry.term);
        entries.push_back(entry.into_engine().map_err(|_malformed| RecoverError::Record(*index))?);
    }
    if base.0 == 0 && !entries.is_empty() { Err(RecoverError::Contradiction) } else { Ok(entries) }
}

/// Decodes the entries up to the snapshot. They are kept only for peers that lag, so everything up to the last invalid
/// one is left out.
fn covered(records: &[(u64, Bytes)], base: (u64, u64)) -> VecDeque<pb::Entry> {
    let mut entries = VecDeque::new();
    let (mut index, mut term) = base;
    for (stored, record) in records.iter().rev() {
        let entry = Entry::decode(record).ok().filter(|entry| entry.index == index && *stored == index);
        // The last one is the entry at which the snapshot was taken.
        let fits = |entry: &Entry| if entries.is_empty() { entry.term == term } else { entry.term <= term };
        let Some(entry) = entry.filter(fits).and_then(|entry| entry.into_engine().ok()) else { break };
        index = index.saturating_sub(1);
        term = entry.term;
        entries.push_front(entry);
    }
    entries
}

/// Builds the hard state. Fails on a commit index beyond the end of the log, on which the `raft` crate would panic.
fn hard_state(vote: Option<Vote>, base: (u64, u64), length: u64) -> Result<pb::HardState, RecoverError> {
    let mut hard = pb::HardState { term: base.1, commit: base.0, ..pb::HardState::default() };
    if let Some(vote) = vote {
        if vote.commit > base.0 + length || vote.term < base.1 {
            return Err(RecoverError::Contradiction);
        }
        hard.term = vote.term;
        hard.vote = vote.vote;
        hard.commit = vote.commit.max(base.0);
    } else if length > 0 {
        return Err(RecoverError::Contradiction);
    }
    Ok(hard)
}

fn settings(id: EngineId, applied: u64, config: &Config) -> raft::Config {
    raft::Config {
        id: id.0,
        election_tick: config.election_ticks() as usize,
        heartbeat_tick: HEARTBEAT_TICKS as usize,
        applied,
        max_size_per_msg: APPEND_BYTES_MAX as u64,
        max_inflight_msgs: APPENDS_MAX,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        batch_append: true,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: TURN_BYTES_MAX as u64,
        ..raft::Config::default()
    }
}
