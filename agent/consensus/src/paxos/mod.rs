//! Paxos as an [`Engine`]: Sequence Paxos from the `omnipaxos` crate, plus elections, leases, snapshots and membership.
//!
//! # Propose, vote, learn
//!
//! Lamport's *Paxos Made Simple* chooses one value. Here the value is the whole log, and each chosen one extends the
//! one before, so phase 1 runs once for each leader, and phase 2 for each batch of commands.
//!
//! ```text
//!           proposer                                     acceptor
//! propose   1a  takes a ballot of its own     Prepare -->
//! vote                                    <-- Promise     1b  to accept no lower ballot; adds what it has accepted
//! propose   2a  adopts the log of the            Sync -->
//!               highest ballot, then adds      Accept -->
//! vote                                   <-- Accepted     2b  unless it has promised a higher ballot
//! learn         a majority has accepted        Decide -->     applies the entries
//! ```
//!
//! | The paper | Here | On the disk first |
//! |---|---|---|
//! | a distinguished proposer | `election.rs`: a server that reaches a majority without a leader, whatever its log | |
//! | 1a, a prepare request with a new number | `Paxos::prepare` in `proposer.rs`; `Configuration::owner` keeps ballots apart | the ballot |
//! | 1b, the promise | `Paxos::on_prepare` in `acceptor.rs` | `Vote::promised` |
//! | 2a, an accept request | `Paxos::lead` and `Paxos::append` in `proposer.rs` | |
//! | 2b, the acceptance | `Paxos::on_accept` in `acceptor.rs` | the entries, `Vote::accepted` |
//! | a distinguished learner | `Paxos::count_votes` in `proposer.rs` | the proposer's own entries |
//! | the other learners | `Paxos::deliver_decided` in `turn.rs`; `learner.rs` for servers that have missed much, or do not vote | |
//!
//! Each of these steps calls the crate through `instance.rs`. Two majorities share an acceptor, so among the promises
//! to a new proposer is one that knows every chosen entry. That is why a server whose log is behind can be elected,
//! which Raft forbids: it gets the log with the promises.
//!
//! # Other members
//!
//! A *stop sign* is the last entry of a configuration. Once it is decided, the servers that it names begin a new
//! instance of Paxos at the next index. Its proposer keeps its ballot there, and so stays the leader.
//!
//! # Reads
//!
//! A read index is the decided index of a leader whose ballot a majority has confirmed since it was asked, by answering
//! a heartbeat. For an election timeout after that, these servers promise nothing to another proposer, on which the
//! [lease](super::lease) rests.

mod acceptor;
pub mod codec;
mod disk;
mod election;
mod instance;
mod learner;
mod log;
pub mod malformed;
mod proposer;
mod start;
mod storage;
mod turn;

pub(super) use start::bootstrap;

use super::trailing::Trailing;
use super::{Algorithm, COMMAND_BYTES_MAX, Content};
use super::{Batch, Claim, Config, Engine, Envelope, Index, LogEnd, Members, News, Peer, Ready, Refused, Status, raft};
use acceptor::LeaseGrant;
use bytes::Bytes;
use codec::{Ballot, Body, Configuration, Header, Message, SnapshotHandle, Value};
use disk::Disk;
use election::Election;
use instance::Instance;
use learner::Learner;
use log::Log;
use proposer::Proposer;

/// One Paxos server. See [`Engine`] for the calls.
pub struct Paxos {
    me: Peer,
    config: Config,
    /// Number of ticks so far.
    now: u64,
    log: Log,
    disk: Disk,
    /// The last snapshot; at index 0 on a server that waits to be added.
    snapshot: SnapshotHandle,
    /// The configuration after the last decided stop sign.
    configuration: Configuration,
    /// The index up to which the log was searched for stop signs.
    scanned: u64,
    /// The `omnipaxos` instance. `None` on a non-voter, and on a sole voter, which that crate does not support.
    instance: Option<Instance>,
    /// Present while this server proposes with the promised ballot.
    proposer: Option<Proposer>,
    grant: LeaseGrant,
    election: Election,
    learner: Learner,
    /// The highest decided index that a peer has reported.
    peer_decided: u64,
    delivered: u64,
    applied: u64,
    /// The entries up to this index may be freed.
    freeable: u64,
    trailing: Trailing,
    /// The effects gathered so far for the next call of `ready`.
    turn: Ready,
}

impl Engine for Paxos {
    fn tick(&mut self) {
        self.now += 1;
        self.disk.tick();
        self.trailing.tick();
        self.tick_proposer();
        self.tick_election();
        self.tick_learner();
    }

    fn step(&mut self, from: Peer, envelope: Envelope) -> Result<(), Refused> {
        let Content::Paxos(message) = envelope.0 else { return Err(Refused::Malformed) };
        if from == self.me || !message.is_sane() {
            return Err(Refused::Malformed);
        }
        let Message { header, body } = *message;
        self.peer_decided = self.peer_decided.max(header.decided);
        self.trailing.record_progress(from, header.decided);
        let received = self.receive(from, header, body);
        self.apply_stop_signs();
        received
    }

    fn propose(&mut self, command: Bytes) -> Result<Index, Refused> {
        self.ensure_leader()?;
        match command.len() {
            0 => Err(Refused::Malformed),
            1..=COMMAND_BYTES_MAX => self.propose_value(Value::Command(command)),
            length => Err(Refused::TooLarge(length)),
        }
    }

    fn read_index(&mut self, request_id: u64) -> Result<(), Refused> {
        match self.leader() {
            None => Err(Refused::NotLeader(None)),
            Some(leader) if leader == self.me => self.queue_read_index(self.me, request_id),
            Some(leader) => {
                self.send(leader, Body::ReadIndex { request_id });
                Ok(())
            }
        }
    }

    fn transfer(&mut self, to: Peer) -> Result<(), Refused> {
        self.ensure_leader()?;
        if to == self.me || !self.configuration.members.is_voter(to) {
            return Err(Refused::Unsupported);
        }
        self.begin_transfer(to);
        Ok(())
    }

    fn change(&mut self, members: &Members) -> Result<(), Refused> {
        self.ensure_leader()?;
        if self.is_changing() {
            return Err(Refused::ChangePending);
        }
        if !members.is_sane() {
            return Err(Refused::Malformed);
        }
        let mut members = members.sorted();
        if members == self.configuration.members.sorted() {
            return Err(Refused::Unchanged);
        }
        // Put this server first: the first voter owns the stop sign's ballot, so this server stays the leader.
        members.voters.sort_by_key(|voter| voter.engine != self.me);
        self.propose_value(Value::Stop(Box::new(members))).map(drop)
    }

    fn ready(&mut self) -> Option<Ready> {
        self.end_turn()
    }

    fn stored(&mut self, batch: Batch) -> Vec<(Peer, Envelope)> {
        self.disk.stored(batch)
    }

    fn applied(&mut self, upto: Index) {
        self.applied = self.applied.max(upto.0.min(self.delivered));
    }

    fn needs_compaction(&self) -> bool {
        self.applied > self.snapshot.index
            && self.log.bytes(self.snapshot.index, self.log.last()) > self.config.log_bytes_max
    }

    fn compact(&mut self, upto: Index) {
        self.take_snapshot(upto.0);
    }

    fn peer(&mut self, peer: Peer, news: News) {
        match news {
            News::SnapshotArrived | News::SnapshotLost => self.learner.state_is_sent(peer),
            // The receiver detects the messages that a broken link has lost: see `learner.rs`.
            News::Unreachable | News::Reconnected => {}
            News::RecordsLost => self.follow(self.log.vote.promised + 1),
        }
    }

    /// After a lost quorum, the surviving server continues with Raft, so this returns a Raft snapshot and vote.
    fn claim(&self, members: &Members) -> Option<Claim> {
        let last = self.log.last();
        let commands = self
            .log
            .between(self.applied, last)
            .filter_map(|(index, entry)| Some((Index(index), entry.command()?.clone())));
        let whole = self.applied == self.delivered && !self.disk.installs();
        whole.then(|| raft::succeed(members, Index(last), self.log.vote.promised.into(), commands.collect()))
    }

    fn fingerprint(&self, index: Index) -> Option<u32> {
        self.log.entry(index.0).map(|entry| crate::fingerprint(entry.ballot.into(), entry.command()))
    }

    fn status(&self) -> Status {
        let vote = self.log.vote;
        Status {
            algorithm: Algorithm::Paxos,
            leader: self.leader(),
            leading: self.leads(),
            epoch: vote.promised.into(),
            committed: Index(vote.decided),
            told: Index(self.peer_decided.max(vote.decided)),
            applied: Index(self.applied),
            last: Index(self.log.last()),
            end: self.end(),
            members: self.configuration.members.sorted(),
            changing: self.is_changing(),
            settled: self.log.ballot(self.applied) == Some(vote.promised),
            transferred: self.proposer.as_ref().is_some_and(Proposer::has_transferred),
            progress: self.progress(),
        }
    }
}

impl Paxos {
    fn receive(&mut self, from: Peer, header: Header, body: Body) -> Result<(), Refused> {
        let current = header.ballot == self.log.vote.promised;
        let of_proposer = self.configuration.owner(header.ballot) == Some(from);
        let to_proposer = current && self.proposer.is_some();
        match body {
            // These messages concern decided entries, so they are valid in every configuration.
            Body::Fetch => self.on_fetch(from, header),
            Body::Learn { suffix, more } => self.on_learn(from, header, suffix, more),
            Body::State(handle) => self.on_state(from, header, handle),
            Body::Probe(steps) => self.on_probe(from, header, steps),
            Body::ProbeResponse(steps) => self.on_probe_response(from, header, steps),
            Body::ReadIndexResponse { request_id, index } => self.turn.reads.push((request_id, Index(index))),

            _ if header.configuration > self.configuration.since => self.catch_up_from(from),
            Body::Heartbeat(_) | Body::Leaderless(_) if header.configuration < self.configuration.since => {
                self.send_unless_held(from, Body::Behind);
            }
            _ if header.configuration < self.configuration.since => {}

            Body::Behind => self.on_behind(from, header),
            Body::Leaderless(status) => self.on_leaderless(from, header, status),
            Body::ReadIndex { request_id } if self.leads() && self.has_decided_own() => {
                return self.queue_read_index(from, request_id);
            }

            Body::Heartbeat(heartbeat) if of_proposer => return self.on_heartbeat(from, header, heartbeat),
            Body::Prepare { succeeds, .. } if of_proposer => self.on_prepare(from, header, succeeds, body),
            Body::Sync(..) | Body::Accept(..) | Body::Decide(_) if of_proposer && current => {
                self.on_accept(from, header, body);
            }
            Body::TakeOver if of_proposer && current => self.campaign(header.ballot, Some(header.ballot)),

            Body::Promise { .. } | Body::PrepareAgain if to_proposer => self.phase_one(from, header, body),
            Body::Accepted { last } if to_proposer => return self.on_follower_response(from, header, 0, last),
            Body::HeartbeatResponse { round, accepted } if to_proposer => {
                return self.on_follower_response(from, header, round, accepted);
            }
            _ => {}
        }
        Ok(())
    }

    /// Passes a message of phase 1 to the crate.
    fn phase_one(&mut self, from: Peer, header: Header, body: Body) {
        self.flush();
        if let Some(instance) = &mut self.instance {
            instance.receive(&mut self.log, from, header, body);
        }
        self.flush();
    }

    /// Begins the next configuration, if a stop sign was decided.
    fn apply_stop_signs(&mut self) {
        let scanned = std::mem::replace(&mut self.scanned, self.log.vote.decided);
        if let Some(next) = self.log.configuration_after(scanned) {
            self.enter_configuration(next);
        }
    }

    fn enter_configuration(&mut self, next: Configuration) {
        self.flush();
        let ballot = self.log.vote.promised;
        let stays = self.leader().is_some_and(|leader| ballot == next.ballot && next.owner(ballot) == Some(leader));
        self.configuration = next;
        self.log.vote.accepted = 0;
        // The leader's lease was granted by the old voters and may still be valid, so keep honouring it.
        self.grant_lease(stays.then_some(ballot));
        match self.proposer.take() {
            Some(proposer) if stays => self.prepare(proposer, None),
            _ => self.follow(ballot),
        }
    }

    /// The end of the log, ordered as in phase 1. A later configuration ranks higher: it has all earlier decisions.
    fn end(&self) -> LogEnd {
        let index = self.log.last();
        // Learnt entries may be of a later ballot than the accepted ones.
        let ballot = self.log.vote.accepted.max(self.log.ballot(index).unwrap_or(0));
        LogEnd { epoch: u128::from(self.configuration.since) << Ballot::BITS | u128::from(ballot), index }
    }

    fn ensure_leader(&self) -> Result<(), Refused> {
        if self.leads() { Ok(()) } else { Err(Refused::NotLeader(self.leader())) }
    }

    fn is_changing(&self) -> bool {
        self.log.is_stopping() || (self.leads() && !self.is_in_phase_two())
    }
}
