//! The acceptor's state in memory: its vote, the entries after the last snapshot, and some before it for peers that
//! lag. It notes what has changed; the log store makes that durable.

use super::codec::{Ballot, Configuration, Entry, Record as _, Suffix, Vote};
use crate::Write;
use std::collections::VecDeque;

/// Size in bytes at which a list of entries is split into several messages.
const PIECE_BYTES_MAX: usize = 512 << 10;
/// Maximum size of the decided entries that are sent at once. The receiver drops what its disk cannot queue.
const BURST_BYTES_MAX: usize = 32 << 20;
/// Maximum number of entries that are freed at once, so that freeing does not delay the agent.
const FREED_AT_ONCE: u64 = 2048;

/// Splits entries into one or more messages. A split is made only after an entry for which `may_end` is true.
pub(super) fn pieces(entries: impl IntoIterator<Item = Entry>, may_end: impl Fn(&Entry) -> bool) -> Vec<Vec<Entry>> {
    let mut pieces = Vec::new();
    let mut piece = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        if bytes + entry.cost() > PIECE_BYTES_MAX && piece.last().is_some_and(&may_end) {
            pieces.push(std::mem::take(&mut piece));
            bytes = 0;
        }
        bytes += entry.cost();
        piece.push(entry);
    }
    pieces.push(piece);
    pieces
}

/// The entry before the first one in memory.
#[derive(Debug, Default)]
struct LogStart {
    index: u64,
    ballot: Ballot,
    /// The total cost of all entries up to `index`.
    total_cost: u64,
}

/// An acceptor's vote and entries in memory, with a record of what the log store still lacks.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) vote: Vote,
    start: LogStart,
    /// The entries, each with the total `Entry::cost` of all entries up to it.
    entries: VecDeque<(Entry, u64)>,
    /// The index after which the log store's entries are out of date, if any are.
    changed_after: Option<u64>,
}

impl Log {
    /// A log as the log store has it, whose entries follow one with this index and ballot.
    pub(super) fn new(vote: Vote, index: u64, ballot: Ballot, entries: Vec<Entry>) -> Self {
        let mut log = Self { vote, start: LogStart { index, ballot, total_cost: 0 }, ..Self::default() };
        log.append(entries);
        Self { changed_after: None, ..log }
    }

    /// The index after which entries are available.
    pub(super) const fn start(&self) -> u64 {
        self.start.index
    }

    pub(super) fn last(&self) -> u64 {
        self.start() + self.entries.len() as u64
    }

    fn at(&self, index: u64) -> Option<&(Entry, u64)> {
        self.entries.get(usize::try_from(index.checked_sub(self.start() + 1)?).ok()?)
    }

    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        self.at(index).map(|(entry, _)| entry)
    }

    pub(super) fn ballot(&self, index: u64) -> Option<Ballot> {
        if index == self.start() { Some(self.start.ballot) } else { self.entry(index).map(|entry| entry.ballot) }
    }

    /// The available entries in `after + 1..=upto`, with their indexes.
    pub(super) fn between(&self, after: u64, upto: u64) -> impl DoubleEndedIterator<Item = (u64, &Entry)> + Clone {
        (after.max(self.start())..upto.min(self.last()))
            .filter_map(|before| Some((before + 1, self.entry(before + 1)?)))
    }

    fn total(&self, upto: u64) -> u64 {
        self.at(upto.min(self.last())).map_or(self.start.total_cost, |(_, total)| *total)
    }

    /// The total `Entry::cost`, in bytes, of the available entries in `after + 1..=upto`.
    pub(super) fn bytes(&self, after: u64, upto: u64) -> usize {
        usize::try_from(self.total(upto).saturating_sub(self.total(after))).unwrap_or(usize::MAX)
    }

    /// The decided entries after an index that fit into `bytes`, but at least one.
    pub(super) fn decided(&self, after: u64, bytes: usize) -> impl Iterator<Item = (u64, &Entry)> {
        let fits = move |(index, _): &(u64, &Entry)| *index == after + 1 || self.bytes(after, *index) <= bytes;
        self.between(after, self.vote.decided).take_while(fits)
    }

    /// Whether all entries after this index are in memory, and few enough to send at once. The limit is lower if they
    /// include entries adopted from earlier ballots, which must travel in one message.
    pub(super) fn is_near(&self, after: u64) -> bool {
        let max = if self.ballot(after) == Some(self.vote.promised) { BURST_BYTES_MAX } else { PIECE_BYTES_MAX };
        after >= self.start() && self.bytes(after, self.vote.decided) <= max
    }

    /// Whether the log ends with a stop sign that is not decided yet.
    pub(super) fn is_stopping(&self) -> bool {
        self.last() > self.vote.decided && self.entry(self.last()).and_then(Entry::stop).is_some()
    }

    /// The configuration of the last decided stop sign after this index.
    pub(super) fn configuration_after(&self, index: u64) -> Option<Configuration> {
        let next = |(since, entry): (u64, &Entry)| {
            Some(Configuration { since, ballot: entry.ballot, members: entry.stop()?.clone() })
        };
        self.between(index, self.vote.decided).rev().find_map(next)
    }

    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            let last = self.last();
            self.changed_after.get_or_insert(last);
            let total = self.total(last) + entry.cost() as u64;
            self.entries.push_back((entry, total));
        }
    }

    /// Removes from the start of a suffix the entries that this log already has.
    pub(super) fn unknown_part(&self, Suffix { after, mut entries }: Suffix) -> Suffix {
        let held =
            |(entry, index): &(&Entry, u64)| *index <= self.vote.decided || self.ballot(*index) == Some(entry.ballot);
        let held = entries.iter().zip(after + 1..).take_while(held).count();
        entries.drain(..held);
        Suffix { after: after + held as u64, entries }
    }

    /// Replaces everything after the suffix's index.
    pub(super) fn replace(&mut self, Suffix { after, entries }: Suffix) {
        while self.last() > after && self.entries.pop_back().is_some() {
            self.changed_after = Some(self.changed_after.unwrap_or(after).min(after));
        }
        self.append(entries);
    }

    /// Frees some of the entries up to this index.
    pub(super) fn free(&mut self, upto: u64) {
        for index in self.start() + 1..=upto.min(self.start() + FREED_AT_ONCE) {
            let Some((entry, total)) = self.entries.pop_front() else { return };
            self.start = LogStart { index, ballot: entry.ballot, total_cost: total };
        }
    }

    /// Size in bytes of the entries that have not been passed to the log store yet.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_after.map_or(0, |after| self.bytes(after, self.last()))
    }

    pub(super) const fn has_changed(&self) -> bool {
        self.changed_after.is_some()
    }

    /// Takes the write that brings the log store's entries up to date.
    pub(super) fn take_changes(&mut self) -> Option<Write> {
        let after = self.changed_after.take()?;
        let records: Vec<_> = self.between(after, self.last()).map(|(index, entry)| (index, entry.encode())).collect();
        Some(if records.is_empty() { Write::Truncate(after + 1) } else { Write::Append(records) })
    }
}
