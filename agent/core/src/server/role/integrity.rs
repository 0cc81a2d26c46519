//! Connects the [`Verifier`](crate::server::verifier::Verifier) to the replica, the disk and the operator.

use super::{Role, WriteKind};
use crate::effect::Effect;
use crate::report::{Digest, ReplicaReport};
use crate::server::replica::{DivergenceError, Replica};
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, Envelope, News, Write};

impl Role {
    /// Sets the integrity that the log store found when it was opened. Must be called before the first turn.
    pub fn set_integrity(&mut self, integrity: Integrity) {
        if let Some(replica) = &self.replica {
            self.verifier.set_integrity(integrity, replica.status().epoch);
        }
    }

    /// Before the first turn: mutes consensus messages until a write succeeds, as the log store was opened read-only.
    pub fn set_read_only(&mut self) {
        self.is_integrity_unsaved = self.replica.is_some();
        self.with_replica(Replica::mute);
    }

    pub(super) fn save_initial_integrity(&mut self, effects: &mut Vec<Effect>) {
        if std::mem::take(&mut self.is_integrity_unsaved) {
            effects.push(persist(self.verifier.integrity()));
        }
    }

    pub(crate) fn receive_report(&mut self, report: ReplicaReport, now: Instant) {
        if Some(report.cluster) == self.cluster
            && let Some(replica) = &mut self.replica
        {
            self.verifier.receive(report, replica, now);
        }
    }

    pub(crate) fn receive_digest(&mut self, digest: Digest) {
        self.verifier.set_digest(digest);
    }

    /// Passes a message of this cluster to the replica, unless that could lose data.
    pub(super) fn deliver(
        &mut self,
        from: EngineId,
        envelope: Envelope,
        state: Option<Store>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let Some(replica) = &mut self.replica else { return };
        if !self.verifier.accepts_message(from, &envelope, replica.status()) {
            return;
        }
        replica.envelope(from, envelope, state, now);
        if let Some((loss, epoch)) = replica.take_loss() {
            tracing::error!("{loss}; they are copied from the leader again. Check the disk");
            self.verifier.set_integrity(Integrity::Shortened, epoch);
            effects.push(persist(Integrity::Shortened));
            replica.news(from, News::RecordsLost);
        }
    }

    /// Runs the verifier, and stores a change of the log's integrity. Must run after the replica's turn, so that the
    /// entries that make a log intact reach the disk before the record that says so.
    pub(super) fn verify(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        let (Some(replica), Some(cluster)) = (&mut self.replica, self.cluster) else { return Ok(()) };
        let before = self.verifier.integrity();
        self.verifier.finish(cluster, replica, now, effects)?;
        match self.verifier.integrity() {
            integrity if integrity == before => return Ok(()),
            Integrity::Diverged => tracing::error!("this server has diverged: {}", self.differences().join("; ")),
            _ if replica.status().members.voters.len() > 1 => tracing::info!("the log has all committed entries"),
            _ => {}
        }
        effects.push(persist(self.verifier.integrity()));
        Ok(())
    }

    pub(crate) fn integrity_conditions(&self, now: Instant) -> impl Iterator<Item = Condition> {
        let mut differences = self.differences();
        if self.verifier.integrity() == Integrity::Diverged {
            differences = vec!["this server differs from the majority".to_owned()];
        }
        let diverged =
            (!differences.is_empty()).then(|| Condition::new(ConditionKind::ReplicaDiverged, differences.join("; ")));
        diverged.into_iter().chain(self.blocked_election(now))
    }

    fn differences(&self) -> Vec<String> {
        self.verifier.differences().map(|(peer, evidence)| format!("{} {evidence}", self.names([peer]))).collect()
    }

    fn blocked_election(&self, now: Instant) -> Option<Condition> {
        let status = self.replica.as_ref()?.status();
        let voters = status.members.voters.iter().map(|voter| voter.engine);
        let unconfirmed = self.names(voters.filter(|voter| self.is_unconfirmed(*voter)));
        let absent = self.names(self.verifier.absent_voters(status, now));
        (status.leader.is_none() && !unconfirmed.is_empty() && !absent.is_empty()).then(|| {
            let detail = format!("the log of {unconfirmed} may have lost its end, so the election waits for {absent}");
            Condition::new(ConditionKind::LogUnconfirmed, detail)
        })
    }

    pub(super) fn is_unconfirmed(&self, server: EngineId) -> bool {
        self.verifier.integrity_of(server).is_some_and(Integrity::is_unconfirmed)
    }

    /// The servers' names, joined by commas. The catalog supplies those that gossip does not know.
    fn names(&self, servers: impl IntoIterator<Item = EngineId>) -> String {
        let name = |engine: EngineId| {
            let replica = self.replica.as_ref()?;
            let id = replica.status().members.node(engine)?;
            let member = self.servers.iter().find(|member| member.id == id).map(|member| &member.name);
            let name = member.or_else(|| replica.store().node_by_id(id).map(|node| &node.name));
            Some(name.map_or_else(|| id.to_string(), ToString::to_string))
        };
        let names = servers.into_iter().map(|engine| name(engine).unwrap_or_else(|| format!("log store {engine}")));
        names.collect::<Vec<_>>().join(", ")
    }
}

fn persist(integrity: Integrity) -> Effect {
    WriteKind::Integrity.persist(vec![Write::Integrity(integrity)], None)
}
