//! Merges the remote state of a push/pull. A long list is merged in slices, so that the agent's thread can do other
//! work in between.

use super::core::Gossip;
use super::identity::{Identity, WireState};
use super::table::Life;
use super::timers::Task;
use super::wire::{Row, Sync};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of rows of a push/pull that one turn merges.
pub(super) const SLICE: usize = 512;
/// A joining agent rebroadcasts its first list only up to this length. Doing so helps only members that do not know
/// each other yet, as when a cluster forms.
const NEWCOMER_ROWS_MAX: usize = 32;
/// Pause between two slices, so that the agent's thread can do other work.
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of push/pulls that are merged in slices at the same time. Of further ones only the first slice is
/// merged; the next push/pull brings the rest.
const MERGES_MAX: usize = 4;

/// A push/pull that is being merged.
#[derive(Debug)]
pub(super) struct Merge {
    rows: std::vec::IntoIter<Row>,
    /// The sender. Its own row is always rebroadcast.
    from: Identity,
    /// False for a large list: other members know it already, and to gossip all of it would take minutes.
    pass_on: bool,
    /// The ticket and address of the join that this state responds to.
    joined: Option<(u64, SocketAddr)>,
}

impl Merge {
    pub(super) fn discard(&mut self) {
        self.rows = Vec::new().into_iter();
    }
}

impl Gossip {
    /// Merges remote state, a long list in slices. The join `joined` completes when all of it is merged.
    pub(super) fn merge(&mut self, now: Instant, sync: Sync, joined: Option<(u64, SocketAddr)>) {
        self.adopt(now, self.lineage_of(&sync));
        let Sync { datacenter: _, label: _, from, mut rows, event_clock, events } = sync;
        self.take_events(event_clock, events);
        let is_newcomer = joined.is_some() && self.table.living() == 0;
        let pass_on = rows.len() <= if is_newcomer { NEWCOMER_ROWS_MAX } else { SLICE };
        if let Some(at) = rows.iter().position(|row| row.who.id == self.card.id) {
            // Handle our own row first: if the sender considers this agent dead, the next message must already refute
            // that.
            let row = rows.swap_remove(at);
            self.take_row_about_us(now, &row);
        }
        let mut merge = Merge { rows: rows.into_iter(), from, pass_on, joined };
        self.take_slice(now, &mut merge);
        if merge.rows.len() == 0 || self.merges.len() >= MERGES_MAX {
            return self.merged(now, &merge);
        }
        if self.merges.is_empty() {
            self.timers.set(now + SLICE_PAUSE, Task::Merge);
        }
        self.merges.push_back(merge);
    }

    /// Merges the state in a request. Unlike a response, a request does not prove that its sender is reachable.
    pub(super) fn merge_request(&mut self, now: Instant, mut sync: Sync) {
        let sender = sync.from;
        if self.check_return(now, sender) {
            for card in sync.rows.extract_if(.., |row| row.who.id == sender.id).filter_map(|row| row.card) {
                self.take_card(now, &card, true);
            }
        }
        self.merge(now, sync, None);
    }

    /// Merges the next slice of the push/pull that has waited longest.
    pub(super) fn merge_on(&mut self, now: Instant) {
        let Some(mut merge) = self.merges.pop_front() else { return };
        self.take_slice(now, &mut merge);
        if merge.rows.len() == 0 {
            self.merged(now, &merge);
        } else {
            self.merges.push_front(merge);
        }
        if !self.merges.is_empty() {
            self.timers.set(now + SLICE_PAUSE, Task::Merge);
        }
    }

    fn take_slice(&mut self, now: Instant, merge: &mut Merge) {
        for row in merge.rows.by_ref().take(SLICE) {
            let pass_on = merge.pass_on || row.who == merge.from;
            self.take_row(now, row, pass_on);
        }
    }

    fn merged(&mut self, now: Instant, merge: &Merge) {
        if let Some((ticket, to)) = merge.joined {
            // The command that asked for the join may list the members next.
            self.list_at = None;
            self.join_done(now, ticket, to, None);
        }
    }

    /// A member that is dead to the sender and alive here becomes suspect, as in memberlist, so that it can refute.
    fn take_row(&mut self, now: Instant, row: Row, pass_on: bool) {
        let id = row.who.id;
        let known = self.table.get(id).map(|entry| (entry.who, entry.incarnation, entry.is_live()));
        let down = row.state == WireState::Down;
        if let Some(card) = row.card.as_ref().filter(|card| self.is_foreign(card.lineage())) {
            if card.has_log() && !down {
                self.symptoms.heard_foreign_server(now);
            }
            return self.take_card(now, card, false);
        }
        if !self.admits(&row.who) || (known.is_none() && down && !self.is_worth_keeping(&row)) {
            return;
        }
        if let Some(card) = row.card.as_ref().filter(|card| card.id == id) {
            self.take_card(now, card, pass_on);
        }
        if down {
            // What `record_down` stores may be new even if the state is not.
            self.touched.insert(id);
        }
        let life = Life::new(row.who, row.incarnation, row.state.into());
        match known {
            _ if !down => {
                self.hear(now, life, pass_on);
                self.review(now, id);
            }
            // A later identity of this member is already known.
            Some((who, ..)) if foca::Identity::win_addr_conflict(&who, &row.who) => {}
            Some((who, incarnation, true)) if who == row.who && !row.left => {
                self.suspect(now, who, incarnation.max(row.incarnation));
                self.review(now, id);
            }
            _ => {
                let was_live = known.is_none_or(|(_, _, live)| live);
                self.hear(now, life, false);
                self.mark(now, &row, was_live);
            }
        }
    }

    /// Members that have been down for too long are not added again.
    fn is_worth_keeping(&self, row: &Row) -> bool {
        let term = if row.left { self.config.left_retention() } else { self.config.reconnect_timeout };
        Duration::from_millis(row.down_ms) < term && !self.is_full()
    }

    /// Stores what SWIM does not record: since when the member is down, and whether it left.
    fn mark(&mut self, now: Instant, row: &Row, was_live: bool) {
        let Some(entry) = self.table.entries.get_mut(&row.who.id) else { return };
        if row.left {
            entry.left = entry.left.max(Some(row.who.counter));
        }
        entry.pruned |= row.pruned;
        if was_live {
            entry.since = now - Duration::from_millis(row.down_ms);
        }
    }

    fn take_row_about_us(&mut self, now: Instant, row: &Row) {
        if row.who != self.me() {
            return self.rival(now, row.who);
        }
        self.hear(now, Life::new(row.who, row.incarnation, row.state.into()), true);
    }
}
