//! Changes the voters only if the new ones can commit that change.
//!
//! Gossip takes seconds to notice a failure, and never notices a full disk. A change that relies on such a server would
//! stop all writes, and could not be taken back. So the leader first waits for a response from a majority of the new voters.

use super::Replica;
use crate::server::voters::keeps_quorum;
use crate::view::SILENT_AFTER;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_catalog::model::ConditionKind;
use lictor_consensus::{EngineId, Member as Voter, Members, Refused};

/// The start of a wait for the new voters' responses, and the commit index that their logs must reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumCheck {
    since: Instant,
    committed: Index,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::server) enum ReconfigurationError {
    /// The caller should try again within a tick or two.
    #[error("only {responsive} of the new voters have responded")]
    NoQuorum { responsive: usize },
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl Replica {
    /// As [`Self::change`], once a majority of the new voters has responded.
    pub(in crate::server) fn reconfigure(
        &mut self,
        target: &Members,
        now: Instant,
    ) -> Result<(), ReconfigurationError> {
        if target.voters != self.status.members.voters {
            self.quorum_check.take_if(|check| now.since(check.since) > SILENT_AFTER);
            let check = *self.quorum_check.get_or_insert(QuorumCheck { since: now, committed: self.status.committed });
            let responsive = target
                .voters
                .iter()
                .filter(|voter| self.has_responded(voter.engine, check, now) && !self.reports_full_disk(voter))
                .count();
            if !keeps_quorum(responsive, target.voters.len()) {
                return Err(ReconfigurationError::NoQuorum { responsive });
            }
            self.quorum_check = None;
        }
        Ok(self.change(target)?)
    }

    /// Whether a voter reports a full disk. It may still acknowledge writes until its preallocated space is used up.
    pub(in crate::server) fn reports_full_disk(&self, voter: &Voter) -> bool {
        let mut conditions =
            self.peers.get(&voter.node).into_iter().flat_map(|peer| self.store.conditions_of(&peer.name));
        conditions.any(|condition| condition.kind() == Some(ConditionKind::DiskFull))
    }

    fn has_responded(&self, server: EngineId, check: QuorumCheck, now: Instant) -> bool {
        if self.status.leader == Some(server) {
            return !self.disk.has_failed();
        }
        self.server_health.heard_within(server, now.since(check.since), now)
            && self.status.progress.get(&server) >= Some(&check.committed)
    }
}
