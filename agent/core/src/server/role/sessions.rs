//! What a leader does for sessions: it generates their ids and those of prepared queries, and ends the sessions that
//! were not renewed.

use super::Role;
use crate::effect::Effect;
use crate::server::replica::DivergenceError;
use lictor_base::time::Instant;
use lictor_catalog::{Command, PreparedCommand, SessionCommand};

/// Maximum number of sessions ended in one turn; the next turn continues.
const EXPIRIES_MAX: usize = 256;

impl Role {
    /// Generates the ids that a command needs before it is proposed, so that all servers apply the same ones.
    pub(super) fn generate_ids(&mut self, command: &mut Command) {
        match command {
            Command::Session(SessionCommand::Create(session)) => session.id = self.rng.uuid(),
            Command::Prepared(PreparedCommand::Create(query)) => query.id = self.rng.uuid(),
            _ => {}
        }
    }

    /// Ends expired sessions and retentions of instances, and continues a restore. Deadlines are in log time, which
    /// stands still while no leader can write, so that a session never gets less than its TTL.
    pub(super) fn expire_sessions(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        let (Some(replica), Some(leadership)) = (&mut self.replica, &mut self.leadership) else { return Ok(()) };
        if replica.status().applied < leadership.last_expiry {
            return Ok(());
        }
        let Some(now_ms) = replica.log_time(now) else { return Ok(()) };
        let sessions = replica.store().expiries(now_ms).take(EXPIRIES_MAX).map(Command::Session);
        let retentions = replica.store().retention_expiry(now_ms).map(Command::Health);
        let due: Vec<_> = sessions.chain(retentions).chain(replica.store().restore_continuation()).collect();
        if due.is_empty() {
            return Ok(());
        }
        for command in due {
            // If the proposal fails, a later turn finds the expired session again.
            let Ok((index, _)) = replica.propose(command, now) else { break };
            leadership.last_expiry = index;
        }
        replica.finish(now, effects)
    }
}
