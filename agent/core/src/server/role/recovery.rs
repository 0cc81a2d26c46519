//! Recovery after most voters were lost for good: one survivor declares its log the truth and itself the only voter.
//!
//! That is safe only if no living server knows more. While there is no leader, each server announces in its tags how
//! far its log reaches ([`LogEnd`]); one that has less than another living server refuses, and every server refuses
//! while a majority can elect. Writes that only the lost servers had are lost. The cluster goes on under the id of its
//! next generation ([`lineage`]), so that the others, when they come back with their old logs, stop instead of electing
//! a second leader. It goes on with Raft, as every cluster does that begins with one server.
//!
//! It never starts by itself: an operator confirms exactly the situation that was shown.

use super::{Recovered, Role, WriteKind, no_leader};
use crate::effect::{Answer, Effect, Ticket};
use crate::order::{ClusterRecoveryError, RecoveryPlan};
use crate::server::lineage;
use crate::server::replica::Replica;
use crate::server::standing::Standing;
use crate::server::tags::ServerTags;
use crate::server::verifier::Verifier;
use crate::server::voters::keeps_quorum;
use lictor_base::time::Instant;
use lictor_catalog::{Entry, Store};
use lictor_consensus::store::Integrity;
use lictor_consensus::{Algorithm, LogEnd, Member as Voter, Members, Write};
use lictor_gossip::{Member, MemberStatus};
use std::time::Duration;

/// How long a server must have been without a leader before it logs that, or stops because of a recovery elsewhere.
const LEADERLESS_AFTER: Duration = Duration::from_secs(10);

/// A time without a leader.
pub(super) struct LeaderlessPeriod {
    since: Instant,
    is_logged: bool,
}

/// A recovery that is being written to disk.
pub(super) struct PendingRecovery {
    ticket: Ticket,
    prospect: RecoveryPlan,
    recovered_log: Recovered,
    store: Store,
}

impl Role {
    /// Where this server's log ends, announced while it knows no leader.
    pub(super) fn log_end(&self) -> Option<LogEnd> {
        let status = self.replica.as_ref()?.status();
        (status.leader.is_none() && !status.leading).then_some(status.end)
    }

    /// The reason to stop, if a live server belongs to a later generation: the cluster was recovered without this
    /// server. A server that still has a leader keeps running, since the recovery was then a mistake.
    pub(crate) fn given_up(&self, now: Instant) -> Option<String> {
        let ours = self.cluster?;
        if self.last_led_at.is_some_and(|last_led_at| now.since(last_led_at) < LEADERLESS_AFTER) {
            return None;
        }
        let later = self.servers.iter().find(|member| {
            let theirs = ServerTags::of(member).and_then(|tags| tags.cluster);
            member.status == MemberStatus::Alive
                && theirs.is_some_and(|theirs| lineage::supersedes(theirs, ours))
                && self.claims.as_ref().is_none_or(|claims| claims.supersedes(member.id, ours))
        })?;
        Some(format!(
            "this server's cluster was recovered without it, as {} ({}) reports, and what its log holds no longer counts: move the \
             directory raft out of its data directory and start it again, then it is copied from the others",
            later.name, later.address
        ))
    }

    /// Whether a voter may still take part in an election, so that a recovery must not treat it as lost.
    fn is_voter_alive(&self, voter: &Voter) -> bool {
        let standing = self.standing(voter);
        voter.engine == self.engine || standing.is_alive() || standing == Standing::Unconfirmed
    }

    /// What a recovery would do now.
    ///
    /// # Errors
    /// [`ClusterRecoveryError`], as its variants say.
    pub(crate) fn prospect(&self) -> Result<RecoveryPlan, ClusterRecoveryError> {
        let (Some(replica), Some(cluster)) = (&self.replica, self.cluster) else {
            return Err(ClusterRecoveryError::NoCluster);
        };
        let status = replica.status();
        if status.leader.is_some() || status.leading {
            return Err(ClusterRecoveryError::HasLeader);
        }

        let voters = &status.members.voters;
        let describe = |member: &Member| format!("{} ({})", member.name, member.address.ip());
        let name = |voter: &Voter| {
            let member = self.servers.iter().find(|member| member.id == voter.node);
            member.map_or_else(|| voter.node.to_string(), describe)
        };
        if !status.members.is_voter(self.engine) {
            return Err(ClusterRecoveryError::NotAVoter(voters.iter().map(name).collect::<Vec<_>>().join(", ")));
        }

        let (living, lost): (Vec<Voter>, Vec<Voter>) = voters.iter().partition(|voter| self.is_voter_alive(voter));
        // Count the voters that can still elect. One whose log may have lost its end needs all voters, and only servers
        // whose logs do not conflict vote for each other.
        let able = living.iter().filter(|voter| lost.is_empty() || !self.is_unconfirmed(voter.engine));
        let (conflicting, alike): (Vec<&Voter>, Vec<_>) =
            able.partition(|voter| self.verifier.conflicts_with(voter.engine));
        if keeps_quorum(conflicting.len().max(alike.len()), voters.len()) {
            return Err(ClusterRecoveryError::Majority { alive: living.len(), voters: voters.len() });
        }

        let others: Vec<&Voter> = living.iter().filter(|voter| voter.engine != self.engine).collect();
        for other in others.iter().filter(|other| !conflicting.contains(other)) {
            let tags = self.servers.iter().find(|member| member.id == other.node).and_then(ServerTags::of);
            match tags.and_then(|tags| tags.log_end) {
                None => return Err(ClusterRecoveryError::Silent(name(other))),
                Some(end) if end > status.end => return Err(ClusterRecoveryError::Staler { fresher: name(other) }),
                Some(end) if end == status.end && other.node < self.config.me => {
                    return Err(ClusterRecoveryError::NotFirst(name(other)));
                }
                Some(_) => {}
            }
        }

        let situation = format!("{cluster} {} {lost:?} {others:?}", status.end);
        // Learners have a log of this cluster too, as do voters that were removed while they were down.
        let non_voters = self.servers.iter().filter(|member| {
            member.status == MemberStatus::Alive
                && ServerTags::of(member).is_some_and(|tags| tags.cluster == Some(cluster))
                && voters.iter().all(|voter| voter.node != member.id)
        });
        Ok(RecoveryPlan {
            given_up: lost.iter().map(name).collect(),
            to_empty: others.into_iter().map(name).chain(non_voters.map(describe)).collect(),
            index: status.last.0,
            leaves_paxos: status.algorithm == Algorithm::Paxos,
            confirm: format!("{:08x}", crc32c::crc32c(situation.as_bytes())),
        })
    }

    /// Recovers, if the situation is still the one that was confirmed. Answered once it is on the disk.
    pub(crate) fn recover(&mut self, ticket: Ticket, confirm: &str, effects: &mut Vec<Effect>) {
        if let Err(why) = self.begin_recovery(ticket, confirm, effects) {
            effects.push(Effect::Answer { ticket, answer: Answer::Recovery(Err(why)) });
        }
    }

    fn begin_recovery(
        &mut self,
        ticket: Ticket,
        confirm: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ClusterRecoveryError> {
        let prospect = self.prospect()?;
        if prospect.confirm != confirm {
            return Err(ClusterRecoveryError::Changed);
        }

        let (Some(old), Some(cluster)) = (&self.replica, self.cluster) else {
            return Err(ClusterRecoveryError::NoCluster);
        };
        let me = Voter { engine: self.engine, node: self.config.me };
        let members = Members { voters: vec![me], learners: Vec::new() };
        let (claim, mut store) = old.claim(&members).ok_or(ClusterRecoveryError::Busy)?;
        for (index, command) in &claim.commands {
            // An entry that this release cannot decode was written by another release, and prevents the recovery.
            let entry = Entry::decode(command).map_err(|_unreadable| ClusterRecoveryError::Busy)?;
            store.apply(*index, &entry);
        }

        let cluster =
            Algorithm::chosen_by(cluster).cluster_id(lineage::next(cluster, self.rng.uuid()), members.voters.len());
        let snapshot = claim.snapshot;
        let vote = claim.vote;
        let writes = vec![
            Write::Cluster(cluster),
            Write::Integrity(Integrity::Intact),
            Write::Install(snapshot.clone()),
            Write::Vote { record: vote.clone(), guard: true },
        ];
        effects.push(WriteKind::Recovery.persist(writes, Some(store.clone())));

        // Run without a replica until the recovery is on disk, so that the `Stored` events of the old engine's last
        // batches, which arrive first, are ignored.
        if let Some(mut old) = self.replica.take() {
            old.abandon(effects);
        }

        self.cluster = Some(cluster);
        self.verifier = Verifier::new(self.engine, self.rng.number());
        let recovered_log = Recovered {
            engine: self.engine,
            cluster: Some(cluster),
            snapshot: Some(snapshot),
            vote: Some(vote),
            ..Recovered::default()
        };

        tracing::warn!(
            "recovers the cluster as its only voter, as asked: gives up {}; goes on as cluster {cluster}",
            prospect.given_up.join(", ")
        );
        self.recovering = Some(PendingRecovery { ticket, prospect, recovered_log, store });
        Ok(())
    }

    /// Starts the new replica, with this server as the only voter, once the recovered state is on disk.
    pub(super) fn recovered(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(PendingRecovery { ticket, prospect, recovered_log, store }) = self.recovering.take() else { return };
        let Some(cluster) = self.cluster else { return };
        match self.config.replica(cluster, &recovered_log, store, &mut self.rng, now) {
            Ok(replica) => {
                self.replica = Some(replica);
                self.leadership = None;
                self.bootstrap.joined(cluster);
                effects.push(Effect::Cluster(cluster));
                self.update_peers();
                effects.push(Effect::Answer { ticket, answer: Answer::Recovery(Ok(prospect)) });
            }
            Err(error) => {
                tracing::error!(
                    "the consensus engine does not start on what was recovered: {error}; restart this agent"
                );
                effects.push(no_leader(ticket));
            }
        }
    }

    /// Logs when there is no leader for longer than elections take, and when there is one again.
    pub(super) fn watch_leader(&mut self, now: Instant) {
        let Some(status) = self.replica.as_ref().map(Replica::status) else { return };
        if status.leader.is_some() {
            self.last_led_at = Some(now);
            if let Some(LeaderlessPeriod { since, is_logged: true }) = self.leaderless.take() {
                tracing::info!("there is a leader again, after {:.0?}", now.since(since));
            }
            return;
        }

        let period = self.leaderless.get_or_insert(LeaderlessPeriod { since: now, is_logged: false });
        if period.is_logged || now.since(period.since) < LEADERLESS_AFTER {
            return;
        }
        period.is_logged = true;

        let voters = &status.members.voters;
        let living = voters.iter().filter(|voter| self.is_voter_alive(voter)).count();
        if keeps_quorum(living, voters.len()) {
            tracing::warn!(
                "there is no leader, though {living} of {} voters are alive; their logs say why",
                voters.len()
            );
        } else {
            tracing::warn!(
                "there is no leader, and there can be none: {living} of {} voters are alive. Nothing is written until more come \
                 back; if they are lost for good, see what `lictor operator raft recover` would do",
                voters.len()
            );
        }
    }
}
