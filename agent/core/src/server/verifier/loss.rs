//! A log that may have lost acknowledged entries must not help a log without them to win an election.
//!
//! The server first needs a *bound*: the end of a log that has every committed entry that it may have lost. That is the log
//! of a server that has led the epoch of the loss or a later one. It is also the longest log of all voters, since a
//! committed entry is on two disks or more. The server then takes part in elections only with peers that reach the bound, so
//! each quorum that it belongs to includes one of them. Once its own log reaches the bound, it is confirmed.
//!
//! A server cannot detect an older copy of its directory, or writes that a power failure has turned into zeros. Only a
//! leader that has kept running notices such a loss.

use super::{Verifier, voters};
use crate::report::ReplicaReport;
use crate::server::replica::DivergenceError;
use lictor_base::time::Instant;
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, LogEnd, Status};

/// A possible loss of entries from the end of the log.
#[derive(Clone, Copy)]
pub(super) struct Loss {
    /// The latest epoch from which entries may have been lost.
    epoch: u64,
    /// The lowest bound found so far; see the module documentation.
    bound: Option<LogEnd>,
}

impl Loss {
    pub(super) const fn new(epoch: u64) -> Self {
        Self { epoch, bound: None }
    }
}

impl Verifier {
    /// Whether to exchange election messages with a peer. After a loss, it must lead, or its log must reach `bound`.
    pub(super) fn may_elect_with(&self, peer: EngineId, status: &Status) -> bool {
        let Some(loss) = self.loss else { return true };
        let end = self.peers.get(&peer).map(|peer| peer.report.end);
        status.leader == Some(peer) || (loss.bound.is_some() && end >= loss.bound)
    }

    /// After a possible loss: updates `Loss::bound`, and marks the log as intact once it reaches that bound.
    pub(super) fn confirm(&mut self, status: &Status, now: Instant) -> Result<(), DivergenceError> {
        let Some(mut loss) = self.loss else { return Ok(()) };
        // After a start, the members are known only once the log is replayed.
        if status.applied < status.committed {
            return Ok(());
        }
        // No other voter could have the lost entries.
        if self.integrity == Integrity::Shortened && voters(status).eq([self.own_id]) {
            return Err(DivergenceError::Shortened);
        }

        let reports = self.peers.keys().filter_map(|peer| self.present_peer(*peer, now)).map(|peer| &peer.report);
        let of_leaders = reports.filter(|report| report.led >= Some(loss.epoch)).map(|report| report.end);
        loss.bound = of_leaders.chain(self.longest_voter_log(status, now)).chain(loss.bound).min();
        self.loss = Some(loss);

        if loss.bound.is_some_and(|bound| status.end >= bound) {
            self.set_integrity(Integrity::Intact, status.epoch);
        }
        Ok(())
    }

    /// The end of the longest log of any voter. `None` while a voter of that log's configuration is absent.
    fn longest_voter_log(&self, status: &Status, now: Instant) -> Option<LogEnd> {
        let reports = self.peers.keys().filter_map(|peer| self.present_peer(*peer, now)).map(|peer| &peer.report);
        // A learner cannot be elected.
        let is_voter =
            |report: &&ReplicaReport| status.members.is_voter(report.from) || report.voters.contains(&report.from);
        let longer = reports.filter(is_voter).filter(|report| report.end > status.end).max_by_key(|report| report.end);
        let voters = longer.map_or_else(|| voters(status).collect(), |report| report.voters.clone());
        voters.iter().all(|voter| !self.is_absent(*voter, now)).then(|| longer.map_or(status.end, |report| report.end))
    }
}
