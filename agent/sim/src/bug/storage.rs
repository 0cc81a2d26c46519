//! A log store that forgets some writes.

use super::Bug;
use lictor_consensus::Write;
use lictor_consensus::paxos::codec::{self as paxos, Record as _};
use lictor_consensus::raft::codec::Vote;
use lictor_consensus::store::{LogStore, State, States, Storage, WriteError};

struct BuggyStorage {
    inner: LogStore,
    bug: Bug,
    /// The state of the last compaction or installation.
    state: Option<State>,
}

/// The log store of a node.
pub(crate) fn storage(bug: Option<Bug>, inner: LogStore) -> Box<dyn Storage> {
    match bug {
        None => Box::new(inner),
        Some(bug) => Box::new(BuggyStorage { inner, bug, state: None }),
    }
}

impl Storage for BuggyStorage {
    fn write(&mut self, batch: &[Write], states: &States, sync: bool) -> Result<(), WriteError> {
        match self.bug {
            Bug::VoteNotPersisted => {
                let batch: Vec<Write> = batch.iter().cloned().map(without_vote).collect();
                self.inner.write(&batch, states, sync)
            }
            Bug::AckBeforeSync => self.inner.write(batch, states, false),
            Bug::PromiseNotPersisted => {
                let writes = batch.iter().filter(|write| !matches!(write, Write::Promise(Some(_))));
                let writes: Vec<Write> = writes.cloned().collect();
                self.inner.write(&writes, states, sync)
            }
            Bug::SnapshotOfEarlier => {
                let mut earlier = states.clone();
                for state in earlier.values_mut() {
                    let now = state.clone();
                    if let Some(before) = self.state.replace(now) {
                        *state = before;
                    }
                }
                self.inner.write(batch, &earlier, sync)
            }
            _ => self.inner.write(batch, states, sync),
        }
    }

    fn go_on(&mut self) -> Result<bool, WriteError> {
        match self.bug {
            // A step of compaction would sync the writes that this bug leaves unsynced.
            Bug::AckBeforeSync => Ok(false),
            _ => self.inner.go_on(),
        }
    }
}

fn without_vote(write: Write) -> Write {
    match write {
        Write::Vote { record, guard } => {
            let record = match (Vote::decode(&record), paxos::Vote::decode(&record)) {
                (Ok(vote), _) => Vote { vote: 0, ..vote }.encode(),
                (_, Some(vote)) if vote.accepted > 0 => paxos::Vote { promised: vote.accepted, ..vote }.encode(),
                _ => record,
            };
            Write::Vote { record, guard }
        }
        write => write,
    }
}
