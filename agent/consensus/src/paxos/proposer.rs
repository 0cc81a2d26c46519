//! The proposer: it prepares a ballot, proposes entries and counts the votes. Once elected it is the leader, which also
//! confirms reads and hands over.

use super::Paxos;
use super::codec::{Ballot, Body, Entry, Header, Heartbeat, Value};
use super::instance::Instance;
use crate::{COMMAND_BYTES_MAX, HEARTBEAT_TICKS, Index, Peer, READ_INDEXES_MAX, Refused};
use std::collections::{BTreeMap, VecDeque};

/// Maximum size of the undecided entries, unless there is only one: phase 1 carries them all in one message.
const UNDECIDED_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// Number of election timeouts after which a proposer resigns if only its own stalled disk blocks writes.
const STALL_TIMEOUTS_MAX: u64 = 6;
/// Number of ticks for which a transfer of leadership waits for the leader's own disk.
const TRANSFER_STALL_TICKS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Proposer {
    /// Whether a majority has promised this proposer's ballot, and it has proposed an entry of its own.
    leads: bool,
    followers: BTreeMap<Peer, Follower>,
    /// The number of the last heartbeat (`round`), and the tick at which the next one is due (`heartbeat_due`).
    round: u64,
    heartbeat_due: u64,
    reads: VecDeque<PendingRead>,
    /// The last transfer of leadership in this ballot.
    transfer: Option<Transfer>,
}

/// What the proposer knows of another member.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The tick of the member's last response.
    last_contact: u64,
    /// The member's last confirmed heartbeat (`round`) and last accepted entry (`accepted`) in this configuration.
    round: u64,
    accepted: u64,
    /// The index that the member's log is known to reach, by accepting or by learning.
    matched: u64,
}

/// A read index that waits for a majority to confirm a heartbeat.
#[derive(Clone, Copy, Debug)]
struct PendingRead {
    round: u64,
    by: Peer,
    request_id: u64,
    index: u64,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    /// The successor, until `TakeOver` was sent.
    to: Option<Peer>,
    /// The tick at which the leader gives up, and proposes again.
    until: u64,
}

impl Proposer {
    pub(super) const fn has_transferred(&self) -> bool {
        self.transfer.is_some()
    }

    /// Applies `what` to the follower `peer`. For the proposer itself, which is not a follower, returns `u64::MAX`.
    fn reached(&self, peer: Peer, what: impl Fn(&Follower) -> u64) -> u64 {
        self.followers.get(&peer).map_or(u64::MAX, what)
    }
}

impl Paxos {
    pub(super) fn leads(&self) -> bool {
        self.proposer.as_ref().is_some_and(|proposer| proposer.leads)
    }

    /// On a proposer: whether phase 1 is over.
    pub(super) const fn is_in_phase_two(&self) -> bool {
        self.log.vote.accepted == self.log.vote.promised
    }

    /// On a leader: whether it knows everything that was decided before its ballot.
    pub(super) fn has_decided_own(&self) -> bool {
        self.log.ballot(self.log.vote.decided) == Some(self.log.vote.promised)
    }

    /// Starts phase 1 with the promised ballot.
    pub(super) fn prepare(&mut self, proposer: Proposer, succeeds: Option<Ballot>) {
        let others = self.configuration.members.all().map(|member| member.engine).filter(|peer| *peer != self.me);
        let follower = |peer| {
            let matched = proposer.followers.get(&peer).map_or(0, |known| known.matched);
            (peer, Follower { last_contact: self.now, matched, ..Follower::default() })
        };
        self.proposer = Some(Proposer { followers: others.map(follower).collect(), heartbeat_due: 0, ..proposer });
        self.instance = Instance::proposer(&self.configuration, self.me, &mut self.log, succeeds);
        if self.instance.is_none() {
            // The promise of the only voter is a majority.
            self.log.vote.accepted = self.log.vote.promised;
        }
        self.flush();
    }

    /// Becomes the leader once phase 1 is over, unless an adopted stop sign has to be decided first.
    fn lead(&mut self) {
        if self.is_in_phase_two()
            && !self.log.is_stopping()
            && let Some(proposer) = self.proposer.as_mut().filter(|proposer| !proposer.leads)
        {
            proposer.leads = true;
            proposer.heartbeat_due = 0;
            self.grant_lease(Some(self.log.vote.promised));
            self.append(Entry { ballot: self.log.vote.promised, value: Value::Nothing });
        }
    }

    /// Proposes a value as the leader. `Busy` during a transfer or a change of members, or if too much is undecided.
    pub(super) fn propose_value(&mut self, value: Value) -> Result<Index, Refused> {
        let entry = Entry { ballot: self.log.vote.promised, value };
        let undecided = self.log.bytes(self.log.vote.decided, self.log.last());
        let full = undecided > 0 && undecided + entry.cost() > UNDECIDED_BYTES_MAX;
        let transfer = self.proposer.as_ref().and_then(|proposer| proposer.transfer);
        if full || self.is_changing() || transfer.is_some_and(|transfer| self.now < transfer.until) {
            return Err(Refused::Busy);
        }
        self.append(entry);
        Ok(Index(self.log.last()))
    }

    /// Appends an entry and proposes it to the acceptors (phase 2a).
    fn append(&mut self, entry: Entry) {
        match &mut self.instance {
            Some(instance) => instance.propose(&mut self.log, entry),
            None => self.log.append([entry]),
        }
    }

    /// Records a member's `Fetch` or `Probe`. Until it has reached this configuration, it sends nothing else.
    pub(super) fn record_learner_progress(&mut self, from: Peer, header: Header) {
        if header.ballot <= self.log.vote.promised
            && let Some(follower) = self.proposer.as_mut().and_then(|proposer| proposer.followers.get_mut(&from))
        {
            follower.last_contact = self.now;
            follower.matched = follower.matched.max(header.decided);
        }
    }

    /// Handles a follower's `HeartbeatResponse` or `Accepted`.
    pub(super) fn on_follower_response(
        &mut self,
        from: Peer,
        header: Header,
        round: u64,
        accepted: u64,
    ) -> Result<(), Refused> {
        let Some(proposer) = &mut self.proposer else { return Ok(()) };
        if round > proposer.round || accepted > self.log.last() {
            return Err(Refused::Malformed);
        }
        if let Some(follower) = proposer.followers.get_mut(&from) {
            follower.last_contact = self.now;
            follower.round = follower.round.max(round);
            follower.accepted = follower.accepted.max(accepted);
            // A voter's decided index may be ahead of its disk, so only its accepted index counts as stored.
            let stored = if self.configuration.members.is_voter(from) { accepted } else { header.decided };
            follower.matched = follower.matched.max(stored);
        }
        Ok(())
    }

    /// Learns what a majority has accepted. The crate counts the proposer's own vote at once, so it gets the other
    /// votes only for entries that are on this server's disk. That lets entries be sent before they are written, so
    /// that all disks work in parallel.
    fn count_votes(&mut self) {
        let Some(proposer) = &self.proposer else { return };
        let voted = self.configuration.majority(|peer| proposer.reached(peer, |follower| follower.accepted));
        let chosen = voted.min(self.durably_accepted());
        if chosen <= self.log.vote.decided {
            return;
        }
        match &mut self.instance {
            Some(instance) => {
                let voters = proposer.followers.iter().filter(|(_, follower)| follower.accepted >= chosen);
                for (peer, _) in voters {
                    instance.count(&mut self.log, *peer, chosen);
                }
            }
            None => self.log.vote.decided = chosen,
        }
    }

    /// Queues a read-index request of `by` until a majority has confirmed the next heartbeat.
    pub(super) fn queue_read_index(&mut self, by: Peer, request_id: u64) -> Result<(), Refused> {
        let settled = self.has_decided_own();
        let proposer = self.proposer.as_mut().filter(|proposer| settled && proposer.reads.len() < READ_INDEXES_MAX);
        let proposer = proposer.ok_or(Refused::Busy)?;
        proposer.reads.push_back(PendingRead {
            round: proposer.round + 1,
            by,
            request_id,
            index: self.log.vote.decided,
        });
        proposer.heartbeat_due = 0;
        Ok(())
    }

    fn complete_reads(&mut self) {
        let Some(proposer) = self.proposer.as_mut().filter(|proposer| !proposer.reads.is_empty()) else { return };
        let confirmed = self.configuration.majority(|peer| proposer.reached(peer, |follower| follower.round));
        let count = proposer.reads.partition_point(|read| read.round <= confirmed);
        for PendingRead { by, request_id, index, .. } in proposer.reads.drain(..count).collect::<Vec<_>>() {
            if by == self.me {
                self.turn.reads.push((request_id, Index(index)));
            } else {
                self.send(by, Body::ReadIndexResponse { request_id, index });
            }
        }
    }

    fn send_heartbeats(&mut self) {
        let now = self.now;
        let durable = self.promise_is_durable();
        let Some(proposer) = self.proposer.as_mut().filter(|proposer| durable && proposer.heartbeat_due <= now) else {
            return;
        };
        proposer.round += 1;
        proposer.heartbeat_due = now + HEARTBEAT_TICKS;
        let leads = proposer.leads;
        let round = proposer.round;
        let last = self.log.last();
        for (peer, Follower { accepted, .. }) in proposer.followers.clone() {
            self.send(peer, Body::Heartbeat(Heartbeat { leads, round, last, accepted }));
        }
    }

    pub(super) fn begin_transfer(&mut self, to: Peer) {
        if let Some(proposer) = &mut self.proposer {
            proposer.transfer = Some(Transfer { to: Some(to), until: self.now + self.config.election_ticks() });
        }
    }

    /// Sends `TakeOver` once the successor has all entries and all are decided. If this disk is stalled, the
    /// successor decides the rest.
    fn advance_transfer(&mut self) {
        let Some(Proposer { transfer: Some(transfer), followers, .. }) = &mut self.proposer else { return };
        let last = self.log.last();
        let drained = self.log.vote.decided == last || self.disk.stalled() >= TRANSFER_STALL_TICKS;
        let due = self.now < transfer.until && drained;
        let level = |to: &mut Peer| due && followers.get(to).is_some_and(|follower| follower.accepted == last);
        if let Some(to) = transfer.to.take_if(level) {
            self.send(to, Body::TakeOver);
        }
    }

    /// What a proposer does at the end of each turn.
    pub(super) fn advance_proposer(&mut self) {
        self.lead();
        self.count_votes();
        self.apply_stop_signs();
        self.send_heartbeats();
        self.complete_reads();
        self.advance_transfer();
    }

    /// Resigns if no majority responds, so that the servers that still hear this proposer can elect another. Also
    /// resigns if its own disk is full or stalled while those of a majority work.
    pub(super) fn tick_proposer(&mut self) {
        let now = self.now;
        let durable = self.promise_is_durable();
        let timeout = self.config.election_ticks();
        let own = self.durably_accepted();
        let Some(proposer) = &mut self.proposer else { return };
        if !durable {
            // No heartbeat is sent before the ballot is durable, so the followers do not count as silent yet.
            for follower in proposer.followers.values_mut() {
                follower.last_contact = now;
            }
        }
        let last_contact = self.configuration.majority(|peer| proposer.reached(peer, |follower| follower.last_contact));
        let ahead = |peer| proposer.followers.get(&peer).is_some_and(|follower| follower.accepted > own);
        let blocks_majority = self.disk.stalled() > STALL_TIMEOUTS_MAX * timeout && self.configuration.majority(ahead);
        if now.saturating_sub(last_contact) > 2 * timeout || blocks_majority {
            self.follow(self.log.vote.promised);
        } else if proposer.leads {
            self.grant_lease(Some(self.log.vote.promised));
        }
    }

    /// How far each peer's log is known to reach. Empty unless this server leads.
    pub(super) fn progress(&self) -> BTreeMap<Peer, Index> {
        let Some(proposer) = self.proposer.as_ref().filter(|proposer| proposer.leads) else { return BTreeMap::new() };
        let others = proposer.followers.iter().map(|(peer, follower)| (*peer, Index(follower.matched)));
        others.chain([(self.me, Index(self.disk.durable().last))]).collect()
    }
}
