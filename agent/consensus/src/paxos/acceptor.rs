//! The acceptor: it votes on what a proposer sends, and grants its leader a lease.

use super::Paxos;
use super::codec::{Ballot, Body, Header, Heartbeat};
use super::instance::Instance;
use crate::{Index, Peer, Refused};

/// This server's grant of a leader's lease: until the tick `until`, it promises nothing to another proposer. On its
/// own, `omnipaxos` would promise any higher ballot at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaseGrant {
    /// The leader's ballot. `None` if the holder is not known, as after a restart.
    to: Option<Ballot>,
    until: u64,
}

impl Paxos {
    pub(super) fn grant_lease(&mut self, to: Option<Ballot>) {
        self.grant = LeaseGrant { to, until: self.now + self.config.election_ticks() };
        self.postpone_election();
    }

    const fn has_granted_lease(&self) -> bool {
        self.now < self.grant.until
    }

    pub(super) fn leader(&self) -> Option<Peer> {
        if self.leads() {
            return Some(self.me);
        }
        let ballot = self.grant.to.filter(|ballot| self.has_granted_lease() && *ballot == self.log.vote.promised)?;
        self.configuration.owner(ballot).filter(|leader| *leader != self.me)
    }

    /// Becomes a plain acceptor that waits for a `Prepare` of at least this ballot, as after a restart.
    pub(super) fn follow(&mut self, ballot: Ballot) {
        self.flush();
        self.log.vote.promised = self.log.vote.promised.max(ballot);
        self.proposer = None;
        self.instance = Instance::acceptor(&self.configuration, self.me, &mut self.log);
    }

    /// Whether to process a message of this ballot. A higher one is promised if `free`, that is, if no lease forbids
    /// it.
    fn accepts_proposer(&mut self, ballot: Ballot, free: bool) -> bool {
        if ballot > self.log.vote.promised && free {
            self.follow(ballot);
        }
        let accepts_proposer = ballot == self.log.vote.promised;
        if accepts_proposer {
            self.postpone_election();
        }
        accepts_proposer
    }

    /// Handles a `Prepare` (phase 1b): promises its ballot, unless a lease or a higher promise forbids that.
    pub(super) fn on_prepare(&mut self, from: Peer, header: Header, succeeds: Option<Ballot>, prepare: Body) {
        let free =
            !self.has_granted_lease() || self.grant.to.is_some_and(|to| to == header.ballot || Some(to) == succeeds);
        if free && self.accepts_proposer(header.ballot, free) {
            self.learner.step();
            self.phase_one(from, header, prepare);
        }
    }

    /// Handles `Sync`, `Accept` (phase 2b) and `Decide`. While the disk is behind, the message is dropped, and
    /// requested again later.
    pub(super) fn on_accept(&mut self, from: Peer, header: Header, accept: Body) {
        if !self.is_congested()
            && let Some(instance) = &mut self.instance
        {
            let before = (instance.accepts(), self.log.last(), self.log.vote);
            instance.receive(&mut self.log, from, header, accept);
            if before != (instance.accepts(), self.log.last(), self.log.vote) {
                self.learner.step();
            }
        }
    }

    pub(super) fn on_heartbeat(&mut self, from: Peer, header: Header, heartbeat: Heartbeat) -> Result<(), Refused> {
        // A majority has promised a leader's ballot, so every earlier lease is over.
        if !self.accepts_proposer(header.ballot, heartbeat.leads || !self.has_granted_lease()) {
            return Ok(());
        }

        let last = self.log.last();
        if heartbeat.accepted > last {
            return Err(Refused::Forgotten { last: Index(last), told: Index(heartbeat.accepted) });
        }

        if heartbeat.leads {
            self.grant_lease(Some(header.ballot));
        }
        let unsynced = self.instance.as_ref().is_some_and(|instance| !instance.accepts() || last < heartbeat.last);
        if unsynced || self.log.vote.decided < header.decided {
            self.catch_up_from(from);
        }

        // The response does not wait for the disk, or a slow disk would look like a dead server. But it confirms the
        // heartbeat's round only if the promised ballot is already durable.
        let round = if self.promise_is_durable() { heartbeat.round } else { 0 };
        self.send(from, Body::HeartbeatResponse { round, accepted: self.durably_accepted() });
        Ok(())
    }
}
