//! Fetches the names and tags that gossip has not delivered. A member's state is short and spreads faster than they do,
//! so many can be missing while a fleet starts. One list then replaces a request to each.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::timers::Task;
use super::wire::Request;
use lictor_base::backoff::stretch;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// Time that gossip gets to deliver a member's metadata before the member is asked.
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// Minimum time before a member is asked for its metadata again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Cost ratio: fetching the whole member list costs about as much as one single request per this many members.
const LIST_COST_RATIO: usize = 128;
/// Bounds for the number of members that are asked one by one. If more lack metadata, a whole list is fetched.
const REQUESTS_MIN: usize = 4;
const REQUESTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct MissingMetas {
    /// The live members without current metadata, and when each may be asked.
    due: BTreeMap<Uuid, Instant>,
    /// When the next round of metadata requests is scheduled; `None` if none is.
    next_round: Option<Instant>,
    /// No round of requests is scheduled before this time.
    paused_until: Instant,
}

/// The time until the next request for a list, which costs little in a small cluster.
fn list_interval(retry_delay: Duration, members: usize) -> Duration {
    if members <= LIST_COST_RATIO { retry_delay / 4 } else { retry_delay * stretch(members) }
}

impl Gossip {
    pub(super) fn note_missing_meta(&mut self, now: Instant, id: Uuid) {
        let due = now + FIRST_DELAY + self.rng.span(FIRST_DELAY);
        self.missing.due.entry(id).or_insert(due);
        self.schedule_fetch(due);
    }

    fn schedule_fetch(&mut self, due: Instant) {
        let at = due.max(self.missing.paused_until);
        if self.missing.next_round.is_none_or(|next| next > at) {
            self.missing.next_round = Some(at);
            self.timers.set(at, Task::FetchMetas);
        }
    }

    pub(super) fn fetch_metas(&mut self, now: Instant) {
        if self.missing.next_round.take_if(|at| *at <= now).is_none() {
            return;
        }

        let table = &self.table;
        self.missing.due.retain(|id, _| table.lacks_meta(*id));
        let overdue = Vec::from_iter(self.missing.due.iter().filter(|(_, due)| **due <= now).map(|(id, _)| *id));

        let requests_max = (table.entries.len() / LIST_COST_RATIO).clamp(REQUESTS_MIN, REQUESTS_MAX);
        let retry_delay = RETRY_DELAY + self.rng.span(RETRY_DELAY);
        self.missing.paused_until = now + FIRST_DELAY;
        if self.has_long_list() && self.missing.due.len() > requests_max {
            if let Some(source) = overdue.get(self.rng.below(overdue.len() as u64) as usize)
                && self.budget.has_room(now)
            {
                self.pull_list(now, *source);
                self.missing.paused_until = now + list_interval(retry_delay, self.table.entries.len());
            }
        } else {
            for id in overdue.into_iter().take(requests_max) {
                self.missing.due.insert(id, now + retry_delay);
                self.fetch_meta(now, id);
            }
        }

        if let Some(due) = self.missing.due.values().min() {
            self.schedule_fetch(*due);
        }
    }

    fn fetch_meta(&mut self, now: Instant, id: Uuid) {
        let Some(address) = self.table.get(id).map(|entry| entry.identity.address) else { return };
        // In a small cluster, a full push/pull costs little more.
        if self.has_long_list() {
            self.exchange_own_rows(now, id, address);
        } else {
            self.push_pull_with(now, id, address, false);
        }
    }

    /// Requests a member's list without sending this agent's. A new member knows all that joined before it.
    fn pull_list(&mut self, now: Instant, target: Uuid) {
        let Some(row) = self.table.get(target).map(|entry| entry.to_row(now)) else { return };
        let address = row.identity.address;
        let mut state = self.own_row_state();
        // Add a second row: a push/pull with a single row would get only a single row in response.
        state.rows.push(row);
        self.dial(now, address, DialPurpose::Pull, Request::PushPull { target, state });
    }
}
