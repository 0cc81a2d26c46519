//! Merges the remote state of a push/pull. A long list is merged in slices, so that the agent's thread can do other
//! work in between.

use super::core::Gossip;
use super::identity::{Identity, WireState};
use super::table::MemberUpdate;
use super::timers::Task;
use super::wire::{PushPull, Row};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of rows of a push/pull that one turn merges.
pub(super) const SLICE_ROWS: usize = 512;
/// A joining agent rebroadcasts its first list only up to this length. Doing so helps only members that do not know
/// each other yet, as when a cluster forms.
const NEWCOMER_ROWS_MAX: usize = 32;
/// Pause between two slices, so that the agent's thread can do other work.
const SLICE_DELAY: Duration = Duration::from_millis(1);
/// Maximum number of push/pulls that are merged in slices at the same time. Further ones have only their first slice
/// merged; the next push/pull brings the rest.
const MERGES_MAX: usize = 4;

/// A push/pull that is being merged.
#[derive(Debug)]
pub(super) struct Merge {
    rows: std::vec::IntoIter<Row>,
    /// The sender. Its own row is always rebroadcast.
    from: Identity,
    /// Whether to gossip the merged rows. Not for a large list: other members know it, and it would take minutes.
    rebroadcast: bool,
    /// The ticket and address of the join that this state responds to.
    pending_join: Option<(u64, SocketAddr)>,
}

impl Merge {
    pub(super) fn discard(&mut self) {
        self.rows = Vec::new().into_iter();
    }
}

impl Gossip {
    /// Merges remote state, a long list in slices. The join `pending_join` completes when all of it is merged.
    pub(super) fn merge(&mut self, now: Instant, state: PushPull, pending_join: Option<(u64, SocketAddr)>) {
        let is_newcomer = pending_join.is_some() && self.table.live_count() == 0;
        let rebroadcast = state.rows.len() <= if is_newcomer { NEWCOMER_ROWS_MAX } else { SLICE_ROWS };
        self.start_merge(now, state, rebroadcast, pending_join);
    }

    /// Merges a list that was requested because gossip could not keep up. None of it is rebroadcast.
    pub(super) fn merge_pulled(&mut self, now: Instant, state: PushPull) {
        if self.pool_mismatch(&state).is_none() && !self.is_foreign(self.lineage_of(&state)) {
            self.start_merge(now, state, false, None);
        }
    }

    fn start_merge(
        &mut self,
        now: Instant,
        state: PushPull,
        rebroadcast: bool,
        pending_join: Option<(u64, SocketAddr)>,
    ) {
        self.adopt(now, self.lineage_of(&state));
        let PushPull { from, mut rows, event_clock, events, .. } = state;
        self.merge_events(event_clock, events);
        if let Some(at) = rows.iter().position(|row| row.identity.id == self.meta.id) {
            // Handle our own row first: if the sender considers this agent dead, the next message must already refute
            // that.
            let row = rows.swap_remove(at);
            self.merge_own_row(now, &row);
        }

        let mut merge = Merge { rows: rows.into_iter(), from, rebroadcast, pending_join };
        self.merge_slice(now, &mut merge);
        if merge.rows.len() == 0 || self.merges.len() >= MERGES_MAX {
            return self.finish_merge(now, &merge);
        }
        if self.merges.is_empty() {
            self.timers.set(now + SLICE_DELAY, Task::Merge);
        }
        self.merges.push_back(merge);
    }

    /// Merges the state in a request. Unlike a response, a request does not prove that its sender is reachable.
    pub(super) fn merge_request(&mut self, now: Instant, mut state: PushPull) {
        let sender = state.from;
        if self.check_rejoin(now, sender) {
            for meta in state.rows.extract_if(.., |row| row.identity.id == sender.id).filter_map(|row| row.meta) {
                self.handle_meta(now, &meta, true);
            }
        }
        self.merge(now, state, None);
    }

    /// Whether the response to a join is being merged.
    pub(super) fn is_merging_join(&self) -> bool {
        self.merges.iter().any(|merge| merge.pending_join.is_some())
    }

    /// Merges the next slice of the push/pull that has waited longest.
    pub(super) fn continue_merge(&mut self, now: Instant) {
        let Some(mut merge) = self.merges.pop_front() else { return };
        self.merge_slice(now, &mut merge);
        if merge.rows.len() == 0 {
            self.finish_merge(now, &merge);
        } else {
            self.merges.push_front(merge);
        }
        if !self.merges.is_empty() {
            self.timers.set(now + SLICE_DELAY, Task::Merge);
        }
    }

    fn merge_slice(&mut self, now: Instant, merge: &mut Merge) {
        for row in merge.rows.by_ref().take(SLICE_ROWS) {
            let rebroadcast = merge.rebroadcast || row.identity == merge.from;
            self.merge_row(now, row, rebroadcast);
        }
    }

    fn finish_merge(&mut self, now: Instant, merge: &Merge) {
        if let Some((ticket, to)) = merge.pending_join {
            // Report the member list at once: the client that requested the join may read it next.
            self.next_report = None;
            self.join_done(now, ticket, to, None);
        }
    }

    /// Merges one row. A member that is dead to the sender but alive here becomes suspect, so that it can refute.
    fn merge_row(&mut self, now: Instant, row: Row, rebroadcast: bool) {
        let id = row.identity.id;
        let known = self.table.get(id).map(|entry| (entry.identity, entry.incarnation, entry.is_live()));
        let is_down = row.state == WireState::Down;

        if let Some(meta) = row.meta.as_ref().filter(|meta| self.is_foreign(meta.lineage())) {
            return self.handle_meta(now, meta, false);
        }
        if !self.can_add_member(&row.identity) || (known.is_none() && is_down && !self.is_worth_keeping(&row)) {
            return;
        }

        if let Some(meta) = row.meta.as_ref().filter(|meta| meta.id == id) {
            self.handle_meta(now, meta, rebroadcast);
        }
        if is_down {
            // Refresh the member even if its state is unchanged: `record_down` may store that it left or was pruned.
            self.dirty.insert(id);
        }

        let update = MemberUpdate::new(row.identity, row.incarnation, row.state.into());
        match known {
            _ if !is_down => {
                self.apply_update(now, update, rebroadcast);
                self.update_suspicion(now, id);
            }
            // A later identity of this member is already known.
            Some((identity, ..)) if foca::Identity::win_addr_conflict(&identity, &row.identity) => {}
            Some((identity, incarnation, true)) if identity == row.identity && !row.left => {
                self.suspect(now, identity, incarnation.max(row.incarnation));
                self.update_suspicion(now, id);
            }
            _ => {
                let was_live = known.is_none_or(|(_, _, live)| live);
                self.apply_update(now, update, false);
                self.record_down(now, &row, was_live);
            }
        }
    }

    /// Whether to add an unknown member that is down: not if it is due to be reaped, or if the table is full.
    fn is_worth_keeping(&self, row: &Row) -> bool {
        let retention = if row.left { self.config.left_retention() } else { self.config.reconnect_timeout };
        Duration::from_millis(row.down_ms) < retention && !self.is_full()
    }

    /// Stores what SWIM does not record: since when the member is down, and whether it left.
    fn record_down(&mut self, now: Instant, row: &Row, was_live: bool) {
        let Some(entry) = self.table.entries.get_mut(&row.identity.id) else { return };
        if row.left {
            entry.left = entry.left.max(Some(row.identity.counter));
        }
        entry.pruned |= row.pruned;
        if was_live {
            entry.since = now - Duration::from_millis(row.down_ms);
        }
    }

    fn merge_own_row(&mut self, now: Instant, row: &Row) {
        if row.identity != self.me() {
            return self.handle_own_id(now, row.identity);
        }
        self.apply_update(now, MemberUpdate::new(row.identity, row.incarnation, row.state.into()), true);
    }
}
