//! One replicated log behind a sans-IO interface, with two engines: [`raft`] and [`paxos`].
//!
//! This module defines the types that the rest of the agent uses for consensus: the peers, what a turn of the engine
//! asks for ([`Ready`]), what goes to disk ([`Write`]) and what was agreed ([`Committed`]). It exposes no terms, votes
//! or ballots, opens no socket or file, reads no clock and uses only the RNG that it is given.
//!
//! # What the host does
//!
//! After every call of the engine, and until [`Engine::ready`] answers `None`:
//!
//! 1. send [`Ready::now`]; if a message's [`Envelope::needs_state`] names an index, stream the catalog encoded at that
//!    index (the state of the last [`Write::Compact`] or [`Write::Install`]) beside it, and report the outcome to
//!    [`Engine::peer`] with [`News::SnapshotArrived`] or [`News::SnapshotLost`];
//! 2. queue [`Ready::store`] for the disk; everything queued may go into one transaction, which is synced if one of the
//!    batches asks for it ([`Ready::sync`]);
//! 3. apply [`Ready::apply`] in order, then call [`Engine::applied`]; answer [`Ready::reads`] once their index is
//!    applied;
//! 4. when a batch and all before it are on the disk (or in its cache, where `sync` was false), call [`Engine::stored`] and
//!    send what it returns.
//!
//! A message that needs state must be passed to [`Engine::step`] only after its stream has arrived completely. If the
//! next `ready` then holds [`Write::Install`] with that index, the state belongs to it: its chunks go into the same
//! transaction, and it replaces the store when [`Committed::Snapshot`] comes out. Otherwise the message was stale, and
//! the state is dropped.
//!
//! # Storage and algorithm
//!
//! [`store`] keeps the log in segment files, and snapshots in redb. Compaction starts after 32 MiB of log, keeps the
//! last entries for peers that lag, and writes the state in small steps between other batches. A message waits for the
//! disk only if it promises something. The first servers agree on one cluster in [`bootstrap`]; its id includes the [`Algorithm`].

mod algorithm;
pub mod bootstrap;
mod config;
pub mod file;
pub mod lease;
#[doc(hidden)]
pub mod malformed;
mod os;
pub mod paxos;
pub mod raft;
pub mod store;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod tests;
mod trailing;

pub use algorithm::{Algorithm, Mismatch};
pub use config::Config;
pub use lictor_catalog::Index;

use bytes::Bytes;
use config::{HEARTBEAT_TICKS, MEMBERS_MAX, READ_INDEXES_MAX, TURN_BYTES_MAX, UNWRITTEN_BYTES_MAX};
use lictor_base::rng::Rng;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use store::REBUILD;
use uuid::Uuid;

/// First byte of every encoded message.
const FORMAT: u8 = 1;

/// Maximum size of a command. One entry of the log travels in one message, however large it is.
pub const COMMAND_BYTES_MAX: usize = 63 << 20;

/// Identity of a log store: random, created with the store and never reused. A server whose data directory was emptied
/// is a new peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EngineId(pub u64);

/// Another engine, identified by its log store.
pub type Peer = EngineId;

impl fmt::Display for EngineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One server of the replicated configuration: its log store, and the node that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    pub engine: EngineId,
    pub node: Uuid,
}

/// The replicated configuration. Learners get the log and have no vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
}

impl Members {
    /// Voters, then learners.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        self.voters.iter().chain(&self.learners)
    }

    #[must_use]
    pub fn node(&self, peer: Peer) -> Option<Uuid> {
        self.all().find(|member| member.engine == peer).map(|member| member.node)
    }

    #[must_use]
    pub fn is_voter(&self, peer: Peer) -> bool {
        self.voters.iter().any(|member| member.engine == peer)
    }

    fn sorted(&self) -> Self {
        let mut sorted = self.clone();
        sorted.voters.sort_unstable();
        sorted.learners.sort_unstable();
        sorted
    }

    /// Whether there is a voter, and every member has an id of its own.
    fn is_sane(&self) -> bool {
        let ids: BTreeSet<Peer> = self.all().map(|member| member.engine).filter(|id| id.0 != 0).collect();
        !self.voters.is_empty() && ids.len() == self.all().count() && ids.len() <= MEMBERS_MAX
    }
}

/// A message between two engines. Opaque: only an engine of the same kind can read it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Envelope(Content);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Content {
    Raft(Box<raft::codec::Message>),
    Paxos(Box<paxos::codec::Message>),
}

/// Bytes that are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEnvelope {
    #[error("consensus message of format {0}, but this version reads format {FORMAT}: upgrade this server first")]
    Format(u8),
    #[error("consensus message cannot be decoded: the peer is broken or the connection is damaged, reconnect")]
    Damaged,
}

impl Envelope {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// # Errors
    /// [`BadEnvelope`] when the bytes are of another format or damaged.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadEnvelope> {
        match bytes.first() {
            Some(&format) if format != FORMAT => Err(BadEnvelope::Format(format)),
            _ => decode(FORMAT, bytes).ok_or(BadEnvelope::Damaged),
        }
    }

    /// Whether it may be large, or must not overtake one that is. These messages keep their order among themselves; all
    /// others may overtake them, so that a heartbeat need not wait.
    #[must_use]
    pub fn is_bulk(&self) -> bool {
        match &self.0 {
            Content::Raft(message) => message.is_append(),
            Content::Paxos(message) => message.is_ordered(),
        }
    }

    /// Whether it asks for a vote or a promise, or gives one.
    #[doc(hidden)]
    #[must_use]
    pub fn is_election(&self) -> bool {
        match &self.0 {
            Content::Raft(message) => message.is_election(),
            Content::Paxos(message) => message.is_election(),
        }
    }

    /// Whether it is an append without entries. It may be delayed, and any later bulk message makes it needless.
    #[doc(hidden)]
    #[must_use]
    pub fn is_commit_notice(&self) -> bool {
        matches!(&self.0, Content::Raft(message) if message.is_empty_append())
    }

    /// Total size of its entries in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match &self.0 {
            Content::Raft(message) => message.size(),
            Content::Paxos(message) => message.size(),
        }
    }

    /// The index whose encoded state must be sent beside this message.
    #[must_use]
    pub fn needs_state(&self) -> Option<Index> {
        match &self.0 {
            Content::Raft(message) => message.snapshot.as_ref().map(|snapshot| Index(snapshot.index)),
            Content::Paxos(message) => message.needs_state(),
        }
    }
}

/// The postcard form of `value` behind a first byte that names the format.
fn encode<T: Serialize>(format: u8, value: &T) -> Bytes {
    postcard::serialize_with_flavor(value, vec![format]).expect("memory takes every value of our own types").into()
}

/// Reads what [`encode`] wrote, and nothing else.
fn decode<'a, T: Deserialize<'a>>(format: u8, bytes: &'a [u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes.strip_prefix(&[format])?).ok()
}

/// See [`Engine::fingerprint`]. A command begins with its time and a random id, so its start identifies it.
fn fingerprint(epoch: u64, command: Option<&Bytes>) -> u32 {
    let start = command.map_or(&[][..], |command| &command[..command.len().min(256)]);
    crc32c::crc32c_append(crc32c::crc32c(&epoch.to_le_bytes()), start)
}

/// Refers to the state at one index. The state itself is sent and stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub index: Index,
    pub members: Members,
    /// What the engine needs to continue from this index.
    engine: Bytes,
}

/// One change to the disk. All writes of a batch form one transaction. Each is idempotent.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Contiguous log records. They replace everything stored from the first one's index on.
    Append(Vec<(u64, Bytes)>),
    /// Removes the log records from this index on.
    Truncate(u64),
    /// What the engine has promised to its peers. `guard`: losing this record could elect two leaders, so it is
    /// committed in two phases.
    Vote { record: Bytes, guard: bool },
    /// Replaces the whole log with the state at the snapshot's index.
    Install(Snapshot),
    /// Replaces the log up to the snapshot's index with the state there, from which this server then starts.
    Compact(Snapshot),
    /// No peer needs the records before this index. They are deleted in steps, once a stored state covers them.
    Forget(u64),
    /// The bootstrap promise (see [`bootstrap`]); `None` removes it.
    Promise(Option<Bytes>),
    /// The cluster this store belongs to. It changes only in the recovery from a lost quorum.
    Cluster(Uuid),
    /// Every server can read a log in segments, so the store may change to that format. It does so in the background
    /// and forgets the request when it is closed; the host repeats it.
    UseSegments,
    /// Records whether the log can be relied on.
    Integrity(store::Integrity),
}

/// Number of a batch; later batches have greater ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Batch(pub u64);

/// What one turn of the engine asks for.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    pub batch: Batch,
    /// Messages to send at once: they promise nothing that is not on disk.
    pub now: Vec<(Peer, Envelope)>,
    /// To be written in one transaction.
    pub store: Vec<Write>,
    /// Whether this batch needs an fsync.
    pub sync: bool,
    /// Number of messages that wait for [`Engine::stored`].
    pub then: usize,
    /// What was agreed, in order. Everything comes out once per start of the engine.
    pub apply: Vec<Committed>,
    /// Answered requests of [`Engine::read_index`], each with the index that must be applied for a fresh read.
    pub reads: Vec<(u64, Index)>,
}

/// What was agreed.
#[derive(Clone, Debug, PartialEq)]
pub enum Committed {
    Command {
        index: Index,
        command: Bytes,
    },
    /// These members are now in force. A joint change yields this twice; it is complete when [`Status::changing`] is
    /// false.
    Members {
        index: Index,
        members: Members,
    },
    /// The state that came with [`Write::Install`] replaces the current one.
    Snapshot(Snapshot),
    /// An entry of the engine itself: there is nothing to apply, but the index advances.
    Nothing {
        index: Index,
    },
}

impl Committed {
    #[must_use]
    pub const fn index(&self) -> Index {
        match self {
            Self::Command { index, .. } | Self::Members { index, .. } | Self::Nothing { index } => *index,
            Self::Snapshot(snapshot) => snapshot.index,
        }
    }
}

/// What the host reports about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    Unreachable,
    Reconnected,
    SnapshotArrived,
    SnapshotLost,
    /// After [`Refused::Forgotten`]. A leader never lowers what it has counted as acknowledged, so this server ends its
    /// epoch.
    RecordsLost,
}

/// Why the engine refused a call. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("this server does not lead; ask the leader")]
    NotLeader(Option<Peer>),
    #[error("the leader is busy (not settled, handing over, or too much waits for agreement); try again")]
    Busy,
    #[error("a change of members is under way; try again when it is done")]
    ChangePending,
    #[error("these are the members already")]
    Unchanged,
    #[error("the engine cannot do this")]
    Unsupported,
    #[error("a command of {0} bytes is too large; at most {COMMAND_BYTES_MAX} bytes are possible")]
    TooLarge(usize),
    #[error("a malformed message or list of members was refused")]
    Malformed,
    /// The leader has an acknowledgement for records that are missing here: the disk lost what it had reported as
    /// synced.
    #[error("this server's log ends at index {last}, but it told the leader that it holds index {told}")]
    Forgotten { last: Index, told: Index },
}

/// The end of a log, comparable only within one cluster: of two servers, the one with the greater end has every agreed
/// entry that the other one has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    epoch: u128,
    index: u64,
}

impl LogEnd {
    /// Reads what `Display` wrote.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, index) = text.split_once('.')?;
        Some(Self { epoch: epoch.parse().ok()?, index: index.parse().ok()? })
    }
}

impl fmt::Display for LogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.index)
    }
}

/// The log of a server that lost its quorum, treated as if everything in it had been agreed.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The commands after [`Status::applied`].
    pub commands: Vec<(Index, Bytes)>,
    /// Taken at the end of the log, with the requested members.
    pub snapshot: Snapshot,
    /// The record of the [`Write::Vote`] that belongs to the snapshot.
    pub vote: Bytes,
}

/// The engine's current state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub algorithm: Algorithm,
    pub leader: Option<Peer>,
    pub leading: bool,
    /// Rises with every change of leadership.
    pub epoch: u64,
    pub committed: Index,
    /// The highest commit index that a leader has reported; this server's log may not reach it yet.
    pub told: Index,
    pub applied: Index,
    /// The last index of this server's log.
    pub last: Index,
    pub end: LogEnd,
    pub members: Members,
    /// A change of members is under way.
    pub changing: bool,
    /// An entry of this epoch has been applied here, and with it everything agreed before.
    pub settled: bool,
    /// A leadership transfer was started in this epoch: there is no lease for the rest of it.
    pub transferred: bool,
    /// On the leader: how far each peer's log is known to reach.
    pub progress: BTreeMap<Peer, Index>,
}

/// Why an engine cannot start from what was recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    #[error("log record {0} cannot be read by this version: run the version that wrote it")]
    Record(u64),
    #[error("the snapshot's record cannot be read by this version: run the version that wrote it")]
    Snapshot,
    #[error("the vote's record cannot be read by this version: run the version that wrote it")]
    Vote,
    #[error("log, snapshot and commit index contradict each other. {REBUILD}")]
    Contradiction,
    #[error("an engine id of zero was given")]
    Id,
}

/// Creates a server's engine from the content of its log store, which is empty on a server that waits to be added. The
/// host is given this function at its start, so that the simulator can inject bugs.
pub type Make = fn(Algorithm, &store::Recovered, &Config, Rng) -> Result<Box<dyn Engine + Send>, RecoverError>;

/// One replicated log. No clock, socket or disk inside: effects come out of [`Engine::ready`].
pub trait Engine {
    /// One tick of the caller's clock. Never make up for missed ticks: that would shorten the time for which promises
    /// hold.
    fn tick(&mut self);

    /// # Errors
    /// [`Refused::Malformed`] when the message is invalid, [`Refused::Busy`] when too many read-index requests wait,
    /// [`Refused::Forgotten`] when this server has lost records.
    fn step(&mut self, from: Peer, envelope: Envelope) -> Result<(), Refused>;

    /// Leader only. Returns the index that the command gets if it is committed. If another entry is applied at that
    /// index, the command is lost; if a snapshot covers the index, its outcome is unknown. The command carries its own
    /// id.
    ///
    /// # Errors
    /// [`Refused`], as its variants say; the command was certainly not proposed.
    fn propose(&mut self, command: Bytes) -> Result<Index, Refused>;

    /// Requests a read index, which comes out in [`Ready::reads`]. The answer may never come: the caller must time out
    /// and retry with a new `ask`.
    ///
    /// # Errors
    /// [`Refused::NotLeader`] when no leader is known, [`Refused::Busy`] on a leader that is not settled or has too
    /// many requests.
    fn read_index(&mut self, ask: u64) -> Result<(), Refused>;

    /// Leader only: starts to hand leadership to a voter. The transfer does not need this server's disk, and may fail
    /// without notice.
    ///
    /// # Errors
    /// [`Refused::NotLeader`], or [`Refused::Unsupported`] when `to` is not another voter.
    fn transfer(&mut self, to: Peer) -> Result<(), Refused>;

    /// Leader only: replaces the members with this complete list; one change at a time. Hand over leadership before
    /// removing the leader.
    ///
    /// # Errors
    /// [`Refused`], as its variants say.
    fn change(&mut self, members: &Members) -> Result<(), Refused>;

    fn ready(&mut self) -> Option<Ready>;

    /// Everything up to this batch is written, and synced where `sync` asked for it. Returns the messages that waited
    /// for that.
    fn stored(&mut self, batch: Batch) -> Vec<(Peer, Envelope)>;

    /// Everything up to `upto` is applied.
    fn applied(&mut self, upto: Index);

    /// The log should be compacted: it is long, or a peer needs a newer snapshot than there is.
    fn needs_compaction(&self) -> bool;

    /// Replaces the log up to `upto`, which must be applied, with the state there, except for entries that peers that
    /// lag a little may need. The host keeps a clone of its applied state, then calls this. The next `ready` holds the
    /// [`Write::Compact`] with that index, unless a newer snapshot made it unnecessary. The clone is written after
    /// that, in steps, while the log store still holds the old state and the whole log.
    fn compact(&mut self, upto: Index);

    fn peer(&mut self, peer: Peer, news: News);

    /// For an operator's recovery from a permanently lost quorum: see [`Claim`]. Changes nothing here; the host must
    /// replace this engine with a Raft engine that is created from the claim.
    fn claim(&self, members: &Members) -> Option<Claim>;

    fn status(&self) -> Status;

    /// A checksum of the entry at this index, equal on all servers that have the same one. `None` if it is not in the log.
    #[doc(hidden)]
    fn fingerprint(&self, _index: Index) -> Option<u32> {
        None
    }
}
