//! Checks the cost of a write before it is proposed.
//!
//! What a config entry costs depends on all others. Writes that change them therefore take turns: each is checked once
//! the one before it is applied. That also leaves time for heartbeats and other writes between two expensive ones.

use super::Replica;
use crate::effect::{Answer, Ticket};
use crate::unserved::Unserved;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Entry, Index, Outcome, RestoreCommand};
use std::collections::VecDeque;

/// Maximum total size in bytes of the queued writes; beyond it, further ones are refused.
const QUEUED_MAX: usize = 16 << 20;
/// Minimum size that is counted for a write, which bounds their number.
const SIZE_MIN: usize = 4 << 10;

/// The queue of writes that may change config entries, which are checked and proposed one at a time.
#[derive(Default)]
pub(super) struct Admission {
    /// The queued writes, each with its size in bytes.
    queue: VecDeque<(Ticket, Command, usize)>,
    queued_bytes: usize,
    /// The epoch and the index of the last write that was proposed from the queue.
    last: Option<(u64, Index)>,
    /// The tick of the last refusal. At most one is refused per tick, since the check is costly too.
    refusal_tick: Option<u64>,
}

impl Admission {
    /// Empties the queue. Nothing in it was proposed, so callers may try again.
    pub(super) fn refuse_all(&mut self, why: Unserved) -> impl Iterator<Item = (Ticket, Answer)> {
        self.queued_bytes = 0;
        self.queue.drain(..).map(move |(ticket, ..)| (ticket, Answer::Unserved(why)))
    }
}

impl Replica {
    /// Proposes a client's command, or queues it if it may change config entries. The ticket is answered with its outcome.
    pub(crate) fn write(&mut self, ticket: Ticket, command: Command, now: Instant) {
        let changes_entries = matches!(
            command,
            Command::Mesh(_)
                | Command::Replication(_)
                | Command::Restore(
                    RestoreCommand::Commit { .. }
                        | RestoreCommand::CommitAsSuccessor { .. }
                        | RestoreCommand::CommitData { .. }
                        | RestoreCommand::CommitEdits { .. }
                        | RestoreCommand::CommitKeepingLocks { .. }
                )
        );
        if !changes_entries {
            self.admit(ticket, command, now);
        } else if self.admission.queued_bytes >= QUEUED_MAX {
            self.answers.push((ticket, Answer::Unserved(Unserved::Busy)));
        } else {
            // Encoded only to measure it.
            let entry = Entry { time_ms: 0, id: 0, command };
            let size = entry.encode().len().max(SIZE_MIN);
            self.admission.queued_bytes += size;
            self.admission.queue.push_back((ticket, entry.command, size));
        }
    }

    /// Proposes the next queued write once the previous one is applied. Returns `true` if it did.
    pub(super) fn admit_next(&mut self, now: Instant) -> bool {
        if !self.settled() {
            self.answers.extend(self.admission.refuse_all(Unserved::NoLeader));
        } else if self.disk.has_failed() {
            self.answers.extend(self.admission.refuse_all(Unserved::Busy));
        }
        let is_pending = |(epoch, index)| epoch == self.status.epoch && index > self.status.applied;
        if self.admission.last.is_some_and(is_pending) || self.admission.refusal_tick == Some(self.ticks.count) {
            return false;
        }
        let Some((ticket, command, size)) = self.admission.queue.pop_front() else { return false };
        self.admission.queued_bytes -= size;
        let index = self.admit(ticket, command, now);
        self.admission.last = index.map(|index| (self.status.epoch, index));
        self.admission.refusal_tick = index.is_none().then_some(self.ticks.count);
        index.is_some()
    }

    /// Proposes a write and returns its index, or answers it.
    fn admit(&mut self, ticket: Ticket, command: Command, now: Instant) -> Option<Index> {
        let answer = match self.store.check_cost(&command).map(|()| self.propose(command, now)) {
            Ok(Ok((index, id))) => {
                // An earlier proposal at this index is not in the log of this leader, and so surely lost.
                if let Some((lost, _)) = self.writes.insert(index, (ticket, id)) {
                    self.answers.push((lost, Answer::Unserved(Unserved::NoLeader)));
                }
                return Some(index);
            }
            Ok(Err(why)) => Answer::Unserved(why),
            Err(refusal) => Answer::Applied(Outcome::Refused(refusal)),
        };
        self.answers.push((ticket, answer));
        None
    }
}
