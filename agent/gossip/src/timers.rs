//! Scheduled tasks, in the order of their deadlines; equal ones in the order in which they were set.

use super::identity::Identity;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Foca(foca::Timer<Identity>),
    Gossip,
    PushPull,
    /// Try to reach a dead member. The value numbers the attempts within one reconnect period.
    Reconnect(u32),
    Links,
    Reap,
    Suspicion(Uuid),
    /// Check whether the process of a suspect with this incarnation has ended.
    ExitCheck(Identity, u16),
    /// Request the metadata that gossip has not delivered.
    FetchMetas,
    /// The timeout of a dial.
    DialTimeout(u64),
    /// The next ping, or the result, of a check.
    Check(u64),
    Join {
        ticket: u64,
        to: SocketAddr,
        tries: u32,
    },
    /// Request a list that was offered to a join.
    Offers,
    /// Measure how long the work on a member list took, which began at this time.
    MeasureList(Instant),
    /// The next gossip round of a leave, with the number of rounds so far.
    LeaveRound(u32),
    /// The next rows of a large push/pull.
    Merge,
    /// Report to the host that the list has changed.
    ReportList,
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    tasks: BTreeMap<(Instant, u64), Task>,
    next_sequence: u64,
}

impl Timers {
    pub(super) fn set(&mut self, at: Instant, task: Task) {
        self.tasks.insert((at, self.next_sequence), task);
        self.next_sequence += 1;
    }

    /// Delays all tasks that may suspect a member or declare it dead by the same amount, so none is due before `until`.
    pub(super) fn postpone_verdicts(&mut self, until: Instant) {
        let is_verdict = |task: &Task| matches!(task, Task::Foca(_) | Task::Suspicion(_) | Task::Check(_));
        let verdicts = Vec::from_iter(self.tasks.extract_if(.., |_, task| is_verdict(task)));
        let delay = verdicts.first().map(|((first, _), _)| until.since(*first)).unwrap_or_default();
        self.tasks.extend(verdicts.into_iter().map(|((at, sequence), task)| ((at + delay, sequence), task)));
    }

    pub(super) fn has(&self, task: &Task) -> bool {
        self.tasks.values().any(|set| set == task)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.tasks.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn due(&mut self, now: Instant) -> Option<Task> {
        let first = self.tasks.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}
