//! Leader election. Paxos is safe with any number of proposers; the election only ensures that there is one.
//!
//! The rule is that of Omni-Paxos's ballot leader election: a server can be elected if it reaches a majority, whatever
//! its log. Servers without a leader announce that to the voters. One that exchanges announcements with a majority
//! campaigns, unless another has a higher rank. A partitioned server raises no ballot, and so disturbs nothing when it
//! returns.
//!
//! The crate's own election is not used: its clock cannot wait for a lease, and it would keep a proposer whose disk is
//! full for ever.

use super::Paxos;
use super::codec::{BALLOT_MAX, Ballot, Body, ElectionStatus, Header, Rank};
use super::proposer::Proposer;
use crate::Peer;
use std::collections::BTreeMap;

/// Number of decided entries that a server may lack when it campaigns. With more, it learns them first, and one that
/// has them is elected meanwhile if it can be.
const LAG_MAX: u64 = 1024;
/// Number of election timeouts for which the others wait for a candidate that writes its ballot.
const WRITING_TIMEOUTS_MAX: u64 = 4;
/// Number of election timeouts after which a candidate gives up phase 1.
const CANDIDACY_TIMEOUTS: u64 = 8;
/// Maximum number of times that `CANDIDACY_TIMEOUTS` doubles after failures. Slow disks and links need the extra time.
const BACKOFF_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Election {
    /// The tick from which this server counts as leaderless, unless it hears from a proposer first.
    due: u64,
    /// The tick since which this server has been eligible for election.
    eligible: Option<u64>,
    /// The tick at which this server last became a candidate.
    candidate_since: u64,
    /// Number of this server's candidacies that timed out since it last had a leader, up to [`BACKOFF_MAX`].
    backoff: u32,
    /// The last `Leaderless` message of each other member, with the sender's promised ballot and the tick of arrival.
    others: BTreeMap<Peer, (ElectionStatus, Ballot, u64)>,
}

impl Paxos {
    pub(super) fn postpone_election(&mut self) {
        self.election.due = self.now + self.config.election_ticks();
        self.election.eligible = None;
    }

    pub(super) const fn is_leaderless(&self) -> bool {
        self.proposer.is_none() && self.now >= self.election.due
    }

    pub(super) fn on_leaderless(&mut self, from: Peer, header: Header, status: ElectionStatus) {
        if self.configuration.members.node(from).is_none() {
            return;
        }
        self.election.others.insert(from, (status, header.ballot, self.now));
        let own = self.log.vote;
        if self.leads() && header.ballot > own.promised {
            // The sender has promised the higher ballot of a failed proposer, so this leader must outbid that ballot.
            self.campaign(header.ballot, Some(own.promised));
        } else if status.is_mutual && header.decided > own.decided + LAG_MAX {
            self.catch_up_from(from);
        }
    }

    /// Ends a candidacy that takes too long. The candidate's heartbeats suppress other elections, and servers that
    /// cannot store a promise still respond to them, so it would otherwise wait for those promises for ever.
    fn limit_candidacy(&mut self) {
        let limit = (CANDIDACY_TIMEOUTS * self.config.election_ticks()) << self.election.backoff;
        if self.leader().is_some() {
            self.election.backoff = 0;
        } else if self.proposer.is_some() && self.now > self.election.candidate_since + limit {
            self.election.backoff = (self.election.backoff + 1).min(BACKOFF_MAX);
            self.follow(self.log.vote.promised);
            self.postpone_election();
        }
    }

    /// Whether this server's disk has been stalled for so long that elections no longer wait for it.
    fn is_stalled(&self) -> bool {
        self.disk.stalled() >= WRITING_TIMEOUTS_MAX * self.config.election_ticks()
    }

    pub(super) fn tick_election(&mut self) {
        self.limit_candidacy();
        let now = self.now;
        let timeout = self.config.election_ticks();
        self.election.others.retain(|_, (.., at)| now <= *at + timeout / 2);

        let writes = self.proposer.is_some() && self.election.eligible.is_some() && !self.promise_is_durable();
        if writes && !self.is_stalled() {
            return self.announce_leaderless(Some(self.rank()));
        }
        if !self.is_leaderless() || self.configuration.members.node(self.me).is_none() {
            return;
        }

        let rank = self.is_eligible().then(|| self.rank());
        self.election.eligible = rank.map(|_| self.election.eligible.unwrap_or(now));

        // The others lose their leader at about the same time, and need a moment to announce their ranks.
        let waited = self.election.eligible.is_some_and(|since| now >= since + timeout / 3);
        let others = self.election.others.values();
        if waited && others.clone().all(|(status, ..)| status.rank < rank) {
            let highest = others.map(|(_, ballot, _)| *ballot).max();
            return self.campaign(highest.unwrap_or(0), None);
        }
        self.announce_leaderless(rank);
    }

    fn announce_leaderless(&mut self, rank: Option<Rank>) {
        for voter in self.configuration.members.voters.clone() {
            if voter.engine != self.me {
                // A server that cannot promise must not count towards a candidate's majority.
                let is_mutual = self.election.others.contains_key(&voter.engine) && !self.is_stalled();
                self.send(voter.engine, Body::Leaderless(ElectionStatus { is_mutual, rank }));
            }
        }
    }

    const fn rank(&self) -> Rank {
        Rank { priority: self.config.priority, decided: self.log.vote.decided, peer: self.me }
    }

    fn is_eligible(&self) -> bool {
        let is_mutual = |peer| self.election.others.get(&peer).is_some_and(|(status, ..)| status.is_mutual);
        let connected = self.configuration.majority(|peer| peer == self.me || is_mutual(peer));
        let fit = self.configuration.members.is_voter(self.me) && self.disk.is_idle() && !self.learner.is_behind();
        connected && fit
    }

    /// Proposes with this server's next ballot that is above its own promise and above `known`.
    pub(super) fn campaign(&mut self, known: Ballot, succeeds: Option<Ballot>) {
        let higher = known.max(self.log.vote.promised) + 1..=BALLOT_MAX;
        let mut round = higher.take(self.configuration.members.voters.len());
        if let Some(ballot) = round.find(|ballot| self.configuration.owner(*ballot) == Some(self.me)) {
            self.flush();
            self.log.vote.promised = ballot;
            self.election.candidate_since = self.now;
            self.prepare(Proposer::default(), succeeds);
        }
    }
}
