//! The log in memory, where the engine reads it: the entries after the last snapshot and some before it, so that a peer
//! that was away for a moment need not be sent the whole state. This is only a copy for reading; the log store makes it
//! durable.

use super::codec::SnapshotHandle;
use crate::trailing::Trailing;
use raft::eraftpb as pb;
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// Memory that an entry is assumed to take beside its data, in bytes.
const ENTRY_COST: usize = 64;

/// Maximum number of compacted entries that are freed at once, so that freeing does not delay the agent.
const FREED_AT_ONCE: usize = 2048;

/// The `raft` crate's [`Storage`]: see the module documentation.
pub struct MemoryStorage {
    pub(crate) hard: pb::HardState,
    /// `None` on a server that does not belong to a cluster yet.
    pub(crate) snapshot: Option<SnapshotHandle>,
    pub(crate) trailing: Trailing,
    /// The index and the term of the entry before the first one here.
    start: (u64, u64),
    /// The first `forgotten` entries are no longer in use. They are freed in steps, since freeing them all at once
    /// would block the agent.
    entries: VecDeque<pb::Entry>,
    forgotten: usize,
    /// Total size of the entries after the snapshot.
    bytes: usize,
    /// A peer needs a newer snapshot: this one is too old for it, or lacks it in its configuration and would be
    /// refused.
    pub(crate) needs_new_snapshot: Cell<bool>,
}

impl MemoryStorage {
    /// `entries` must have no gap. They begin after the snapshot, or with some that it covers.
    pub(crate) fn new(
        hard: pb::HardState,
        snapshot: Option<SnapshotHandle>,
        mut entries: VecDeque<pb::Entry>,
        trailing: Trailing,
    ) -> Self {
        let base = snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term));
        let covered = entries.front().is_some_and(|first| first.index <= base.0);
        // The first entry only supplies the start index and term: the term before it is unknown, so it cannot be sent.
        let start = if covered { entries.pop_front().map(|first| (first.index, first.term)) } else { None };
        let start = start.unwrap_or(base);
        let mut memory = Self {
            hard,
            snapshot,
            trailing,
            start,
            entries,
            forgotten: 0,
            bytes: 0,
            needs_new_snapshot: Cell::new(false),
        };
        memory.forget();
        memory
    }

    /// The index after which entries are available.
    pub(crate) const fn start(&self) -> u64 {
        self.start.0
    }

    fn last(&self) -> u64 {
        self.start.0 + (self.entries.len() - self.forgotten) as u64
    }

    /// Position of an index in `entries`.
    fn position(&self, index: u64) -> Option<usize> {
        Some(usize::try_from(index.checked_sub(self.start.0 + 1)?).ok()? + self.forgotten)
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&pb::Entry> {
        self.entries.get(self.position(index)?)
    }

    /// Size of the log after the snapshot, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn append(&mut self, entries: &[pb::Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = self.position(first.index).expect("the engine appends above what was compacted");
        assert!(keep <= self.entries.len(), "the engine appends without a gap");
        for dropped in self.entries.drain(keep..) {
            self.bytes -= cost(&dropped);
        }
        self.bytes += entries.iter().map(cost).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Frees up to `FREED_AT_ONCE` of the compacted entries.
    pub(crate) fn free_forgotten(&mut self) {
        let count = self.forgotten.min(FREED_AT_ONCE);
        self.entries.drain(..count);
        self.forgotten -= count;
    }

    pub(crate) fn install(&mut self, snapshot: SnapshotHandle) {
        self.entries.clear();
        self.forgotten = 0;
        self.bytes = 0;
        self.start = (snapshot.index, snapshot.term);
        self.needs_new_snapshot.set(false);
        self.snapshot = Some(snapshot);
    }

    /// Compacts the log to `snapshot`, whose index must lie inside the log.
    pub(crate) fn compact(&mut self, snapshot: SnapshotHandle) {
        self.needs_new_snapshot.set(false);
        self.snapshot = Some(snapshot);
        self.forget();
    }

    /// Forgets what the snapshot covers, except for the last entries.
    fn forget(&mut self) {
        let covered = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        let end = self.position(covered + 1).unwrap_or(self.forgotten).min(self.entries.len());
        self.bytes = self.entries.range(end..).map(cost).sum();
        let sizes = self.entries.range(self.forgotten..end).rev().map(cost);
        let forgotten = end - self.trailing.count(covered, &sizes);
        if forgotten > self.forgotten {
            let last = &self.entries[forgotten - 1];
            self.start = (last.index, last.term);
            self.forgotten = forgotten;
        }
    }
}

/// Size of an entry, as it counts towards the limits on memory and on messages.
pub(crate) fn cost(entry: &pb::Entry) -> usize {
    entry.data.len() + ENTRY_COST
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> Result<RaftState> {
        let conf = self.snapshot.as_ref().map(|snapshot| snapshot.conf.clone().into_engine()).unwrap_or_default();
        Ok(RaftState::new(self.hard.clone(), conf))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<pb::Entry>> {
        let Some(from) = self.position(low) else { return Err(Error::Store(StorageError::Compacted)) };
        let to = self.position(high).filter(|to| *to <= self.entries.len());
        let Some(to) = to else { return Err(Error::Store(StorageError::Unavailable)) };
        let mut remaining = max_size.into().unwrap_or(u64::MAX);
        let mut found = Vec::new();
        for entry in self.entries.range(from.min(to)..to) {
            let size = cost(entry) as u64;
            if size > remaining && !found.is_empty() {
                break;
            }
            remaining = remaining.saturating_sub(size);
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.start.0 {
            return Ok(self.start.1);
        }
        let Some(at) = self.position(index) else { return Err(Error::Store(StorageError::Compacted)) };
        self.entries.get(at).map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.start.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    /// Returns the snapshot for the peer `to`, or requests a new one if it is too old. A new member silently refuses a
    /// snapshot from before it joined, and the engine would resend that forever.
    fn snapshot(&self, at_least: u64, to: u64) -> Result<pb::Snapshot> {
        let unavailable = Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        let Some(snapshot) = &self.snapshot else { return unavailable };
        if snapshot.index < at_least || !snapshot.conf.ids().contains(&to) {
            self.needs_new_snapshot.set(true);
            return unavailable;
        }
        snapshot.clone().into_engine().or(unavailable)
    }
}
