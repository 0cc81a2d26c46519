//! The content of every server's log, taken from its writes to disk, and the committed entries: the data that the log's
//! invariants check.
//!
//! This only observes effects. The *chain* of a log at an index is a hash of all records up to there, so two logs are
//! equal up to an index exactly when their chains are equal there.

use super::world::World;
use ::raft::eraftpb::EntryType;
use bytes::Bytes;
use lictor_catalog::{Command, Entry};
use lictor_consensus::paxos::codec::Record as _;
use lictor_consensus::{Write, paxos, raft};
use lictor_core::server::replica::Replica;
use lictor_core::server::role::Role;
use lictor_core::view::View;
use std::collections::{BTreeMap, BTreeSet};

/// A position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub index: u64,
    pub term: u64,
    /// Hash of all records up to here.
    pub chain: u64,
}

/// An elected server, with the newest committed position and the content of its log there.
#[derive(Clone, Copy, Debug)]
pub struct Election {
    pub node: usize,
    pub epoch: u64,
    /// The newest position that was committed in an earlier epoch.
    pub agreed: Option<Position>,
    /// The server's own log position at the index of `agreed`; `None` if it has none. Its snapshot counts too, since
    /// entries are committed before they are compacted.
    pub held: Option<Position>,
}

/// A committed command.
#[derive(Clone, Debug)]
pub struct CommittedCommand {
    pub index: u64,
    /// When the first server was seen to have applied it.
    pub at: u64,
    /// The timestamp in the log entry, in ms.
    pub time_ms: u64,
    pub command: Command,
}

#[derive(Default)]
struct Log {
    /// The position of the snapshot; `None` if it is unknown, because no server was seen to apply that index.
    base: Option<Position>,
    records: BTreeMap<u64, (Position, Bytes)>,
}

impl Log {
    fn position(&self, index: u64) -> Option<Position> {
        match self.base {
            Some(base) if base.index == index => Some(base),
            _ => self.records.get(&index).map(|(position, _)| *position),
        }
    }
}

/// The observed logs of all servers.
#[derive(Default)]
pub struct Logs {
    by_node: BTreeMap<usize, Log>,
    /// Every position that any server ever appended.
    pub appended: Vec<(usize, Position)>,
    /// Every position that any server ever applied.
    pub applied: Vec<(usize, Position)>,
    pub elections: Vec<Election>,
    /// In the order of the log.
    pub commands: Vec<CommittedCommand>,
    agreed: BTreeMap<u64, Position>,
    elected: BTreeSet<(usize, u64)>,
}

const ORIGIN: Position = Position { index: 0, term: 0, chain: 0xcbf2_9ce4_8422_2325 };

impl Logs {
    /// Records the log that a starting server has found on its disk.
    pub(super) fn recovered(&mut self, node: usize, snapshot: Option<u64>, records: &[(u64, Bytes)]) {
        let base = snapshot.map_or(Some(ORIGIN), |index| self.base(index));
        self.by_node.insert(node, Log { base, records: BTreeMap::new() });
        self.append(node, records);
    }

    /// The position of a snapshot. The first snapshot is the initial configuration of the first servers, which is in no
    /// log.
    fn base(&self, index: u64) -> Option<Position> {
        let first = self.agreed.first_key_value().is_none_or(|(first, _)| *first > index);
        let begun = first.then_some(Position { index, ..ORIGIN });
        self.agreed.get(&index).copied().or(begun)
    }

    #[cfg(test)]
    pub(super) fn snapshot_index(&self, node: usize) -> Option<u64> {
        Some(self.by_node.get(&node)?.base?.index)
    }

    pub(super) fn write(&mut self, node: usize, write: &Write) {
        match write {
            Write::Append(records) => self.append(node, records),
            Write::Truncate(from) => {
                self.by_node.entry(node).or_default().records.split_off(from);
            }
            Write::Install(snapshot) => {
                let base = self.base(snapshot.index.0);
                self.by_node.insert(node, Log { base, records: BTreeMap::new() });
            }
            Write::Compact(snapshot) => {
                let agreed = self.agreed.get(&snapshot.index.0).copied();
                let log = self.by_node.entry(node).or_default();
                log.base = log.position(snapshot.index.0).or(agreed);
                // Keep the compacted records for now. A compaction can precede the publication of the applied index,
                // and `applied_up_to` must still record them; it then removes them.
            }
            Write::Vote { .. }
            | Write::Promise(_)
            | Write::Cluster(_)
            | Write::Forget(_)
            | Write::UseSegments
            | Write::Integrity(_) => {}
        }
    }

    fn append(&mut self, node: usize, records: &[(u64, Bytes)]) {
        let Some((first, _)) = records.first() else { return };
        let log = self.by_node.entry(node).or_default();
        log.records.split_off(first);
        for (index, record) in records {
            let Some(before) = index.checked_sub(1).and_then(|before| log.position(before)) else { return };
            let Some((term, _)) = read(record) else { return };
            let chain =
                (before.chain ^ u64::from(crc32c::crc32c(record))).wrapping_mul(0x0100_0000_01b3).rotate_left(17);
            let position = Position { index: *index, term, chain };
            log.records.insert(*index, (position, record.clone()));
            self.appended.push((node, position));
        }
    }

    /// Records that a server has applied the entries after `from`, up to and including `applied`.
    fn applied_up_to(&mut self, node: usize, from: u64, applied: u64, now: u64) {
        let Some(log) = self.by_node.get_mut(&node).filter(|_| from < applied) else { return };
        for (position, record) in log.records.range(from + 1..=applied).map(|(_, held)| held) {
            self.applied.push((node, *position));
            if self.agreed.contains_key(&position.index) {
                continue;
            }
            self.agreed.insert(position.index, *position);
            if let Some(Entry { time_ms, command, .. }) = entry(record) {
                self.commands.push(CommittedCommand { index: position.index, at: now, time_ms, command });
            }
        }
        if let Some(base) = log.base {
            log.records = log.records.split_off(&(base.index + 1));
        }
    }

    fn elected(&mut self, node: usize, epoch: u64) -> bool {
        if !self.elected.insert((node, epoch)) {
            return false;
        }
        let agreed = self.agreed.values().rev().find(|position| position.term < epoch).copied();
        let log = self.by_node.get(&node);
        let below = |position: &Position| log.and_then(|log| log.base).is_some_and(|base| base.index >= position.index);
        let held =
            agreed.and_then(|position| if below(&position) { Some(position) } else { log?.position(position.index) });
        self.elections.push(Election { node, epoch, agreed, held });
        true
    }
}

impl World {
    pub(super) fn record_applied(&mut self, node: usize, old: &View, new: &View) {
        let now = self.now;
        self.logs.applied_up_to(node, old.applied.0, new.applied.0, now);
    }

    pub(super) fn record_election(&mut self, node: usize) {
        let role = self.nodes[node].process.as_ref().and_then(|process| process.agent.role());
        let Some(status) = role.and_then(Role::replica).map(Replica::status).filter(|status| status.leading) else {
            return;
        };
        let epoch = status.epoch;
        if self.logs.elected(node, epoch) {
            self.observe(node, super::history::Observation::Elected { epoch });
        }
    }
}

/// The epoch of a record of either engine, and its command if it is one.
fn read(record: &[u8]) -> Option<(u64, Option<Bytes>)> {
    if let Some(entry) = paxos::codec::Entry::decode(record) {
        return Some((entry.ballot.into(), entry.command().cloned()));
    }
    let entry = raft::codec::Entry::decode(record).ok()?.into_engine().ok()?;
    let plain = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    Some((entry.term, plain.then_some(entry.data)))
}

fn entry(record: &[u8]) -> Option<Entry> {
    Entry::decode(&read(record)?.1?).ok()
}
