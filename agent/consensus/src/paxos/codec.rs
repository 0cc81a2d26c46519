//! Messages and records of Paxos, on the wire and on the disk. No type of the `omnipaxos` crate is encoded, so that the
//! formats do not change with it.

use crate::{Index, MEMBERS_MAX, Members, Peer, Snapshot, decode, encode};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// First byte of every record in the log store. Raft's begin with 1, so neither engine reads those of the other.
const FORMAT: u8 = 2;
/// Upper limits for received ballots (`BALLOT_MAX`) and other numbers (`NUMBER_MAX`), so increments cannot overflow.
pub(super) const BALLOT_MAX: Ballot = Ballot::MAX - MEMBERS_MAX as Ballot;
const NUMBER_MAX: u64 = (usize::MAX >> 1) as u64;
/// Memory that an entry is assumed to take beside its command, in bytes.
const ENTRY_COST: usize = 64;

/// A Paxos proposal number. Each belongs to one voter: see [`Configuration::owner`]. 0 stands for none.
pub(crate) type Ballot = u32;

/// A log entry. If two logs have entries of the same ballot at the same index, they are equal up to that index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The ballot in which it was first proposed.
    pub ballot: Ballot,
    pub(crate) value: Value,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Value {
    /// The first entry of a leader.
    Nothing,
    Command(Bytes),
    /// The stop sign: the last entry of a configuration, with the members of the next one.
    Stop(Box<Members>),
}

/// The servers that agree on the entries from one stop sign to the next.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Configuration {
    /// The index of the stop sign with which this configuration began.
    pub(super) since: u64,
    /// The ballot of that stop sign, and the lowest one of this configuration.
    pub(super) ballot: Ballot,
    pub(super) members: Members,
}

/// The metadata of a snapshot: its last index and ballot, and the configuration there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotHandle {
    pub(crate) index: u64,
    pub(super) ballot: Ballot,
    pub(super) configuration: Configuration,
}

/// What an acceptor must remember, and how much of its log it knows to be decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The promised ballot: no lower one is accepted. It never decreases, even from one configuration to the next.
    pub promised: Ballot,
    /// The ballot in which the log was accepted in this configuration.
    pub accepted: Ballot,
    pub decided: u64,
}

/// The entries that follow an index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Suffix {
    pub(super) after: u64,
    pub(super) entries: Vec<Entry>,
}

/// A message between two engines. Its header carries the sender's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(super) header: Header,
    pub(super) body: Body,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Header {
    /// The sender's configuration, identified by its [`Configuration::since`].
    pub(super) configuration: u64,
    /// The sender's [`Vote::promised`]: for a proposer, its own ballot.
    pub(super) ballot: Ballot,
    pub(super) decided: u64,
}

/// Session and counter of a message to one acceptor, which uses them to detect lost messages.
pub(super) type Sequence = (u64, u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Body {
    /// Phase 1a. `succeeds`: a ballot whose leader has given up its lease for this one.
    Prepare {
        accepted: Ballot,
        last: u64,
        succeeds: Option<Ballot>,
    },
    /// Phase 1b, with what the proposer lacks.
    Promise {
        accepted: Ballot,
        last: u64,
        suffix: Option<Suffix>,
    },
    /// Phase 2a for the proposer's log, with what the acceptor lacks.
    Sync(Sequence, Suffix),
    /// Phase 2a for further entries.
    Accept(Sequence, Vec<Entry>),
    /// Phase 2b.
    Accepted {
        last: u64,
    },
    Decide(Sequence),
    /// The acceptor has missed a message, and begins again with phase 1.
    PrepareAgain,

    Heartbeat(Heartbeat),
    /// Acknowledges a heartbeat. `accepted` repeats the last `Accepted`, which may have been lost.
    HeartbeatResponse {
        round: u64,
        accepted: u64,
    },
    Leaderless(ElectionStatus),
    /// Leadership transfer: the receiver campaigns at once.
    TakeOver,
    ReadIndex {
        request_id: u64,
    },
    ReadIndexResponse {
        request_id: u64,
        index: u64,
    },

    /// The receiver lacks decided entries, and must fetch them before it can take part.
    Behind,
    /// Requests the decided entries that the sender lacks.
    Fetch,
    /// Decided entries, in response to `Fetch`. `more`: further pieces follow without another `Fetch`.
    Learn {
        suffix: Suffix,
        more: bool,
    },
    /// A snapshot, for a server that cannot catch up from entries.
    State(SnapshotHandle),
    /// Asks whether the receiver has finished responding to a `Fetch`.
    Probe(u64),
    /// Repeats the number of the `Probe`; `None` if the sender has not finished yet.
    ProbeResponse(Option<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// Whether the sender is the elected leader, rather than a candidate.
    pub(super) leads: bool,
    pub(super) round: u64,
    pub(super) last: u64,
    /// The last index that the receiver has reported as accepted in this ballot.
    pub(super) accepted: u64,
}

/// What a server without a leader sends to each voter.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ElectionStatus {
    /// The sender has received the receiver's `Leaderless`, so the link works in both directions.
    pub(super) is_mutual: bool,
    /// The sender's rank as a candidate; `None` if it cannot be elected.
    pub(super) rank: Option<Rank>,
}

/// The order of candidates: among the servers that could be elected, the one with the greatest rank goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Rank {
    pub(super) priority: u32,
    pub(super) decided: u64,
    pub(super) peer: Peer,
}

/// A value that is stored in the log store.
pub trait Record: Serialize + for<'a> Deserialize<'a> {
    fn is_sane(&self) -> bool;

    fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    fn decode(record: &[u8]) -> Option<Self> {
        decode(FORMAT, record).filter(Self::is_sane)
    }
}

impl Record for Entry {
    fn is_sane(&self) -> bool {
        self.ballot <= BALLOT_MAX && self.stop().is_none_or(Members::is_sane)
    }
}

impl Record for Vote {
    fn is_sane(&self) -> bool {
        self.accepted <= self.promised && self.promised <= BALLOT_MAX
    }
}

impl Record for SnapshotHandle {
    fn is_sane(&self) -> bool {
        let Configuration { since, ballot, members } = &self.configuration;
        (1..=self.index).contains(since)
            && self.index <= NUMBER_MAX
            && (*ballot..=BALLOT_MAX).contains(&self.ballot)
            && members.is_sane()
    }
}

impl Entry {
    /// The size of the entry, as it counts towards the limits on memory and on messages.
    pub(super) fn cost(&self) -> usize {
        ENTRY_COST + self.command().map_or(0, Bytes::len)
    }

    pub const fn command(&self) -> Option<&Bytes> {
        if let Value::Command(command) = &self.value { Some(command) } else { None }
    }

    pub(super) fn stop(&self) -> Option<&Members> {
        if let Value::Stop(members) = &self.value { Some(members) } else { None }
    }
}

impl Configuration {
    /// Ballots go round the voters, beginning with the first one. So no two servers propose with the same ballot, and a
    /// leader that names itself first in a stop sign keeps its own.
    pub(super) fn owner(&self, ballot: Ballot) -> Option<Peer> {
        let voters = &self.members.voters;
        let position = (ballot.checked_sub(self.ballot)? as usize).checked_rem(voters.len())?;
        Some(voters[position].engine)
    }

    /// The greatest value that a majority of the voters has reached.
    pub(super) fn majority<T: Ord + Copy + Default>(&self, value: impl Fn(Peer) -> T) -> T {
        let mut values: Vec<T> = self.members.voters.iter().map(|voter| value(voter.engine)).collect();
        values.sort_unstable_by(|a, b| b.cmp(a));
        values.get(values.len() / 2).copied().unwrap_or_default()
    }
}

impl SnapshotHandle {
    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot { index: Index(self.index), members: self.configuration.members.sorted(), engine: self.encode() }
    }
}

impl Suffix {
    pub(super) const fn last(&self) -> u64 {
        self.after.saturating_add(self.entries.len() as u64)
    }
}

impl Body {
    fn entries(&self) -> &[Entry] {
        match self {
            Self::Promise { suffix: Some(suffix), .. } | Self::Sync(_, suffix) | Self::Learn { suffix, .. } => {
                &suffix.entries
            }
            Self::Accept(_, entries) => entries,
            _ => &[],
        }
    }

    /// Whether this message must be delivered in order with the messages that carry entries.
    pub(super) const fn is_ordered(&self) -> bool {
        !matches!(
            self,
            Self::Accepted { .. }
                | Self::Heartbeat(_)
                | Self::HeartbeatResponse { .. }
                | Self::Leaderless(_)
                | Self::ReadIndex { .. }
                | Self::ReadIndexResponse { .. }
                | Self::State(_)
        )
    }
}

impl Message {
    pub(crate) const fn is_ordered(&self) -> bool {
        self.body.is_ordered()
    }

    pub(crate) fn size(&self) -> usize {
        self.body.entries().iter().map(Entry::cost).sum()
    }

    pub(crate) const fn is_election(&self) -> bool {
        matches!(self.body, Body::Leaderless(_) | Body::Prepare { .. } | Body::Promise { .. })
    }

    pub(crate) const fn needs_state(&self) -> Option<Index> {
        if let Body::State(handle) = &self.body { Some(Index(handle.index)) } else { None }
    }

    /// Whether a correct engine could have sent this message.
    pub(super) fn is_sane(&self) -> bool {
        let Header { ballot, decided, .. } = self.header;
        let is_body_valid = match &self.body {
            Body::Prepare { accepted, last, .. } => *accepted <= ballot && (decided..=NUMBER_MAX).contains(last),
            // The suffix may start beyond `last`: the proposer may have learnt more entries than the acceptor holds.
            Body::Promise { accepted, last, suffix } => {
                *accepted <= ballot
                    && (decided..=NUMBER_MAX).contains(last)
                    && suffix.as_ref().is_none_or(|suffix| suffix.last() == suffix.after.max(*last))
            }
            Body::Sync((_, counter), _) => *counter <= NUMBER_MAX,
            Body::Learn { suffix, .. } => suffix.last() <= decided,
            Body::State(handle) => handle.is_sane() && handle.index <= decided && handle.ballot <= ballot,
            _ => true,
        };
        let is_entry_valid = |entry: &Entry| entry.is_sane() && entry.ballot <= ballot;
        is_body_valid && ballot <= BALLOT_MAX && decided <= NUMBER_MAX && self.body.entries().iter().all(is_entry_valid)
    }
}
