//! Fetches a long list of members once, however many addresses an agent joins.
//!
//! Each address first gets an inquiry. A member that would accept the join, and has a long list, only offers it. The
//! joiner requests one list at a time, and no further one from the members that it then knows.

use crate::budget::DELAY_MAX;
use crate::core::Gossip;
use crate::output::JoinError;
use crate::timers::Task;
use crate::wire::{Deferral, JoinKind, JoinStep};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a joiner waits for a better offer before it uses that of a busy member.
const COMPARISON_TIME: Duration = Duration::from_millis(100);
/// How long a join waits for a busy member.
const WAIT_MAX: Duration = Duration::from_secs(600);

impl Gossip {
    /// Whether an acceptable joiner gets an offer or a retry-after delay instead of the member list.
    pub(super) fn defer_join(&mut self, now: Instant, step: JoinStep) -> Option<Deferral> {
        let rows = self.table.entries.len();
        let is_inquiry = step == JoinStep::Inquiry && self.has_long_list();
        if !is_inquiry && !self.defers_list(now) {
            return None;
        }
        let delay = match step {
            JoinStep::List => self.budget.reserve(now, rows, &mut self.rng),
            JoinStep::Inquiry => self.budget.backlog(now),
        };
        Some(Deferral { member: self.meta.id, rows, delay })
    }

    pub(crate) fn step_of(&self, ticket: u64, to: SocketAddr) -> JoinStep {
        let is_source = self.joins.get(&ticket).is_some_and(|join| join.source == Some(to));
        if is_source { JoinStep::List } else { JoinStep::Inquiry }
    }

    pub(crate) fn on_join_deferred(&mut self, now: Instant, ticket: u64, to: SocketAddr, deferral: Deferral) {
        let Some(join) = self.joins.get_mut(&ticket) else { return };
        if join.source != Some(to) {
            join.offers.push((to, deferral));
            self.timers.set(now + deferral.delay.min(COMPARISON_TIME), Task::Offers);
        } else if now.since(join.since) < WAIT_MAX {
            self.timers.set(now + deferral.delay.min(DELAY_MAX), Task::Join { ticket, to, tries: 0 });
        } else {
            self.join_done(now, ticket, to, Some(JoinError::Waited));
        }
    }

    /// Notes that no list is expected from this address any more, so that other offers may be used.
    pub(super) fn release_source(&mut self, now: Instant, ticket: u64, to: SocketAddr) {
        if let Some(join) = self.joins.get_mut(&ticket) {
            join.source.take_if(|source| *source == to);
        }
        if self.joins.values().any(|join| !join.offers.is_empty()) {
            self.timers.set(now, Task::Offers);
        }
    }

    /// Goes through the offers, those with the least delay first, until one has a list that this agent needs.
    pub(crate) fn use_offers(&mut self, now: Instant) {
        while !self.is_merging_join()
            && self.joins.values().all(|join| join.source.is_none())
            && let Some((ticket, to, offer)) = self.take_best_offer()
        {
            let is_known = self.knows_list(&offer);
            let has_servers = self.has_servers();
            let Some(join) = self.joins.get_mut(&ticket) else { return };
            // Skip a list that is already known, except the first of an explicit join, which may be meant as a repair.
            if is_known && (join.kind != JoinKind::Explicit || join.reached > 0) {
                join.found_servers |= has_servers;
                self.exchange_own_rows(now, offer.member, to);
                self.join_done(now, ticket, to, None);
            } else {
                join.source = Some(to);
                join.since = now;
                self.send_join(now, ticket, to, 0);
            }
        }
    }

    fn take_best_offer(&mut self) -> Option<(u64, SocketAddr, Deferral)> {
        let offers = self.joins.iter().flat_map(|(ticket, join)| {
            join.offers.iter().enumerate().map(|(position, (_, offer))| (offer.delay, *ticket, position))
        });
        let (_, ticket, position) = offers.min()?;
        let (to, offer) = self.joins.get_mut(&ticket)?.offers.remove(position);
        Some((ticket, to, offer))
    }

    /// Whether the member is alive in the local list, and that list is about as long as the offered one.
    fn knows_list(&self, offer: &Deferral) -> bool {
        self.table.get(offer.member).is_some_and(|member| member.is_live())
            && self.table.entries.len() >= offer.rows - offer.rows / 8
    }
}
