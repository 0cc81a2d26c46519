//! The learner: a server fetches decided entries from a peer, piece by piece, or the state if they were compacted. That
//! is how servers without a vote follow the log, and how voters that have missed much catch up far enough to take part.
//!
//! # Why an acceptor may learn
//!
//! Learning changes its log outside of any ballot. With the entries it takes over the peer's promise, which is at least
//! the ballot that chose them. So it votes only for proposers that have these entries too, and what they replace in its
//! log can never be chosen.
//!
//! # Lost messages
//!
//! A server that lacks something and makes no progress sends a `Probe`. The `ProbeResponse` travels behind all that the peer has
//! sent before, so if there was still no progress, something was lost and is asked for again. A timeout would take a
//! slow link for a loss, and fill it with repetitions.

use super::Paxos;
use super::codec::{Body, Header, SnapshotHandle, Suffix};
use super::log::pieces;
use crate::{MEMBERS_MAX, Peer};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of the entries that answer one `Fetch`, unless it is a single one.
const FETCH_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Learner {
    /// A counter that rises with all progress and with each request. If it stands still, a message may be lost.
    steps: u64,
    source: Option<Source>,
    /// Non-voting members that have caught up and wait for more decided entries, each with the index that it has.
    waiting: BTreeMap<Peer, u64>,
    /// Peers to which a snapshot is being sent.
    sending_state: BTreeSet<Peer>,
}

/// The one peer that is asked for what this server lacks.
#[derive(Clone, Copy, Debug)]
struct Source {
    peer: Peer,
    /// The tick (`at`) and `Learner::steps` (`steps`) when the peer last showed that this server lacks entries.
    at: u64,
    steps: u64,
    /// The tick at which the peer was chosen, or last responded to a probe.
    answered: u64,
}

impl Learner {
    pub(super) const fn step(&mut self) {
        self.steps += 1;
    }

    pub(super) const fn is_behind(&self) -> bool {
        self.source.is_some()
    }

    fn is_fetching_from(&self, peer: Peer) -> bool {
        self.source.is_some_and(|source| source.peer == peer)
    }

    pub(super) fn state_is_sent(&mut self, to: Peer) {
        self.sending_state.remove(&to);
    }
}

impl Paxos {
    /// Notes that a peer has entries that this server lacks. They may be in transit, so nothing is requested yet.
    pub(super) fn catch_up_from(&mut self, peer: Peer) {
        let answered = match self.learner.source {
            Some(source) if source.peer == peer => source.answered,
            // Keep the current source, unless `peer` is the leader or the source no longer responds to probes.
            Some(source)
                if self.leader() != Some(peer) && self.now < source.answered + 2 * self.config.election_ticks() =>
            {
                return;
            }
            _ => self.now,
        };
        self.learner.source = Some(Source { peer, at: self.now, steps: self.learner.steps, answered });
    }

    pub(super) fn tick_learner(&mut self) {
        self.learner.source.take_if(|source| self.now >= source.at + self.config.election_ticks());
        if let Some(Source { peer, steps, .. }) = self.learner.source
            && steps == self.learner.steps
            && !self.is_congested()
        {
            self.send_unless_held(peer, Body::Probe(steps));
        }
    }

    pub(super) fn on_probe(&mut self, from: Peer, header: Header, steps: u64) {
        self.record_learner_progress(from, header);
        let waits = self.instance.as_ref().is_some_and(|instance| instance.keeps_waiting(from));
        let done = !waits && !self.learner.sending_state.contains(&from);
        self.send_unless_held(from, Body::ProbeResponse(done.then_some(steps)));
    }

    pub(super) fn on_probe_response(&mut self, from: Peer, header: Header, steps: Option<u64>) {
        let Some(source) = self.learner.source.as_mut().filter(|source| source.peer == from) else { return };
        source.answered = self.now;
        if steps == Some(self.learner.steps) {
            self.request_catch_up(from, header);
        }
    }

    /// Asks a peer to continue from the end of this server's log: by phase 1 if it proposes to this server, else by
    /// learning.
    fn request_catch_up(&mut self, peer: Peer, header: Header) {
        let proposes = (header.configuration, header.ballot) == (self.configuration.since, self.log.vote.promised)
            && self.configuration.owner(header.ballot) == Some(peer)
            && !self.is_leaderless();
        match &mut self.instance {
            Some(instance) if proposes => {
                self.learner.step();
                instance.prepare_again(peer);
            }
            _ => self.fetch(peer),
        }
    }

    pub(super) fn on_behind(&mut self, from: Peer, header: Header) {
        if header.decided > self.log.vote.decided {
            self.catch_up_from(from);
            if self.learner.is_fetching_from(from) {
                self.fetch(from);
            }
        }
    }

    fn fetch(&mut self, from: Peer) {
        if !self.is_congested() {
            self.learner.step();
            self.send(from, Body::Fetch);
        }
    }

    pub(super) fn on_fetch(&mut self, from: Peer, header: Header) {
        self.record_learner_progress(from, header);
        self.learner.waiting.remove(&from);
        if header.decided < self.log.vote.decided {
            self.send_decided(from, header.decided);
        } else if self.configuration.members.learners.iter().any(|learner| learner.engine == from) {
            self.learner.waiting.insert(from, header.decided);
        }
    }

    pub(super) fn serve_waiting_learners(&mut self) {
        let due = self.learner.waiting.extract_if(.., |_, after| *after < self.log.vote.decided);
        for (peer, after) in due.collect::<Vec<_>>() {
            self.send_decided(peer, after);
        }
    }

    fn send_decided(&mut self, peer: Peer, mut after: u64) {
        if after >= self.log.start() {
            let entries = self.log.decided(after, FETCH_BYTES_MAX).map(|(_, entry)| entry.clone());
            let mut pieces = pieces(entries, |_| true).into_iter().peekable();
            while let Some(entries) = pieces.next() {
                let suffix = Suffix { after, entries };
                after = suffix.last();
                self.send(peer, Body::Learn { suffix, more: pieces.peek().is_some() });
            }
        } else if self.learner.sending_state.len() < MEMBERS_MAX && self.learner.sending_state.insert(peer) {
            self.trailing.sent_snapshot(peer, self.snapshot.index);
            self.send(peer, Body::State(self.snapshot.clone()));
        }
    }

    pub(super) fn on_learn(&mut self, from: Peer, header: Header, suffix: Suffix, more: bool) {
        let last = suffix.last();
        // Ignore entries from index 1: every log begins with a snapshot, which must be installed first.
        if (suffix.after.max(1)..last).contains(&self.log.vote.decided) && !self.is_congested() {
            self.flush();
            let unknown = self.log.unknown_part(suffix);
            if !unknown.entries.is_empty() {
                self.log.replace(unknown);
            }
            self.finish_learning(from, header, last, more);
        }
    }

    pub(super) fn on_state(&mut self, from: Peer, header: Header, handle: SnapshotHandle) {
        let index = handle.index;
        if index > self.log.vote.decided && !self.is_congested() {
            self.flush();
            // Keep a log that holds the snapshot's last entry: it may continue with entries that were accepted.
            if self.log.ballot(index) != Some(handle.ballot) {
                self.install(handle);
            }
            self.finish_learning(from, header, index, false);
        }
    }

    fn finish_learning(&mut self, from: Peer, header: Header, decided: u64, more: bool) {
        self.log.vote.decided = decided;
        self.follow(header.ballot);
        if self.snapshot.configuration.since > self.configuration.since {
            self.enter_configuration(self.snapshot.configuration.clone());
        }
        self.apply_stop_signs();

        self.learner.source = None;
        self.learner.step();

        let behind = decided < header.decided;
        let follows = self.leader() == Some(from) && self.configuration.members.node(self.me).is_some();
        // A leader can stream the entries of its own ballot in phase 2, which needs no further fetch.
        let near = !behind || self.log.ballot(decided) == Some(header.ballot);
        if !more && follows && near {
            self.request_catch_up(from, header);
        } else if !more && behind {
            self.fetch(from);
        }
        if behind {
            self.catch_up_from(from);
        }
    }
}
