//! How a server leaves without interrupting writes or costing the others their quorum.

use super::Role;
use crate::effect::Effect;
use crate::order::OperationError;
use crate::server::standing::{Standing, count_alive};
use crate::server::voters::keeps_quorum;
use lictor_base::time::Instant;
use lictor_consensus::{EngineId, Member as Voter};

impl Role {
    /// Prepares to leave: the tags announce it, leadership is handed over, and the leader removes this server from the
    /// voters, so that the others keep a quorum. Returns `true` while that is worth waiting for. `offer`: whether to
    /// try a leadership transfer now.
    pub(crate) fn waits_to_leave(&mut self, offer: bool, now: Instant, effects: &mut Vec<Effect>) -> bool {
        self.leaving = true;
        let needed = self.needs_removal();
        let successor = self.successor(now);
        let Some(replica) = &mut self.replica else { return false };
        let may_offer = needed && offer && replica.status().leading;
        if may_offer && let Some(successor) = successor {
            // The transfer may be refused; the caller tries again.
            let _ = replica.transfer(successor, now, effects);
        }
        needed
    }

    /// Whether this server must be removed from the voters before it leaves, because other servers stay.
    pub(crate) fn needs_removal(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        let status = replica.status();
        // With a failed disk it would not learn of its removal, and the others already work without it.
        let is_dispensable = replica.disk_has_failed()
            && !status.leading
            && keeps_quorum(count_alive(&self.other_voters(), &self.servers), status.members.voters.len());
        let stays = |peer: &Voter| {
            peer.engine != self.engine
                && matches!(self.standing(peer), Standing::Alive | Standing::Suspect | Standing::Unconfirmed)
        };
        status.members.is_voter(self.engine) && !is_dispensable && self.peers().any(stays)
    }

    fn other_voters(&self) -> Vec<Voter> {
        let voters = self.replica.iter().flat_map(|replica| &replica.status().members.voters);
        voters.filter(|voter| voter.engine != self.engine).copied().collect()
    }

    /// Why leaving now could take a working quorum from the other voters. `is_overdue`: the leader has had its time to
    /// remove this server.
    pub(crate) fn leave_refusal(&self, is_overdue: bool) -> Option<OperationError> {
        if !self.needs_removal() {
            return None;
        }
        let others = self.other_voters();
        let alive = count_alive(&others, &self.servers);
        // Do not count retired voters: the leader removes them together with this server.
        let voters = others.iter().filter(|voter| self.standing(voter) != Standing::Retired).count();
        if voters > 0 && keeps_quorum(alive + 1, others.len() + 1) && !keeps_quorum(alive, voters) {
            return Some(OperationError::NeededForQuorum { alive, voters });
        }
        (is_overdue && self.serves()).then_some(OperationError::StillVoter)
    }

    pub(crate) const fn cancel_leave(&mut self) {
        self.leaving = false;
    }

    /// The best voter to transfer leadership to: the live one with the longest log. Gossip takes seconds to notice a
    /// failure, so voters that respond and have free disk space come first.
    pub(super) fn successor(&self, now: Instant) -> Option<EngineId> {
        let replica = self.replica.as_ref()?;
        let status = replica.status();
        let others = status.members.voters.iter().filter(|voter| voter.engine != self.engine);
        let living = others.filter(|voter| self.standing(voter) == Standing::Alive);
        living
            .max_by_key(|voter| {
                (
                    replica.is_responsive(voter.engine, now),
                    !replica.reports_full_disk(voter),
                    status.progress.get(&voter.engine),
                )
            })
            .map(|voter| voter.engine)
    }
}
