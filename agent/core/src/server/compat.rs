//! Released functions that a server no longer needs. Most take a whole list of members, where it passes on only the changes.

use super::reconcile::Reconciler;
use super::reports::Reports;
use super::role::Role;
use super::roster::Roster;
use super::voters::{Progress, VoterPlanner};
use crate::view::Server;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Store};
use lictor_consensus::Members;
use lictor_gossip::Member;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

fn missing_in(members: &[Member], roster: &Roster) -> Vec<Uuid> {
    let listed: BTreeSet<Uuid> = members.iter().map(|member| member.id).collect();
    roster.iter().map(|member| member.id).filter(|id| !listed.contains(id)).collect()
}

impl Role {
    /// Takes the new list of members.
    pub fn members(&mut self, members: &[Member], now: Instant) {
        self.change_members(&missing_in(members, self.roster()), &Vec::from_iter(members), now);
    }
}

impl Reconciler {
    /// The writes that make the catalog match these members; none if it does already. A long list is processed in
    /// slices, one per call, until [`Self::is_finished`]; members that have changed come first.
    pub fn wish(
        &mut self,
        now: Instant,
        members: &[Member],
        store: &Store,
        me: Uuid,
        reap_after: Duration,
    ) -> Vec<Command> {
        let begins_pass = self.is_finished();
        for id in missing_in(members, &self.roster) {
            self.remove_member(id);
        }
        for member in members {
            self.set_member(member);
        }
        if begins_pass {
            self.start_sweep(store);
        }
        self.next_writes(now, store, me, reap_after)
    }

    /// To be called when not all writes were proposed: the next call of [`Self::wish`] then begins a new pass.
    pub fn look_again(&mut self) {
        self.discard_work();
    }
}

impl VoterPlanner {
    /// `_reap_after` has no effect: a voter that gossip has forgotten counts as failed.
    pub const fn new(me: Uuid, _reap_after: Duration) -> Self {
        Self::for_leader(me)
    }

    /// The configuration to change to, if it differs from `current`. One step at a time.
    pub fn wish(
        &mut self,
        now: Instant,
        current: &Members,
        gossip: &[Member],
        cluster: Uuid,
        datacenter: &str,
        progress: &Progress<'_>,
    ) -> Option<Members> {
        self.plan(now, current, gossip, cluster, datacenter, progress)
    }
}

impl Reports {
    /// The commands to propose now. `last`: the end of the leader's log.
    pub fn wish(&mut self, now: Instant, servers: &[Server], last: Index, store: &Store) -> Vec<Command> {
        self.plan(now, servers, last, store)
    }
}
