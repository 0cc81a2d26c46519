//! What a replica does when it cannot complete writes: it hands leadership over, and fails those that are pending.
//!
//! A transfer works alike with both engines, and does not wait for an election timeout. A leader without a possible
//! successor stays, since it can still serve reads.

use super::Replica;
use crate::effect::{Answer, Effect};
use crate::server::voters::keeps_quorum;
use crate::view::SILENT_AFTER;
use lictor_base::time::Instant;
use lictor_consensus::EngineId;
use std::time::Duration;

/// Interval between two attempts to hand leadership over.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a former leader waits to learn the outcome of its pending writes.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(7);

/// The attempts to hand leadership over.
#[derive(Debug, Default)]
pub(super) struct Failover {
    attempts: usize,
    next_attempt: Instant,
    /// Since when this server does not lead.
    deposed: Option<Instant>,
}

impl Replica {
    /// Hands leadership over if the disk has failed and the other voters can go on without it.
    pub(super) fn fail_over(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !self.status.leading || !self.disk.has_failed() || now < self.failover.next_attempt {
            return;
        }

        let status = &self.status;
        // Nothing is proposed any more, so every voter with a working disk reaches the end of the log.
        let is_ready = |voter: &EngineId| {
            status.leader != Some(*voter)
                && status.progress.get(voter) == Some(&status.last)
                && self.server_health.heard_within(*voter, SILENT_AFTER, now)
        };
        let successors: Vec<_> = status.members.voters.iter().map(|voter| voter.engine).filter(is_ready).collect();
        if !keeps_quorum(successors.len(), status.members.voters.len()) {
            return;
        }

        let successor = successors[self.failover.attempts % successors.len()];
        self.failover.attempts += 1;
        self.failover.next_attempt = now + TRANSFER_INTERVAL;
        if self.transfer(successor, now, effects).is_ok() {
            tracing::warn!("this server's disk is full or stalled; handing leadership over");
        }
    }

    /// Fails the pending writes if this server will not learn their outcome soon.
    pub(super) fn fail_pending_writes(&mut self, now: Instant) {
        let deposed = !self.status.leading;
        self.failover.deposed = if deposed { self.failover.deposed.or(Some(now)) } else { None };

        // Time out even if the new leader is heard: an idle log may never reach the index of a dropped write.
        let waited = self.failover.deposed.map(|since| now.since(since).max(self.view.age(now)));
        let answer = if self.disk.is_overdue() || (deposed && self.disk.has_failed()) {
            Answer::DiskFailed
        } else if waited > Some(OUTCOME_TIMEOUT) {
            Answer::Unknown
        } else {
            return;
        };
        let writes = std::mem::take(&mut self.writes);
        self.answers.extend(writes.into_values().map(|(ticket, _)| (ticket, answer.clone())));
    }
}
