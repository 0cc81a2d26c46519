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
    /// voters, so that the others keep a quorum. Returns `true` while that is worth waiting for. `offer`: offer
    /// leadership now.
    pub fn waits_to_leave(&mut self, offer: bool, now: Instant, effects: &mut Vec<Effect>) -> bool {
        self.leaving = true;
        let needed = self.has_voters_that_stay();
        let successor = self.successor(now);
        let Some(replica) = &mut self.replica else { return false };
        let status = replica.status();
        if let Some(successor) = successor.filter(|_| needed && offer && status.leading) {
            // Refused while a change runs; it is offered again.
            let _ = replica.transfer(successor, now, effects);
        }
        needed
    }

    /// Whether this server votes beside others that run, and do not leave too.
    fn has_voters_that_stay(&self) -> bool {
        let stays =
            |voter: &Voter| matches!(self.standing(voter), Standing::Alive | Standing::Suspect | Standing::Unconfirmed);
        self.other_voters().iter().any(stays)
    }

    /// Empty unless this server votes.
    fn other_voters(&self) -> Vec<Voter> {
        let members = self.replica.iter().map(|replica| &replica.status().members);
        let voters = members.filter(|members| members.is_voter(self.engine)).flat_map(|members| &members.voters);
        voters.filter(|voter| voter.engine != self.engine).copied().collect()
    }

    /// Why leaving now could take a working quorum from the other voters. `is_overdue`: the leader has had its time to
    /// remove this server.
    pub(crate) fn leave_refusal(&self, is_overdue: bool) -> Option<OperationError> {
        if !self.has_voters_that_stay() {
            return None;
        }
        let others = self.other_voters();
        let alive = count_alive(&others, &self.servers);
        // The leader removes the retired ones together with this server.
        let voters = others.iter().filter(|voter| self.standing(voter) != Standing::Retired).count();
        if keeps_quorum(alive + 1, others.len() + 1) && !keeps_quorum(alive, voters) {
            return Some(OperationError::NeededForQuorum { alive, voters });
        }
        (is_overdue && self.serves()).then_some(OperationError::StillVoter)
    }

    pub(crate) const fn cancel_leave(&mut self) {
        self.leaving = false;
    }

    /// The other live voter with the longest log, as far as the leader knows. Gossip takes seconds to notice
    /// a failure, so those that respond come first.
    pub(super) fn successor(&self, now: Instant) -> Option<EngineId> {
        let replica = self.replica.as_ref()?;
        let status = replica.status();
        let others = status.members.voters.iter().filter(|voter| voter.engine != self.engine);
        let living = others.filter(|voter| self.standing(voter) == Standing::Alive);
        living
            .max_by_key(|voter| (replica.is_responsive(voter.engine, now), status.progress.get(&voter.engine)))
            .map(|voter| voter.engine)
    }
}
