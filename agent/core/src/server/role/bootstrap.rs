//! How a server without a cluster gets one: it bootstraps with other servers, or waits until a leader adds it.

use super::{BootstrapWait, Role, WriteKind};
use crate::effect::Effect;
use crate::server::tags::ServerTags;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_consensus::bootstrap::{Candidate, Message as BootstrapMessage, Output};
use lictor_consensus::store::Recovered;
use lictor_consensus::{Algorithm, Members, Write};
use lictor_gossip::{Member, MemberStatus};
use std::time::Duration;
use uuid::Uuid;

/// How often to look for candidates while there is no cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Log the reason for waiting only after it has lasted this long.
const LOG_DELAY: Duration = Duration::from_secs(1);

impl Role {
    pub(super) fn candidate(&self, member: &Member) -> Option<Candidate> {
        let tags = ServerTags::of(member).filter(|tags| tags.datacenter == self.config.datacenter)?;
        if !matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect) {
            return None;
        }
        Some(Candidate {
            node: member.id,
            engine: tags.engine?,
            expect: tags.expect as usize,
            algorithm: tags.algorithm,
            cluster: tags.cluster,
        })
    }

    /// Handles a bootstrap message, even after the start, for servers that lag. While the cluster id is being written,
    /// messages are dropped; their senders repeat them.
    pub(crate) fn bootstrap(&mut self, message: BootstrapMessage, now: Instant, effects: &mut Vec<Effect>) {
        let is_writing = self.recovering.is_some() || (self.cluster.is_some() && !self.bootstrap.has_joined());
        if is_writing || self.bootstrap_obstacle().is_some() {
            return;
        }
        let outputs = self.bootstrap.receive(message);
        self.handle_bootstrap_outputs(outputs, now, effects);
    }

    /// Tries to bootstrap a cluster, and logs the reason if that has to wait.
    pub(super) fn run_bootstrap(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.replica.is_some() || now < self.next_poll {
            return;
        }
        self.next_poll = now + POLL_INTERVAL;
        if self.recovering.is_some() {
            return;
        }

        let confirmed = self.servers.iter().filter_map(|member| self.candidate(member));
        let confirmed = confirmed.filter(|candidate| !self.outdated.contains(&candidate.engine));
        let candidates: Vec<Candidate> = confirmed.chain(self.established.iter().copied()).collect();
        let waiting = self.bootstrap_obstacle().or_else(|| {
            let outputs = self.bootstrap.poll(now, &candidates, &mut self.rng);
            self.handle_bootstrap_outputs(outputs, now, effects);
            self.bootstrap.waiting()
        });

        match (waiting, &mut self.bootstrap_wait) {
            (Some(reason), Some(wait)) if reason == wait.reason => {
                // Most reasons are gone with the next message: log only those that last.
                if !wait.is_logged && now.since(wait.since) >= LOG_DELAY {
                    wait.is_logged = true;
                    tracing::info!("no cluster yet: {reason}");
                }
            }
            (reason, waiting) => *waiting = reason.map(|reason| BootstrapWait { reason, since: now, is_logged: false }),
        }
    }

    pub(super) fn handle_bootstrap_outputs(&mut self, outputs: Vec<Output>, now: Instant, effects: &mut Vec<Effect>) {
        for output in outputs {
            match output {
                Output::Send { to, message } => {
                    let server = self.servers.iter().find(|member| member.id == to).and_then(ServerTags::of);
                    if let Some(server) = server.filter(|server| server.level >= self.config.level_min()) {
                        effects.push(Effect::Bootstrap { address: server.rpc, message });
                    }
                }
                Output::Persist(promise) => {
                    effects.push(WriteKind::Promise.persist(vec![Write::Promise(Some(promise))], None));
                }
                Output::Start { .. } if self.replica.is_some() => {}
                Output::Start { cluster, members } => self.enter_cluster(cluster, Some(&members), now, effects),
            }
        }
    }

    /// Begins to take part in a cluster: as one of its first members, or, without members, as one that waits to be
    /// added.
    pub(super) fn enter_cluster(
        &mut self,
        cluster: Uuid,
        members: Option<&Members>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let snapshot = members.map(|members| Algorithm::of(cluster).bootstrap(members));
        let mut writes = vec![Write::Cluster(cluster), Write::Promise(None)];
        writes.extend(snapshot.clone().map(Write::Install));
        effects.push(Effect::Cluster(cluster));
        // Writes are stored in order: nothing of the engine's can be durable before this is.
        effects.push(WriteKind::Cluster.persist(writes, None));
        let recovered_log = Recovered { engine: self.engine, snapshot, ..Recovered::default() };
        match self.config.replica(cluster, &recovered_log, Store::default(), &mut self.rng, now) {
            Ok(replica) => {
                self.cluster = Some(cluster);
                self.replica = Some(replica);
                self.update_peers();
                tracing::info!(%cluster, consensus = %Algorithm::of(cluster), "now part of the cluster");
            }
            Err(error) => tracing::error!("the consensus engine does not start: {error}"),
        }
    }
}
