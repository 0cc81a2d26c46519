//! Starting a Paxos engine: from what the log store recovered, or as one of the first servers of a new cluster.

use super::codec::{Configuration, Entry, Record as _, SnapshotHandle, Vote};
use super::disk::{Content, Disk};
use super::{Election, Instance, Learner, LeaseGrant, Log, Paxos};
use crate::store::Recovered;
use crate::trailing::Trailing;
use crate::{Batch, Config, Members, Ready, RecoverError, Snapshot};

/// The snapshot, at index 1, from which the first servers of a new Paxos cluster start.
pub(crate) fn bootstrap(members: &Members) -> Snapshot {
    let configuration = Configuration { since: 1, ballot: 1, members: members.sorted() };
    SnapshotHandle { index: 1, ballot: 1, configuration }.snapshot()
}

impl Paxos {
    /// Starts from the content of the log store, which is empty on a server that waits to be added.
    ///
    /// The host must have restored the snapshot's state; everything decided after it comes out of `ready` again.
    ///
    /// # Errors
    /// [`RecoverError`] when the parts do not fit together.
    pub(crate) fn new(found: &Recovered, config: Config) -> Result<Self, RecoverError> {
        let snapshot = found.snapshot.as_ref().map(|snapshot| SnapshotHandle::decode(&snapshot.engine));
        let snapshot = snapshot.unwrap_or_else(|| Some(SnapshotHandle::default())).ok_or(RecoverError::Snapshot)?;
        let mut log = log(found, &snapshot)?;
        let configuration = log.configuration_after(snapshot.index).unwrap_or_else(|| snapshot.configuration.clone());

        let mut paxos = Self {
            me: found.engine,
            trailing: Trailing::new(&config),
            config,
            now: 0,
            disk: Disk::new(Content { vote: log.vote, configuration: configuration.since, last: log.last() }),
            instance: Instance::acceptor(&configuration, found.engine, &mut log),
            configuration,
            scanned: log.vote.decided,
            log,
            proposer: None,
            grant: LeaseGrant::default(),
            election: Election::default(),
            learner: Learner::default(),
            peer_decided: 0,
            delivered: snapshot.index,
            applied: snapshot.index,
            freeable: 0,
            snapshot,
            turn: Ready { batch: Batch(1), ..Ready::default() },
        };

        if paxos.configuration.majority(|peer| peer == paxos.me) {
            paxos.campaign(0, None);
        } else if found.vote.is_some() {
            // This server may have granted a lease before it restarted.
            paxos.grant_lease(None);
        }
        Ok(paxos)
    }
}

fn log(found: &Recovered, snapshot: &SnapshotHandle) -> Result<Log, RecoverError> {
    let vote = found.vote.as_deref().map_or_else(|| Some(Vote::default()), Vote::decode).ok_or(RecoverError::Vote)?;
    let vote = Vote { promised: vote.promised.max(snapshot.ballot), decided: vote.decided.max(snapshot.index), ..vote };

    // Entries that the snapshot covers are kept only for peers, so drop everything up to the last unreadable one.
    let covered = found.trailing.iter().rev().zip((1..=snapshot.index).rev());
    let covered = covered.take_while(|((stored, _), index)| stored == index);
    let mut entries: Vec<Entry> = covered.map_while(|((_, record), _)| Entry::decode(record)).collect();
    let start_ballot = entries.pop().map_or(snapshot.ballot, |first| first.ballot);
    let start_index = snapshot.index - entries.len() as u64;
    entries.reverse();

    for ((stored, record), index) in found.log.iter().zip(snapshot.index + 1..) {
        let entry = Entry::decode(record).ok_or(RecoverError::Record(*stored))?;
        if *stored != index || snapshot.index == 0 || entry.ballot > vote.promised {
            return Err(RecoverError::Contradiction);
        }
        entries.push(entry);
    }

    let log = Log::new(vote, start_index, start_ballot, entries);
    if vote.decided > log.last() { Err(RecoverError::Contradiction) } else { Ok(log) }
}
