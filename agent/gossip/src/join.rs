//! Both sides of a join. An agent sends a join request before its first gossip packet. The receiver accepts it once it
//! has checked that no other live member has the joiner's ID or name.

mod foreign;

use super::check::Purpose;
use super::core::{Gossip, Phase};
use super::exchange::Errand;
use super::identity::Identity;
use super::output::{JoinError, Output};
use super::table::Life;
use super::timers::Task;
use super::wire::{Ask, JoinKind, JoinRefused, Left, Origin, Reply, Sync};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;
use std::time::Duration;

const ADDRESSES_MAX: usize = 64;
const TICKETS_MAX: usize = 16;
/// Delay between join requests while the receiver checks for conflicts, and the maximum number of such retries.
const WAIT: Duration = Duration::from_millis(300);
const WAITS: u32 = 20;
/// How long the result of a conflict check is valid.
const VERDICT: Duration = Duration::from_secs(3);

/// A call of [`Gossip::join`] that is in progress.
#[derive(Debug, Default)]
pub(super) struct Ticket {
    kind: JoinKind,
    waiting: usize,
    /// One address is this agent's own.
    found_itself: bool,
    /// One address leads to live servers of this agent's cluster.
    found_servers: bool,
    reached: usize,
    failures: Vec<(SocketAddr, JoinError)>,
    /// Addresses in a cluster that was restored from a backup of this agent's.
    successors: Vec<SocketAddr>,
    /// Addresses whose refusal for the name has been reported: once per ticket.
    told: Vec<SocketAddr>,
}

impl Gossip {
    /// Sends a join request to each address. The ticket comes back in [`Output::Joined`] or [`Output::JoinFailed`].
    pub fn join(&mut self, now: Instant, addresses: Vec<SocketAddr>, ticket: u64) {
        self.join_as(now, addresses, ticket, JoinKind::Explicit);
    }

    /// As [`Self::join`]. Only an explicit join counts this agent's own address as reached.
    #[doc(hidden)]
    pub fn join_as(&mut self, now: Instant, addresses: Vec<SocketAddr>, ticket: u64, kind: JoinKind) {
        let refused = if self.phase != Phase::Present {
            Some(JoinError::Leaving)
        } else if addresses.len() > ADDRESSES_MAX || self.tickets.len() >= TICKETS_MAX || addresses.is_empty() {
            Some(JoinError::TooMany)
        } else {
            None
        };
        if let Some(error) = refused {
            let failures = addresses.into_iter().take(ADDRESSES_MAX).map(|to| (to, error.clone())).collect();
            self.out.push(Output::JoinFailed { ticket, failures });
            return;
        }
        self.tickets.insert(ticket, Ticket { kind, waiting: addresses.len(), ..Ticket::default() });
        for to in addresses {
            self.ask_to_join(now, ticket, to, 0);
        }
        self.flush(now);
    }

    /// This agent has asked to join, but knows no member yet.
    pub(super) fn is_joining(&self) -> bool {
        !self.tickets.is_empty() && self.table.entries.is_empty()
    }

    pub(super) fn kind_of(&self, ticket: u64) -> JoinKind {
        self.tickets.get(&ticket).map_or(JoinKind::Remembered, |ticket| ticket.kind)
    }

    pub(super) fn ask_to_join(&mut self, now: Instant, ticket: u64, to: SocketAddr, tries: u32) {
        // Once in a cluster, send no members: an earlier release would merge them even into another cluster.
        let sync = if self.cluster.lineage.is_some() { self.own_state(now) } else { self.state(now) };
        let ask = Ask::Join { name: self.card.name.clone(), sync };
        if !self.dial(now, to, Errand::Join { ticket, to, tries }, ask) {
            self.join_done(now, ticket, to, Some(JoinError::TooMany));
        }
    }

    pub(super) fn join_answered(
        &mut self,
        now: Instant,
        ticket: u64,
        to: SocketAddr,
        tries: u32,
        reply: Result<Reply, JoinError>,
    ) {
        let error = match reply {
            Ok(Reply::State(sync)) => match self.join_accepted(now, ticket, to, sync) {
                Ok(()) => return,
                Err(refused) => refused.into(),
            },
            // This was the agent's own address.
            Ok(Reply::Pong { .. }) => {
                let Some(open) = self.tickets.get_mut(&ticket) else { return };
                open.found_itself = true;
                open.reached += usize::from(open.kind == JoinKind::Explicit);
                return self.count_response(now, ticket);
            }
            Ok(Reply::Wait) if tries < WAITS => {
                return self.timers.set(now + WAIT, Task::Join { ticket, to, tries: tries + 1 });
            }
            Ok(Reply::Wait) => JoinError::Waited,
            Ok(Reply::Refused(JoinRefused::Clone { id, holder, joiner })) => {
                self.out.push(Output::Clone { id, holder, joiner });
                JoinError::Refused(JoinRefused::Clone { id, holder, joiner })
            }
            Ok(Reply::Refused(reason @ JoinRefused::Name { .. })) if self.kind_of(ticket) != JoinKind::Remembered => {
                self.symptoms.join_failed(to, reason.clone().into());
                let Some(open) = self.tickets.get_mut(&ticket) else { return };
                if !open.told.contains(&to) {
                    open.told.push(to);
                    self.out.push(Output::JoinWaits { ticket, to, reason });
                }
                return self.timers.set(now + self.config.join_retry, Task::Join { ticket, to, tries: 0 });
            }
            Ok(Reply::Refused(refused)) => JoinError::Refused(refused),
            Ok(Reply::Keys(_)) => JoinError::Unreadable,
            Err(error) => error,
        };
        self.join_done(now, ticket, to, Some(error));
    }

    fn join_accepted(&mut self, now: Instant, ticket: u64, to: SocketAddr, sync: Sync) -> Result<(), JoinRefused> {
        if let Some(refused) = self.foreign(&sync) {
            return Err(refused);
        }
        let servers: Vec<_> = sync.servers().map(|(address, _)| address).collect();
        if let Some(theirs) = self.lineage_of(&sync).filter(|theirs| self.is_foreign(Some(*theirs))) {
            if !self.card.has_log() || self.kind_of(ticket) != JoinKind::Explicit {
                // The peer has already added this agent. The metadata tells it that this agent is in another cluster.
                self.send_card(sync.from.address);
                return Err(JoinRefused::Cluster { theirs, servers });
            }
            self.link(now, theirs, &sync);
            self.join_done(now, ticket, to, None);
            return Ok(());
        }
        self.tickets.entry(ticket).and_modify(|open| open.found_servers |= !servers.is_empty());
        self.symptoms.joined();
        let member = sync.from.id;
        // The join request carried no members. Push them now, since the peer may lack them or have to refute its own
        // failure.
        let is_new = !self.table.get(member).is_some_and(|known| known.is_live());
        let pushes = self.cluster.lineage.is_some() && !self.table.entries.is_empty() && is_new;
        self.merge(now, sync, Some((ticket, to)));
        if pushes {
            self.sync(now, member, to, false);
        }
        Ok(())
    }

    pub(super) fn join_done(&mut self, now: Instant, number: u64, to: SocketAddr, error: Option<JoinError>) {
        let Some(ticket) = self.tickets.get_mut(&number) else { return };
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
        let Some(mut ticket) = self.tickets.remove(&number) else { return };
        ticket.waiting = ticket.waiting.saturating_sub(1);
        if ticket.waiting > 0 {
            self.tickets.insert(number, ticket);
        } else if let Some((to, lineage)) = self.next_cluster(&ticket) {
            self.change_cluster(now, lineage);
            self.tickets.insert(number, Ticket { kind: JoinKind::Remembered, waiting: 1, ..Ticket::default() });
            self.ask_to_join(now, number, to, 0);
        } else {
            let Ticket { kind, reached, found_itself, failures, .. } = ticket;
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

    pub(super) fn answer_join(&mut self, now: Instant, name: &NodeName, sync: Sync, origin: Option<Origin>) -> Reply {
        if let Some(refused) = self.foreign(&sync) {
            return Reply::Refused(refused);
        }
        let joiner = sync.from;
        if joiner.id == self.card.id {
            // The request is this agent's own, perhaps with an earlier counter, or comes from a copy of its data
            // directory.
            let id = joiner.id;
            let holder = self.me().address;
            return if joiner.address == holder && joiner.counter <= self.me().counter {
                Reply::Pong { from: self.me(), incarnation: self.incarnation }
            } else {
                Reply::Refused(JoinRefused::Clone { id, holder, joiner: joiner.address })
            };
        }
        if !self.is_allowed(joiner.address) {
            return Reply::Refused(JoinRefused::Network(joiner.address.ip()));
        }
        if let Some(reply) = self.answer_foreign(now, name, &sync, origin) {
            return reply;
        }
        if self.is_excluded(&joiner) {
            // Its metadata may be outdated: a server can adopt a newly bootstrapped cluster later than the others.
            if let Some(card) = sync.sender() {
                self.take_card(now, card, true);
            }
        }
        if !self.admits(&joiner) {
            return Reply::Refused(JoinRefused::Full);
        }
        if let Some(reply) = self.ask_the_holders(now, name, joiner) {
            return reply;
        }
        self.merge_request(now, sync);
        Reply::State(self.state(now))
    }

    /// Checks whether a live member has the joiner's ID or name. Returns `None` if the join may proceed.
    fn ask_the_holders(&mut self, now: Instant, name: &NodeName, joiner: Identity) -> Option<Reply> {
        let taken = |holder| Reply::Refused(JoinRefused::Name { name: name.clone(), holder, joiner: joiner.address });
        if folded(name) == folded(&self.card.name) {
            return Some(taken(self.me().address));
        }
        let same_id = self.table.get(joiner.id).filter(|entry| entry.is_live()).map(|entry| entry.who);
        let same_name = self.table.named(name).filter(|entry| entry.is_live()).map(|entry| entry.who);
        let holders: Vec<Identity> = same_name.filter(|who| who.id != joiner.id).chain(same_id).collect();
        let mut waits = false;
        let mut silent = Vec::new();
        for holder in holders {
            if holder.address == joiner.address {
                // Two processes cannot listen at one address, so this holder is gone.
                if holder.id != joiner.id {
                    let left = Left { id: holder.id, counter: holder.counter, forced: false, prune: true };
                    self.take_left(now, left);
                }
                continue;
            }
            match self.verdicts.get(&holder).filter(|(at, _)| now.since(*at) < VERDICT) {
                Some((_, true)) if holder.id == joiner.id => {
                    let id = joiner.id;
                    let holder = holder.address;
                    let joiner = joiner.address;
                    return Some(Reply::Refused(JoinRefused::Clone { id, holder, joiner }));
                }
                Some((_, true)) => return Some(taken(holder.address)),
                Some((_, false)) => silent.push(holder),
                None => {
                    self.start_check(now, holder, Purpose::Holder);
                    waits = true;
                }
            }
        }
        if waits {
            return Some(Reply::Wait);
        }
        // The name passes to the joiner, so its unreachable holder is declared dead everywhere, not only suspected.
        for holder in silent.into_iter().filter(|holder| holder.id != joiner.id) {
            self.hear(now, Life::down(holder), true);
        }
        None
    }
}
