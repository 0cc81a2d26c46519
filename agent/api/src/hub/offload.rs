//! Schedules the blocking queries that are too large for the hub's thread, and passes their results to the waiters.

use super::evaluation::{BULK, Evaluated, Evaluation, Lane, Outcome};
use super::{Found, Full, Group, Hub, WAITERS_MAX, WaitId, estimate_indexed_size};
use crate::http::wire::Encoded;
use lictor_catalog::Index;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A sequence number that orders queued evaluations and barriers.
pub(super) type Ticket = u64;

/// The state of a group's large evaluation.
#[derive(Debug, Default)]
pub(super) enum Progress {
    #[default]
    Idle,
    Queued {
        lane: Lane,
        ticket: Ticket,
        /// Estimated size of the result in bytes.
        size: usize,
    },
    Running {
        /// The ticket of a follow-up evaluation; set if the group's data changes during this one.
        next: Option<Ticket>,
        /// Members that joined after `next` was set. They may have seen a newer state than this evaluation reads.
        late: BTreeSet<WaitId>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    groups: BTreeMap<(Lane, Ticket), u64>,
    /// The groups whose evaluation is running in each lane, with their tickets.
    running: [BTreeMap<u64, Ticket>; Lane::ALL.len()],
    barriers: VecDeque<(Ticket, WaitId)>,
    last_ticket: Ticket,
}

impl Queues {
    const fn ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(super) fn cancel(&mut self, progress: &Progress) {
        if let Progress::Queued { lane, ticket, .. } = *progress {
            self.groups.remove(&(lane, ticket));
        }
    }

    /// The first in a lane's queue: its ticket and its group.
    fn first(&self, lane: Lane) -> Option<(Ticket, u64)> {
        self.groups.range((lane, 0)..=(lane, Ticket::MAX)).next().map(|(&(_, ticket), &group_id)| (ticket, group_id))
    }

    /// The ticket of the oldest change of a subscribed view that is not evaluated yet.
    fn oldest_delta(&self) -> Option<Ticket> {
        let running = self.running[Lane::Deltas as usize].values().copied();
        running.chain(self.first(Lane::Deltas).map(|(ticket, _)| ticket)).min()
    }
}

impl Progress {
    /// Records a new member as late if the running evaluation reads an outdated state, so that it waits for the next.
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
    /// Queues the evaluation of a group, unless it is queued or running. Returns `false` if the result is small, and
    /// the caller should evaluate it inline.
    pub(super) fn offload(&mut self, group_id: u64, ticket: Option<Ticket>) -> bool {
        let Some((key, group)) = self.keys.get(&group_id).and_then(|key| Some((key, self.groups.get_mut(key)?))) else {
            return false;
        };

        if matches!(group.progress, Progress::Idle) {
            let large = self.evaluator.thresholds.large;
            let size = if large == usize::MAX { 0 } else { key.0.estimate_size(&self.view.store) };
            if size < large {
                return false;
            }

            // Even an indexed read stays offloaded, because every change of the whole list wakes its group.
            let has_list = self.evaluator.has_list(key);
            let size = if size >= BULK && !has_list {
                estimate_indexed_size(&self.view.store, &key.0, &key.1, &key.2)
                    .map_or(size, |indexed| indexed.min(size))
            } else {
                size
            };

            let lane = Lane::of(&key.0, size, has_list);
            let ticket = ticket.unwrap_or_else(|| self.queues.ticket());
            self.queues.groups.insert((lane, ticket), group_id);
            group.progress = Progress::Queued { lane, ticket, size };
        }
        true
    }

    /// Marks the group's running evaluation as outdated by a change, so that another one follows.
    pub(super) fn outdate(&mut self, group_id: u64) {
        if let Some(key) = self.keys.get(&group_id)
            && let Some(group) = self.groups.get_mut(key)
            && let Progress::Running { next: next @ None, .. } = &mut group.progress
        {
            *next = Some(self.queues.ticket());
        }
    }

    /// As [`Hub::outdate`], for each of these groups whose evaluation runs.
    pub(super) fn outdate_running(&mut self, selects: fn(&Group) -> bool) {
        let is_selected =
            |group_id: &u64| self.keys.get(group_id).and_then(|key| self.groups.get(key)).is_some_and(selects);
        let group_ids: Vec<u64> =
            self.queues.running.iter().flat_map(BTreeMap::keys).copied().filter(is_selected).collect();
        for group_id in group_ids {
            self.outdate(group_id);
        }
    }

    /// The next evaluation to start. After any other call on the hub, call this until it returns `None`.
    pub fn next_evaluation(&mut self) -> Option<Evaluation> {
        let queues = &mut self.queues;
        let mut free = Lane::ALL.into_iter().filter(|lane| queues.running[*lane as usize].len() < lane.width());
        let (_, group_id) = free.find_map(|lane| queues.first(lane))?;
        let key = self.keys.get(&group_id)?;
        let group = self.groups.get_mut(key)?;
        let Progress::Queued { lane, ticket, size } = group.progress else { return None };

        queues.groups.remove(&(lane, ticket));
        queues.running[lane as usize].insert(group_id, ticket);
        group.progress = Progress::Running { next: None, late: BTreeSet::new() };

        let lowest = group.members.first()?.0;
        let highest = group.members.last()?.0;
        let all_wait = group.expired.is_empty() && (key.0.index_rises() || lowest == highest);
        Some(Evaluation {
            group: group_id,
            lane,
            key: key.clone(),
            view: Arc::clone(&self.view),
            size,
            seen: all_wait.then_some(lowest),
            watched: highest > Index(0),
            started: self.now,
            evaluator: Arc::clone(&self.evaluator),
        })
    }

    /// Accepts a finished evaluation, and responds to the members that have not seen its result.
    pub fn evaluated(&mut self, evaluated: Evaluated, responses: &mut Vec<(WaitId, Found)>) {
        let Evaluated { evaluation, outcome, wrapped_body } = evaluated;
        let failed = outcome.is_none();
        let Outcome { index, filtered, content_hash, encoded } = outcome.unwrap_or_else(Outcome::failure);
        let Evaluation { group: group_id, lane, key, view, started, .. } = evaluation;
        let ticket = self.queues.running[lane as usize].remove(&group_id);
        self.counters.evaluations += 1;
        self.counters.encodes += u64::from(encoded.is_some());

        let Some(group) = self.groups.get_mut(&key) else { return };
        let Progress::Running { next, late } = std::mem::take(&mut group.progress) else { return };
        let mut woken = if failed {
            group.members.iter().map(|(_, id)| *id).collect()
        } else {
            group.update(&key, index, content_hash, &view.store)
        };
        woken.extend(&group.expired);
        woken.retain(|id| !late.contains(id));

        let lacks_response = encoded.is_none() && !woken.is_empty();
        if let Some(encoded) = encoded {
            let mut found = Found { index, encoded, filtered, view };
            if !failed {
                self.remember(&key, &found, content_hash);
            }
            if let Some(body) = wrapped_body {
                found.encoded.body = body;
            }
            // Prefer the hub's current view, since the leader lease in an older one may have expired. Keep the older
            // view where subscribers need the rows' own index, or where rows from a cut-off server would look fresh.
            let keeps_view = if key.0.index_rises() { found.view.is_outdated(started) } else { next.is_some() };
            let found = if keeps_view { found } else { Found { view: Arc::clone(&self.view), ..found } };
            self.answer(woken, &found, responses);
        }

        self.close_if_unused(group_id);
        // A repeated evaluation keeps its ticket, because barriers may be waiting for that ticket.
        if let Some(ticket) = next.or(if lacks_response { ticket } else { None })
            && !self.offload(group_id, Some(ticket))
        {
            self.wake(group_id, responses);
        }
        self.pass_barriers(responses);
    }

    /// Adds a waiter that is woken once all deltas queued before it have been evaluated.
    pub(super) fn add_barrier(&mut self, id: WaitId, responses: &mut Vec<(WaitId, Found)>) -> Result<(), Full> {
        if self.queues.barriers.len() >= WAITERS_MAX {
            return Err(Full);
        }
        self.queues.barriers.push_back((self.queues.last_ticket, id));
        self.pass_barriers(responses);
        Ok(())
    }

    pub(super) fn pass_barriers(&mut self, responses: &mut Vec<(WaitId, Found)>) {
        let oldest = self.queues.oldest_delta().unwrap_or(Ticket::MAX);
        let woken = self.queues.barriers.partition_point(|(ticket, _)| *ticket < oldest);
        for (_, id) in self.queues.barriers.drain(..woken) {
            let encoded = Encoded::bytes(Vec::new());
            let view = Arc::clone(&self.view);
            responses.push((id, Found { index: Index(0), encoded, filtered: false, view }));
        }
    }
}
