//! Both sides of a join. An agent sends a join request before its first gossip packet. The receiver accepts it once it
//! has checked that no other live member has the joiner's ID or name.

mod foreign;
mod offers;

use super::budget::SHORT_LIST_ROWS;
use super::check::CheckPurpose;
use super::core::{Gossip, Phase};
use super::exchange::{DialPurpose, Reply};
use super::identity::Identity;
use super::output::{JoinError, Output};
use super::table::MemberUpdate;
use super::timers::Task;
use super::wire::{Deferral, JoinKind, JoinRefused, JoinStep, Left, PushPull, Request, RequestOrigin, Response};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;
use std::time::Duration;

const ADDRESSES_MAX: usize = 64;
const JOINS_MAX: usize = 16;
/// Delay between join requests while the receiver checks for conflicts.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of join requests that are repeated after `RETRY_DELAY`.
const RETRIES_MAX: u32 = 20;
/// How long the result of a conflict check is valid.
const CHECK_RESULT_TTL: Duration = Duration::from_secs(3);

/// A call of [`Gossip::join`] that is in progress.
#[derive(Debug, Default)]
pub(super) struct PendingJoin {
    kind: JoinKind,
    waiting: usize,
    /// Whether one of the addresses is this agent's own.
    found_itself: bool,
    /// Whether one of the addresses leads to live servers of this agent's cluster.
    found_servers: bool,
    reached: usize,
    failures: Vec<(SocketAddr, JoinError)>,
    /// Addresses in a cluster that was restored from a backup of this agent's.
    successors: Vec<SocketAddr>,
    /// Addresses whose refusal because of a name conflict has been reported, which happens once per join.
    reported_conflicts: Vec<SocketAddr>,
    /// Addresses that have offered to send their long member list on request.
    offers: Vec<(SocketAddr, Deferral)>,
    /// The address whose member list was requested (`source`), and the time of that request (`since`).
    source: Option<SocketAddr>,
    since: Instant,
}

impl Gossip {
    /// Sends a join request to each address. The ticket comes back in [`Output::Joined`] or [`Output::JoinFailed`].
    pub fn join(&mut self, now: Instant, addresses: Vec<SocketAddr>, ticket: u64) {
        self.join_as(now, addresses, ticket, JoinKind::Explicit);
    }

    /// As [`Self::join`]. Only an explicit join counts this agent's own address as reached.
    pub fn join_as(&mut self, now: Instant, addresses: Vec<SocketAddr>, ticket: u64, kind: JoinKind) {
        let refused = if self.phase != Phase::Present {
            Some(JoinError::Leaving)
        } else if addresses.len() > ADDRESSES_MAX || self.joins.len() >= JOINS_MAX || addresses.is_empty() {
            Some(JoinError::TooMany)
        } else {
            None
        };
        if let Some(error) = refused {
            let failures = addresses.into_iter().take(ADDRESSES_MAX).map(|to| (to, error.clone())).collect();
            self.out.push(Output::JoinFailed { ticket, failures });
            return;
        }

        self.joins.insert(ticket, PendingJoin { kind, waiting: addresses.len(), ..PendingJoin::default() });
        for to in addresses {
            self.send_join(now, ticket, to, 0);
        }
        self.flush(now);
    }

    /// Whether this agent has begun a join, but knows no member yet.
    pub(super) fn is_joining(&self) -> bool {
        !self.joins.is_empty() && self.table.entries.is_empty()
    }

    pub(super) fn kind_of(&self, ticket: u64) -> JoinKind {
        self.joins.get(&ticket).map_or(JoinKind::Remembered, |ticket| ticket.kind)
    }

    pub(super) fn send_join(&mut self, now: Instant, ticket: u64, to: SocketAddr, tries: u32) {
        // Once in a cluster, send no members, since the address may lead to another one.
        let state = if self.cluster.lineage.is_some() { self.own_row_state() } else { self.full_state() };
        let request = Request::Join { name: self.meta.name.clone(), state };
        if !self.dial(now, to, DialPurpose::Join { ticket, to, tries }, request) {
            self.join_done(now, ticket, to, Some(JoinError::TooMany));
        }
    }

    pub(super) fn on_join_response(
        &mut self,
        now: Instant,
        ticket: u64,
        to: SocketAddr,
        tries: u32,
        response: Result<Response, JoinError>,
    ) {
        let error = match response {
            Ok(Response::State(state)) => match self.join_accepted(now, ticket, to, state) {
                Ok(()) => return,
                Err(refused) => refused.into(),
            },
            // This was the agent's own address.
            Ok(Response::Pong { .. }) => {
                self.release_source(now, ticket, to);
                let Some(join) = self.joins.get_mut(&ticket) else { return };
                join.found_itself = true;
                join.reached += usize::from(join.kind == JoinKind::Explicit);
                return self.count_response(now, ticket);
            }
            Ok(Response::Wait) if tries < RETRIES_MAX => {
                return self.timers.set(now + RETRY_DELAY, Task::Join { ticket, to, tries: tries + 1 });
            }
            Ok(Response::Wait) => JoinError::Waited,
            Ok(Response::Refused(JoinRefused::Clone { id, holder, joiner })) => {
                self.out.push(Output::Clone { id, holder, joiner });
                JoinError::Refused(JoinRefused::Clone { id, holder, joiner })
            }
            Ok(Response::Refused(reason @ JoinRefused::Name { .. }))
                if self.kind_of(ticket) != JoinKind::Remembered =>
            {
                self.symptoms.join_failed(to, reason.clone().into());
                self.release_source(now, ticket, to);
                let Some(join) = self.joins.get_mut(&ticket) else { return };
                if !join.reported_conflicts.contains(&to) {
                    join.reported_conflicts.push(to);
                    self.out.push(Output::JoinWaits { ticket, to, reason });
                }
                return self.timers.set(now + self.config.join_retry, Task::Join { ticket, to, tries: 0 });
            }
            Ok(Response::Refused(refused)) => JoinError::Refused(refused),
            Ok(Response::Keys(_)) => JoinError::Unreadable,
            Err(error) => error,
        };
        self.join_done(now, ticket, to, Some(error));
    }

    fn join_accepted(&mut self, now: Instant, ticket: u64, to: SocketAddr, state: PushPull) -> Result<(), JoinRefused> {
        if let Some(refused) = self.pool_mismatch(&state) {
            return Err(refused);
        }

        let servers: Vec<_> = state.servers().map(|(address, _)| address).collect();
        if let Some(theirs) = self.lineage_of(&state).filter(|theirs| self.is_foreign(Some(*theirs))) {
            if !self.meta.has_log() || self.kind_of(ticket) != JoinKind::Explicit {
                // The peer has already added this agent. The metadata tells it that this agent is in another cluster.
                self.send_meta(state.from.address);
                return Err(JoinRefused::Cluster { theirs, servers });
            }
            self.link(now, theirs, &state);
            self.join_done(now, ticket, to, None);
            return Ok(());
        }

        self.joins.entry(ticket).and_modify(|join| join.found_servers |= !servers.is_empty());
        self.symptoms.joined();
        let member = state.from.id;

        // The join request carried no members. Push them now, since the peer may lack them or have to refute its own
        // failure. A list that is still being merged probably has the peer.
        let is_new = !self.table.get(member).is_some_and(|known| known.is_live()) && !self.is_merging_join();
        self.has_fresh_list |= state.rows.len() > SHORT_LIST_ROWS;
        let must_push = self.cluster.lineage.is_some() && !self.table.entries.is_empty() && is_new;
        self.merge(now, state, Some((ticket, to)));
        if must_push {
            self.push_pull_with(now, member, to, false);
        }
        Ok(())
    }

    pub(super) fn join_done(&mut self, now: Instant, number: u64, to: SocketAddr, error: Option<JoinError>) {
        self.release_source(now, number, to);
        let Some(ticket) = self.joins.get_mut(&number) else { return };
        match error {
            None => ticket.reached += 1,
            Some(error) => {
                let is_reused =
                    matches!(error, JoinError::Refused(JoinRefused::Cluster { .. } | JoinRefused::NoCluster));
                if !is_reused || ticket.kind != JoinKind::Remembered {
                    self.symptoms.join_failed(to, error.clone());
                }
                ticket.failures.push((to, error));
            }
        }
        self.count_response(now, number);
    }

    /// Counts one address as finished. After the last, reports the result or retries in another cluster.
    fn count_response(&mut self, now: Instant, number: u64) {
        let Some(mut ticket) = self.joins.remove(&number) else { return };
        ticket.waiting = ticket.waiting.saturating_sub(1);
        if ticket.waiting > 0 {
            self.joins.insert(number, ticket);
        } else if let Some((to, lineage)) = self.next_cluster(&ticket) {
            self.change_cluster(now, lineage);
            self.joins.insert(number, PendingJoin { kind: JoinKind::Remembered, waiting: 1, ..PendingJoin::default() });
            self.send_join(now, number, to, 0);
        } else {
            let PendingJoin { kind, reached, found_itself, failures, .. } = ticket;
            if kind == JoinKind::Configured {
                self.cluster.has_tried_join = true;
                if failures.is_empty() {
                    self.cluster.awaits_join = false;
                }
            }
            self.out.push(match reached {
                0 if !found_itself => Output::JoinFailed { ticket: number, failures },
                _ => Output::Joined { ticket: number, reached },
            });
        }
    }

    pub(super) fn handle_join(
        &mut self,
        now: Instant,
        name: &NodeName,
        state: PushPull,
        origin: RequestOrigin,
        step: JoinStep,
    ) -> Reply {
        let joiner = state.from.address;
        let response = if let Some(response) = self.check_join(now, name, &state, origin) {
            response
        } else if let Some(deferral) = self.defer_join(now, step) {
            return (Response::Wait, Some(deferral));
        } else {
            self.merge_request(now, state);
            Response::State(self.full_state())
        };
        if origin.kind != JoinKind::Remembered || !matches!(response, Response::Refused(JoinRefused::Cluster { .. })) {
            self.symptoms.on_join_request(now, joiner, name, &response);
        }
        (response, None)
    }

    /// Checks a join request. Returns the response that refuses or delays it, or `None` if it may proceed.
    fn check_join(
        &mut self,
        now: Instant,
        name: &NodeName,
        state: &PushPull,
        origin: RequestOrigin,
    ) -> Option<Response> {
        if let Some(refused) = self.pool_mismatch(state) {
            return Some(Response::Refused(refused));
        }

        let joiner = state.from;
        if joiner.id == self.meta.id {
            // The request is this agent's own, perhaps with an earlier counter, or comes from a copy of its data
            // directory.
            let id = joiner.id;
            let holder = self.me().address;
            return Some(if joiner.address == holder && joiner.counter <= self.me().counter {
                Response::Pong { from: self.me(), incarnation: self.incarnation }
            } else {
                Response::Refused(JoinRefused::Clone { id, holder, joiner: joiner.address })
            });
        }

        if !self.is_allowed(joiner.address) {
            return Some(Response::Refused(JoinRefused::Network(joiner.address.ip())));
        }
        if let Some(response) = self.handle_foreign_join(now, name, state, origin) {
            return Some(response);
        }

        if self.is_excluded(&joiner) {
            // Update the joiner's metadata, which may name its old cluster: a server can adopt a new one late.
            if let Some(meta) = state.sender() {
                self.handle_meta(now, meta, true);
            }
        }

        if !self.can_add_member(&joiner) {
            return Some(Response::Refused(JoinRefused::Full));
        }
        self.check_conflicts(now, name, joiner)
    }

    /// Checks whether a live member has the joiner's ID or name. Returns `None` if the join may proceed.
    fn check_conflicts(&mut self, now: Instant, name: &NodeName, joiner: Identity) -> Option<Response> {
        let taken =
            |holder| Response::Refused(JoinRefused::Name { name: name.clone(), holder, joiner: joiner.address });
        if folded(name) == folded(&self.meta.name) {
            return Some(taken(self.me().address));
        }

        let same_id = self.table.get(joiner.id).filter(|entry| entry.is_live()).map(|entry| entry.identity);
        let same_name = self.table.named(name).filter(|entry| entry.is_live()).map(|entry| entry.identity);
        let holders: Vec<Identity> = same_name.filter(|identity| identity.id != joiner.id).chain(same_id).collect();

        let mut is_checking = false;
        let mut unreachable = Vec::new();
        for holder in holders {
            if holder.address == joiner.address {
                // Two processes cannot listen at one address, so this holder is gone.
                if holder.id != joiner.id {
                    let left = Left { id: holder.id, counter: holder.counter, forced: false, prune: true };
                    self.handle_leave(now, left);
                }
                continue;
            }
            match self.conflict_checks.get(&holder).filter(|(at, _)| now.since(*at) < CHECK_RESULT_TTL) {
                Some((_, true)) if holder.id == joiner.id => {
                    let refused = JoinRefused::Clone { id: joiner.id, holder: holder.address, joiner: joiner.address };
                    return Some(Response::Refused(refused));
                }
                Some((_, true)) => return Some(taken(holder.address)),
                Some((_, false)) => unreachable.push(holder),
                None => {
                    self.start_check(now, holder, CheckPurpose::JoinConflict);
                    is_checking = true;
                }
            }
        }
        if is_checking {
            return Some(Response::Wait);
        }

        // The name passes to the joiner, so its unreachable holder is declared dead everywhere, not only suspected.
        for holder in unreachable.into_iter().filter(|holder| holder.id != joiner.id) {
            self.apply_update(now, MemberUpdate::down(holder), true);
        }
        None
    }
}
