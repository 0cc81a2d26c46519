//! The [`Log`] as the storage of the `omnipaxos` crate.
//!
//! An "index" of the crate is a number of entries. The log starts at 1, so that is also the index of the last of them.
//! The crate assumes that every write is durable on return; `disk.rs` holds back the messages that depend on that.

use super::codec::{Entry, Suffix};
use super::log::Log;
use lictor_base::sync::lock;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::storage::{NoSnapshot, StopSign, Storage, StorageOp, StorageResult};
use std::sync::{Arc, Mutex, MutexGuard};

impl omnipaxos::storage::Entry for Entry {
    type Snapshot = NoSnapshot;
}

/// The `omnipaxos` storage. That crate owns it and has no accessor, so the log is swapped in for each call.
#[derive(Clone)]
pub(super) struct LogAdapter {
    log: Arc<Mutex<Log>>,
    /// The ballots `promised` and `accepted` as `omnipaxos` types. They are read once, when an instance starts.
    promised: Ballot,
    accepted: Ballot,
}

impl LogAdapter {
    pub(super) fn new(promised: Ballot, accepted: Ballot) -> Self {
        Self { log: Arc::default(), promised, accepted }
    }

    /// Runs `call` with `log` as the storage of the crate.
    pub(super) fn with_log<T>(&self, log: &mut Log, call: impl FnOnce() -> T) -> T {
        std::mem::swap(log, &mut self.log());
        let result = call();
        std::mem::swap(log, &mut self.log());
        result
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.log)
    }

    fn write(&self, operation: StorageOp<Entry>) -> StorageResult<()> {
        let mut log = self.log();
        match operation {
            StorageOp::AppendEntry(entry) => log.append([entry]),
            StorageOp::AppendEntries(entries) => log.append(entries),
            StorageOp::AppendOnPrefix(after, entries) => log.replace(Suffix { after: after as u64, entries }),
            StorageOp::SetPromise(ballot) => log.vote.promised = ballot.n,
            StorageOp::SetAcceptedRound(ballot) => log.vote.accepted = ballot.n,
            StorageOp::SetDecidedIndex(index) => log.vote.decided = index as u64,
            StorageOp::SetCompactedIdx(_)
            | StorageOp::Trim(_)
            | StorageOp::SetStopsign(_)
            | StorageOp::SetSnapshot(_) => {
                return Err("no call or message asks the crate for compactions or stop signs".into());
            }
        }
        Ok(())
    }
}

impl Storage<Entry> for LogAdapter {
    fn write_atomically(&mut self, operations: Vec<StorageOp<Entry>>) -> StorageResult<()> {
        operations.into_iter().try_for_each(|operation| self.write(operation))?;
        // The crate accepts a peer's decided index even if it is beyond the end of the log.
        let mut log = self.log();
        log.vote.decided = log.vote.decided.min(log.last());
        Ok(())
    }

    fn append_entry(&mut self, entry: Entry) -> StorageResult<()> {
        self.write(StorageOp::AppendEntry(entry))
    }

    fn append_entries(&mut self, entries: Vec<Entry>) -> StorageResult<()> {
        self.write(StorageOp::AppendEntries(entries))
    }

    fn append_on_prefix(&mut self, after: usize, entries: Vec<Entry>) -> StorageResult<()> {
        self.write(StorageOp::AppendOnPrefix(after, entries))
    }

    fn set_promise(&mut self, ballot: Ballot) -> StorageResult<()> {
        self.write(StorageOp::SetPromise(ballot))
    }

    fn set_decided_idx(&mut self, index: usize) -> StorageResult<()> {
        self.write(StorageOp::SetDecidedIndex(index))
    }

    fn set_accepted_round(&mut self, ballot: Ballot) -> StorageResult<()> {
        self.write(StorageOp::SetAcceptedRound(ballot))
    }

    fn set_stopsign(&mut self, sign: Option<StopSign>) -> StorageResult<()> {
        self.write(StorageOp::SetStopsign(sign))
    }

    fn trim(&mut self, index: usize) -> StorageResult<()> {
        self.write(StorageOp::Trim(index))
    }

    fn set_compacted_idx(&mut self, index: usize) -> StorageResult<()> {
        self.write(StorageOp::SetCompactedIdx(index))
    }

    fn set_snapshot(&mut self, snapshot: Option<NoSnapshot>) -> StorageResult<()> {
        self.write(StorageOp::SetSnapshot(snapshot))
    }

    /// Always `Some`, so that `omnipaxos` starts by waiting for a `Prepare`, which may be of that same ballot.
    fn get_promise(&self) -> StorageResult<Option<Ballot>> {
        Ok(Some(self.promised))
    }

    fn get_accepted_round(&self) -> StorageResult<Option<Ballot>> {
        Ok(Some(self.accepted))
    }

    fn get_decided_idx(&self) -> StorageResult<usize> {
        Ok(self.log().vote.decided as usize)
    }

    fn get_entries(&self, after: usize, upto: usize) -> StorageResult<Vec<Entry>> {
        Ok(self.log().between(after as u64, upto as u64).map(|(_, entry)| entry.clone()).collect())
    }

    /// The entries after `after`; none for a peer that is far behind, which `instance.rs` sends `Behind` instead.
    fn get_suffix(&self, after: usize) -> StorageResult<Vec<Entry>> {
        let near = self.log().is_near(after as u64);
        if near { self.get_entries(after, usize::MAX) } else { Ok(Vec::new()) }
    }

    /// Returns the last index: `omnipaxos` is never told of compactions, so it sees the whole log.
    fn get_log_len(&self) -> StorageResult<usize> {
        Ok(self.log().last() as usize)
    }

    fn get_compacted_idx(&self) -> StorageResult<usize> {
        Ok(0)
    }

    fn get_stopsign(&self) -> StorageResult<Option<StopSign>> {
        Ok(None)
    }

    fn get_snapshot(&self) -> StorageResult<Option<NoSnapshot>> {
        Ok(None)
    }
}
