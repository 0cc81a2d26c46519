//! Sequence Paxos among the voters of one configuration, by the `omnipaxos` crate (`=0.2.4`), in lictor's own terms.
//!
//! The crate expects links that neither repeat nor reorder, and small, dense ids; the comments say how each is ensured.
//! An instance holds nothing but what a crash would take, so it can be replaced at any time.

use super::codec::{Ballot, Body, Configuration, Entry, Header, Sequence, Suffix};
use super::log::{Log, pieces};
use super::storage::LogAdapter;
use crate::Peer;
use omnipaxos::ballot_leader_election as theirs;
use omnipaxos::messages::Message;
use omnipaxos::messages::sequence_paxos::{
    AcceptDecide, AcceptSync, Accepted, Decide, PaxosMessage, PaxosMsg, Prepare, PrepareReq, Promise,
};
use omnipaxos::util::{LogSync, SequenceNumber};
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};
use std::collections::{BTreeMap, BTreeSet};

/// The crate's id of every configuration: messages of other ones never reach it.
const CONFIGURATION: u32 = 1;

/// One `omnipaxos` instance, with the translation between its messages and ours.
pub(super) struct Instance {
    paxos: OmniPaxos<Entry, LogAdapter>,
    storage: LogAdapter,
    configuration: Configuration,
    /// On a proposer: the acceptors whose promise it holds.
    promised: BTreeSet<Peer>,
    /// The acceptors in `promised` that were sent the proposer's log, each with the number of the last message. The
    /// adapter numbers them, since the crate does not know that a log is sent in pieces.
    synced: BTreeMap<Peer, Sequence>,
    /// A ballot whose leader has given up its lease for this proposer. Each `Prepare` names it.
    succeeds: Option<Ballot>,
}

/// The `omnipaxos` id of a voter: its position, from 1. Ids must be small, since the greatest sets the size of vectors.
fn dense(configuration: &Configuration, peer: Peer) -> Option<u64> {
    configuration.members.voters.iter().position(|voter| voter.engine == peer).map(|place| place as u64 + 1)
}

fn ballot(configuration: &Configuration, n: Ballot) -> theirs::Ballot {
    let owner = configuration.owner(n).and_then(|owner| dense(configuration, owner));
    theirs::Ballot::with(CONFIGURATION, n, 0, owner.unwrap_or(0))
}

const fn sequence((session, counter): Sequence) -> SequenceNumber {
    SequenceNumber { session, counter }
}

/// Converts a suffix for `omnipaxos`. `None` if it would leave a gap in the log, or cut off decided entries.
fn log_sync(log: &Log, suffix: Suffix) -> Option<LogSync<Entry>> {
    let joins = suffix.after <= log.last() && suffix.last() >= log.vote.decided;
    let Suffix { after, entries } = joins.then(|| log.unknown_part(suffix))?;
    Some(LogSync { decided_snapshot: None, suffix: entries, sync_idx: after as usize, stopsign: None })
}

impl Instance {
    /// An acceptor. `None` on a server that does not vote, or is the only one that does.
    pub(super) fn acceptor(configuration: &Configuration, me: Peer, log: &mut Log) -> Option<Self> {
        let nodes = (1..=configuration.members.voters.len() as u64).collect();
        let cluster = ClusterConfig { configuration_id: CONFIGURATION, nodes, flexible_quorum: None };
        let server = ServerConfig { pid: dense(configuration, me)?, buffer_size: 1, ..ServerConfig::default() };
        let storage =
            LogAdapter::new(ballot(configuration, log.vote.promised), ballot(configuration, log.vote.accepted));
        let mut paxos = storage.with_log(log, || cluster.build_for_server(server, storage.clone())).ok()?;
        // Discard the new instance's `PrepareReq` to all peers: `learner.rs` asks only the leader, once that is known.
        paxos.take_outgoing_messages(&mut Vec::new());
        let promised = BTreeSet::new();
        let synced = BTreeMap::new();
        Some(Self { paxos, storage, configuration: configuration.clone(), promised, synced, succeeds: None })
    }

    /// A proposer that begins phase 1 with the promised ballot, which must be its own.
    pub(super) fn proposer(
        configuration: &Configuration,
        me: Peer,
        log: &mut Log,
        succeeds: Option<Ballot>,
    ) -> Option<Self> {
        // `omnipaxos` campaigns with the ballot after its promise, so start it one ballot lower.
        log.vote.promised -= 1;
        let acceptor = Self::acceptor(configuration, me, log);
        log.vote.promised += 1;
        let mut instance = Self { succeeds, ..acceptor? };
        instance.storage.with_log(log, || instance.paxos.try_become_leader());
        Some(instance)
    }

    /// Whether this server is in phase 2 of the promised ballot.
    pub(super) fn accepts(&self) -> bool {
        self.paxos.get_current_leader().is_some_and(|(_, accepts)| accepts)
    }

    /// Whether this proposer has the promise of `peer`, but is still in phase 1, waiting for other promises.
    pub(super) fn keeps_waiting(&self, peer: Peer) -> bool {
        !self.accepts() && self.promised.contains(&peer)
    }

    /// Appends an entry. Only for a proposer in phase 2: otherwise `omnipaxos` silently forwards or buffers it.
    pub(super) fn propose(&mut self, log: &mut Log, entry: Entry) {
        // `append` fails only after a stop sign of `omnipaxos` itself, which lictor never uses.
        let _ = self.storage.with_log(log, || self.paxos.append(entry));
    }

    /// Counts an acceptor's vote for the entries up to `last`.
    pub(super) fn count(&mut self, log: &mut Log, from: Peer, last: u64) {
        let accepted = Accepted { n: self.paxos.get_promise(), accepted_idx: last as usize };
        self.handle(log, from, PaxosMsg::Accepted(accepted));
    }

    /// Asks the proposer to begin again with phase 1 for this acceptor.
    pub(super) fn prepare_again(&mut self, proposer: Peer) {
        if let Some(proposer) = dense(&self.configuration, proposer) {
            self.paxos.reconnected(proposer);
        }
    }

    /// Passes a message of the promised ballot to `omnipaxos`. A duplicate or inapplicable message is dropped.
    pub(super) fn receive(&mut self, log: &mut Log, from: Peer, header: Header, body: Body) {
        if let Some(message) = self.admit(log, from, header, body) {
            self.handle(log, from, message);
        }
    }

    fn handle(&mut self, log: &mut Log, from: Peer, msg: PaxosMsg<Entry>) {
        let Some(from) = dense(&self.configuration, from) else { return };
        let message = Message::SequencePaxos(PaxosMessage { from, to: self.paxos.get_pid(), msg });
        self.storage.with_log(log, || self.paxos.handle_incoming(message));
    }

    fn admit(&mut self, log: &Log, from: Peer, header: Header, body: Body) -> Option<PaxosMsg<Entry>> {
        let n = ballot(&self.configuration, header.ballot);
        let decided_idx = header.decided as usize;
        Some(match body {
            Body::Prepare { accepted, last, .. } => {
                let n_accepted = ballot(&self.configuration, accepted);
                PaxosMsg::Prepare(Prepare { n, decided_idx, n_accepted, accepted_idx: last as usize })
            }
            Body::Promise { accepted, last, suffix } => {
                let log_sync = match suffix {
                    Some(suffix) if !self.accepts() => Some(log_sync(log, suffix)?),
                    _ => None,
                };
                // The crate does not know that a log grows by learning, and would send what was learnt again.
                let learnt = self.accepts() && header.decided == last;
                let n_accepted = if learnt { n } else { ballot(&self.configuration, accepted) };
                // A repeated promise would begin a new session, which the acceptor would take for a gap.
                if !self.promised.insert(from) {
                    return None;
                }
                PaxosMsg::Promise(Promise { n, n_accepted, decided_idx, accepted_idx: last as usize, log_sync })
            }
            // A delayed `Sync` would cut off entries that this server has accepted since.
            Body::Sync(_, suffix) if log.vote.accepted == header.ballot && suffix.last() < log.last() => return None,
            Body::Sync(number, suffix) => {
                let decided_idx = decided_idx.min(suffix.last() as usize);
                let log_sync = log_sync(log, suffix)?;
                PaxosMsg::AcceptSync(AcceptSync { n, seq_num: sequence(number), decided_idx, log_sync })
            }
            Body::Accept(number, entries) => {
                PaxosMsg::AcceptDecide(AcceptDecide { n, seq_num: sequence(number), decided_idx, entries })
            }
            Body::Decide(number) => PaxosMsg::Decide(Decide { n, seq_num: sequence(number), decided_idx }),
            Body::PrepareAgain => {
                self.promised.remove(&from);
                self.synced.remove(&from);
                PaxosMsg::PrepareReq(PrepareReq { n })
            }
            _ => return None,
        })
    }

    /// Takes the outgoing messages of `omnipaxos`. Call it before and after each message of phase 1, or new entries are
    /// merged into an unsent message of an earlier session, and a suffix is checked against a changed log.
    pub(super) fn outgoing(&mut self, log: &Log) -> Vec<(Peer, Body)> {
        let mut messages = Vec::new();
        self.paxos.take_outgoing_messages(&mut messages);
        let mut outgoing = Vec::new();
        for message in messages {
            if let Message::SequencePaxos(PaxosMessage { to, msg, .. }) = message
                && let Some(&to) =
                    to.checked_sub(1).and_then(|place| self.configuration.members.voters.get(place as usize))
            {
                outgoing.extend(self.bodies(log, to.engine, msg).into_iter().map(|body| (to.engine, body)));
            }
        }
        outgoing
    }

    /// Converts a message of `omnipaxos` into ours. That crate does not limit sizes, so long ones are split.
    fn bodies(&mut self, log: &Log, to: Peer, message: PaxosMsg<Entry>) -> Vec<Body> {
        // Never split the entries adopted from earlier ballots: to accept in a ballot, an acceptor needs them all.
        let cut = |entries| pieces(entries, |entry| entry.ballot == log.vote.promised).into_iter();
        match message {
            PaxosMsg::Promise(Promise { log_sync: Some(sync), .. })
            | PaxosMsg::AcceptSync(AcceptSync { log_sync: sync, .. })
                if !log.is_near(sync.sync_idx as u64) =>
            {
                vec![Body::Behind]
            }
            PaxosMsg::Prepare(Prepare { n_accepted, accepted_idx, .. }) => {
                vec![Body::Prepare { accepted: n_accepted.n, last: accepted_idx as u64, succeeds: self.succeeds }]
            }
            PaxosMsg::Promise(Promise { n_accepted, accepted_idx, log_sync, .. }) => {
                let suffix = log_sync.map(|sync| Suffix { after: sync.sync_idx as u64, entries: sync.suffix });
                vec![Body::Promise { accepted: n_accepted.n, last: accepted_idx as u64, suffix }]
            }
            PaxosMsg::AcceptSync(AcceptSync { seq_num, log_sync, .. }) => {
                let number = (seq_num.session, seq_num.counter);
                let mut pieces = cut(log_sync.suffix);
                let first = Suffix { after: log_sync.sync_idx as u64, entries: pieces.next().unwrap_or_default() };
                self.synced.insert(to, number);
                let rest = pieces.filter_map(|piece| Some(Body::Accept(self.next_number(to)?, piece)));
                std::iter::once(Body::Sync(number, first)).chain(rest).collect()
            }
            PaxosMsg::AcceptDecide(accept) => {
                cut(accept.entries).filter_map(|piece| Some(Body::Accept(self.next_number(to)?, piece))).collect()
            }
            PaxosMsg::Decide(_) => self.next_number(to).map(Body::Decide).into_iter().collect(),
            PaxosMsg::Accepted(accepted) => vec![Body::Accepted { last: accepted.accepted_idx as u64 }],
            PaxosMsg::PrepareReq(_) => vec![Body::PrepareAgain],
            _ => Vec::new(),
        }
    }

    /// The sequence number of the next message to `to`. `None` if it has had no `Sync`, which must come first.
    fn next_number(&mut self, to: Peer) -> Option<Sequence> {
        let (session, counter) = self.synced.get_mut(&to)?;
        *counter += 1;
        Some((*session, *counter))
    }
}
