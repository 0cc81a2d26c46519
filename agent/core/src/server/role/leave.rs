//! How a server leaves without interrupting writes or costing the others their quorum.

use super::Role;
use crate::effect::Effect;
use crate::server::standing::Standing;
use lictor_base::time::Instant;
use lictor_consensus::EngineId;

impl Role {
    /// Prepares to leave: the tags announce it, leadership is handed over, and the leader removes this server from the
    /// voters, so that the others keep a quorum. Returns `true` while that is worth waiting for. `offer`: offer
    /// leadership now.
    pub fn waits_to_leave(&mut self, offer: bool, now: Instant, effects: &mut Vec<Effect>) -> bool {
        self.leaving = true;
        let successor = self.successor(now);
        let Some(replica) = &mut self.replica else { return false };
        let status = replica.status();
        let needed = status.members.is_voter(self.engine) && successor.is_some();
        if let Some(successor) = successor.filter(|_| needed && offer && status.leading) {
            // Refused while a change runs; it is offered again.
            let _ = replica.transfer(successor, now, effects);
        }
        needed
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
