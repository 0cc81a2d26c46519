//! The hub's side of large evaluations: which run next, and who gets their results.

use super::evaluation::{Evaluated, Evaluation, Lane, Outcome};
use super::{Found, Hub, WaitId};
use crate::call::Subject;
use crate::http::wire::Encoded;
use lictor_catalog::Index;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Orders the requests for evaluations, and barriers.
pub(super) type Ticket = u64;

/// The state of a group's large evaluation.
#[derive(Debug, Default)]
pub(super) enum Progress {
    #[default]
    Idle,
    Queued(Lane, Ticket),
    Running {
        ticket: Ticket,
        /// Set once the group is touched again: one more evaluation follows.
        next: Option<Ticket>,
        /// Members that came after that. They may have seen a newer state than this evaluation does.
        late: BTreeSet<WaitId>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    groups: BTreeMap<(Lane, Ticket), u64>,
    running: [BTreeSet<u64>; Lane::ALL.len()],
    /// Changes of subscribed views that are not evaluated yet.
    deltas: BTreeSet<Ticket>,
    barriers: VecDeque<(Ticket, WaitId)>,
    last_ticket: Ticket,
}

impl Queues {
    /// Notes that a subject needs an evaluation, under an `earlier` ticket or a new one.
    fn ticket(&mut self, subject: &Subject, earlier: Option<Ticket>) -> Ticket {
        self.last_ticket += 1;
        let ticket = earlier.unwrap_or(self.last_ticket);
        if Lane::of(subject, 0) == Lane::Deltas {
            self.deltas.insert(ticket);
        }
        ticket
    }

    pub(super) fn cancel(&mut self, progress: &Progress) {
        if let Progress::Queued(lane, ticket) = *progress {
            self.groups.remove(&(lane, ticket));
            self.deltas.remove(&ticket);
        }
    }

    pub(super) fn barriers(&self) -> usize {
        self.barriers.len()
    }
}

impl Progress {
    /// Notes a member that needs the hub's present state or a later one.
    pub(super) fn admit(&mut self, id: WaitId) {
        if let Self::Running { next: Some(_), late, .. } = self {
            late.insert(id);
        }
    }

    pub(super) fn forget(&mut self, id: WaitId) {
        if let Self::Running { late, .. } = self {
            late.remove(&id);
        }
    }
}

impl Hub {
    /// Queues the evaluation of a group, unless it is queued or running. `false`: it is small, and up to the caller.
    pub(super) fn offload(&mut self, name: u64, ticket: Option<Ticket>) -> bool {
        let Some((key, group)) = self.keys.get(&name).and_then(|key| Some((key, self.groups.get_mut(key)?))) else {
            return false;
        };
        if matches!(group.progress, Progress::Idle) {
            let large = self.evaluator.thresholds.large;
            let size = if large == usize::MAX { 0 } else { key.0.estimate_size(&self.view.store) };
            if size < large {
                return false;
            }
            // A list that is encoded already takes little work.
            let size = if self.evaluator.has_list(key) { 0 } else { size };
            let (lane, ticket) = (Lane::of(&key.0, size), self.queues.ticket(&key.0, ticket));
            self.queues.groups.insert((lane, ticket), name);
            group.progress = Progress::Queued(lane, ticket);
        }
        true
    }

    /// Notes that a running evaluation of this group lacks a change.
    pub(super) fn outdate(&mut self, name: u64) {
        if let Some(key) = self.keys.get(&name)
            && let Some(group) = self.groups.get_mut(key)
            && let Progress::Running { next: next @ None, .. } = &mut group.progress
        {
            *next = Some(self.queues.ticket(&key.0, None));
        }
    }

    /// Any batch may change a subject that has no watches, such as the owner of an address.
    pub(super) fn outdate_unwatched(&mut self) {
        let is_unwatched = |name: &u64| self.keys.get(name).is_some_and(|key| self.groups[key].watches.is_empty());
        let unwatched: Vec<u64> = self.queues.running.iter().flatten().copied().filter(is_unwatched).collect();
        unwatched.into_iter().for_each(|name| self.outdate(name));
    }

    /// An evaluation to start now. After every other call, the owner takes them until there is none.
    #[doc(hidden)]
    pub fn next_evaluation(&mut self) -> Option<Evaluation> {
        let Queues { groups: queued, running, .. } = &mut self.queues;
        let mut free = Lane::ALL.into_iter().filter(|lane| running[*lane as usize].len() < lane.width());
        let (&(lane, ticket), &name) = free.find_map(|lane| queued.range((lane, 0)..=(lane, Ticket::MAX)).next())?;
        queued.remove(&(lane, ticket));
        let key = self.keys.get(&name)?;
        let group = self.groups.get_mut(key)?;
        running[lane as usize].insert(name);
        group.progress = Progress::Running { ticket, next: None, late: BTreeSet::new() };
        let (lowest, highest) = (group.members.first()?.0, group.members.last()?.0);
        let all_wait = group.expired.is_empty() && (key.0.index_rises() || lowest == highest);
        Some(Evaluation {
            group: name,
            lane,
            key: key.clone(),
            view: Arc::clone(&self.view),
            size: key.0.estimate_size(&self.view.store),
            seen: all_wait.then_some(lowest),
            watched: highest > Index(0),
            started: self.now,
            evaluator: Arc::clone(&self.evaluator),
        })
    }

    /// Takes the result of an evaluation, and answers the members that it is new to.
    #[doc(hidden)]
    pub fn evaluated(&mut self, evaluated: Evaluated, answers: &mut Vec<(WaitId, Found)>) {
        let Evaluated { evaluation, outcome } = evaluated;
        let failed = outcome.is_none();
        let Outcome { index, filtered, print, encoded } = outcome.unwrap_or_else(Outcome::failure);
        let Evaluation { group: name, lane, key, view, started, .. } = evaluation;
        self.queues.running[lane as usize].remove(&name);
        self.counters.evaluations += 1;
        self.counters.encodes += u64::from(encoded.is_some());
        let Some(group) = self.groups.get_mut(&key) else { return };
        let Progress::Running { ticket, next, late } = std::mem::take(&mut group.progress) else { return };
        for done in next.into_iter().chain([ticket]) {
            self.queues.deltas.remove(&done);
        }
        let mut passed = match failed {
            true => group.members.iter().map(|(_, id)| *id).collect(),
            false => group.update(&key, index, print),
        };
        passed.extend(&group.expired);
        passed.retain(|id| !late.contains(id));
        let lacks_response = encoded.is_none() && !passed.is_empty();
        if let Some(encoded) = encoded {
            let found = Found { index, encoded, filtered, view };
            if !failed {
                self.remember(&key, &found, print);
            }
            // The lease in an older view may have run out meanwhile. But subscribers are told the index of the rows, and
            // rows from a cut-off server must not look fresh.
            let keeps_view = if key.0.index_rises() { found.view.is_outdated(started) } else { next.is_some() };
            let found = if keeps_view { found } else { Found { view: Arc::clone(&self.view), ..found } };
            self.answer(passed, &found, answers);
        }
        self.close_if_unused(name);
        // It keeps its ticket, which barriers may wait for.
        if let Some(ticket) = next.or_else(|| lacks_response.then_some(ticket))
            && !self.offload(name, Some(ticket))
        {
            self.wake(name, answers);
        }
        self.pass_barriers(answers);
    }

    pub(super) fn add_barrier(&mut self, id: WaitId, answers: &mut Vec<(WaitId, Found)>) {
        self.queues.barriers.push_back((self.queues.last_ticket, id));
        self.pass_barriers(answers);
    }

    pub(super) fn pass_barriers(&mut self, answers: &mut Vec<(WaitId, Found)>) {
        let oldest = self.queues.deltas.first().copied().unwrap_or(Ticket::MAX);
        let passed = self.queues.barriers.partition_point(|(ticket, _)| *ticket < oldest);
        for (_, id) in self.queues.barriers.drain(..passed) {
            let (encoded, view) = (Encoded::bytes(Vec::new()), Arc::clone(&self.view));
            answers.push((id, Found { index: Index(0), encoded, filtered: false, view }));
        }
    }
}
