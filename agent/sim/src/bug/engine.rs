//! A wrapper that injects bugs into the consensus engine: violations of Raft's, Paxos's or lictor's own rules.

use super::Bug;
use bytes::Bytes;
use lictor_consensus::raft::Raft;
use lictor_consensus::{
    Algorithm, Batch, Claim, Engine, Envelope, Index, Make, Members, News, Peer, Ready, Refused, Status,
};

struct BuggyEngine<E: ?Sized> {
    inner: Box<E>,
    tick: fn(&mut E),
    bug: Bug,
    batch: Batch,
    /// The last read index that a quorum confirmed. `StaleReadIndex` gives it to later requests too.
    confirmed: Option<Index>,
    stale_reads: Vec<(u64, Index)>,
}

/// The constructor of a node's engine.
pub(crate) fn engine(bug: Option<Bug>) -> Make {
    match bug {
        Some(Bug::StaleReadIndex) => |algorithm, found, config, rng| {
            Ok(buggy_engine(Bug::StaleReadIndex, algorithm.make(found, config, rng)?, Engine::tick))
        },
        Some(Bug::LeaseInTransfer) => |algorithm, found, config, rng| {
            Ok(buggy_engine(Bug::LeaseInTransfer, algorithm.make(found, config, rng)?, Engine::tick))
        },
        Some(Bug::ElectionWhileInstalling) => |algorithm, found, config, rng| match algorithm {
            Algorithm::Raft => {
                let raft = Box::new(Raft::new(found, config.clone(), rng)?);
                Ok(buggy_engine(Bug::ElectionWhileInstalling, raft, tick_while_installing))
            }
            Algorithm::Paxos => algorithm.make(found, config, rng),
        },
        Some(Bug::VoteInsideLease) => |algorithm, found, config, rng| {
            let mut engine = algorithm.make(found, config, rng)?;
            for _ in 0..=config.election_ticks() {
                engine.tick();
            }
            Ok(engine)
        },
        _ => Algorithm::make,
    }
}

fn buggy_engine<E: Engine + Send + ?Sized + 'static>(
    bug: Bug,
    inner: Box<E>,
    tick: fn(&mut E),
) -> Box<dyn Engine + Send> {
    Box::new(BuggyEngine { inner, tick, bug, batch: Batch(0), confirmed: None, stale_reads: Vec::new() })
}

fn tick_while_installing(raft: &mut Raft) {
    if raft.is_installing_snapshot() {
        raft.node.tick();
    } else {
        raft.tick();
    }
}

impl<E: Engine + ?Sized> Engine for BuggyEngine<E> {
    fn tick(&mut self) {
        (self.tick)(&mut self.inner);
    }

    fn step(&mut self, from: Peer, envelope: Envelope) -> Result<(), Refused> {
        self.inner.step(from, envelope)
    }

    fn propose(&mut self, command: Bytes) -> Result<Index, Refused> {
        self.inner.propose(command)
    }

    fn read_index(&mut self, request: u64) -> Result<(), Refused> {
        match self.confirmed.filter(|_| self.bug == Bug::StaleReadIndex) {
            Some(index) => {
                self.stale_reads.push((request, index));
                Ok(())
            }
            None => self.inner.read_index(request),
        }
    }

    fn transfer(&mut self, to: Peer) -> Result<(), Refused> {
        self.inner.transfer(to)
    }

    fn change(&mut self, members: &Members) -> Result<(), Refused> {
        self.inner.change(members)
    }

    fn claim(&self, members: &Members) -> Option<Claim> {
        self.inner.claim(members)
    }

    fn ready(&mut self) -> Option<Ready> {
        let mut ready = match self.inner.ready() {
            Some(ready) => ready,
            None if self.stale_reads.is_empty() => return None,
            None => Ready { batch: self.batch, ..Ready::default() },
        };
        self.batch = ready.batch;
        self.confirmed = self.confirmed.max(ready.reads.iter().map(|(_, index)| *index).max());
        ready.reads.append(&mut self.stale_reads);
        Some(ready)
    }

    fn stored(&mut self, batch: Batch) -> Vec<(Peer, Envelope)> {
        self.inner.stored(batch)
    }

    fn applied(&mut self, upto: Index) {
        self.inner.applied(upto);
    }

    fn needs_compaction(&self) -> bool {
        self.inner.needs_compaction()
    }

    fn compact(&mut self, upto: Index) {
        self.inner.compact(upto);
    }

    fn peer(&mut self, peer: Peer, news: News) {
        self.inner.peer(peer, news);
    }

    fn status(&self) -> Status {
        let status = self.inner.status();
        Status { transferred: status.transferred && self.bug != Bug::LeaseInTransfer, ..status }
    }
}
