//! The members that a server works with: those of gossip, as far as it trusts or has confirmed them.

use super::Role;
use crate::contacts::{SilenceReport, Suspects};
use crate::effect::ServerClaim;
use crate::server::claims::Claims;
use crate::server::replica::Peer;
use crate::server::roster::Roster;
use crate::server::standing::Standing;
use crate::server::tags::ServerTags;
use crate::server::trust::GossipTrust;
use lictor_base::time::Instant;
use lictor_catalog::model::Condition;
use lictor_consensus::Member as Voter;
use lictor_gossip::{Member, MemberStatus};
use std::sync::Arc;
use uuid::Uuid;

impl Role {
    /// Takes the members that gossip has removed, and those that are new or have changed.
    pub(crate) fn change_members(&mut self, removed: &[Uuid], changed: &[&Member], now: Instant) {
        let mut unlisted = Vec::new();
        for id in removed {
            self.claimants.remove(id);
            unlisted.extend(self.reconciler.remove_member(*id));
        }
        for &member in changed {
            self.pruned_peers.remove(&member.id);
            if member.is_server() || self.claimants.contains_key(&member.id) {
                self.claimants.insert(member.id, member.clone());
            } else {
                self.reconciler.set_member(member);
            }
        }
        self.update_servers(now);
        if let Some(replica) = &self.replica {
            self.reconciler.note_reaped(unlisted, replica.store());
        }
    }

    pub(in crate::server) const fn roster(&self) -> &Roster {
        &self.reconciler.roster
    }

    /// Recomputes `servers` from the members that claim to be servers, and updates all that depends on it.
    pub(crate) fn update_servers(&mut self, now: Instant) {
        let mut claimants = Vec::from_iter(self.claimants.values().cloned());
        claimants.sort_by(|a, b| a.name.cmp(&b.name));
        // Even an unconfirmed cluster must keep this server from bootstrapping a second one.
        let candidates = claimants.iter().filter_map(|member| self.candidate(member));
        self.established = candidates.filter(|candidate| candidate.cluster.is_some()).collect();

        let servers = match &mut self.claims {
            Some(claims) => claims.filter(&claimants, self.config.me, self.cluster, now),
            None => claimants,
        };
        self.warn_of_foreign_servers(&servers);

        for server in &servers {
            self.reconciler.set_member(server);
        }
        let is_believed_server = |id: &Uuid| self.reconciler.roster.get(*id).is_some_and(Member::is_server);
        self.claimants.retain(|id, claimant| claimant.is_server() || is_believed_server(id));

        self.servers = servers;
        self.servers.extend(self.missing_peers());
        self.update_outdated();
        self.update_brake(now);

        self.next_pass = now;
        self.next_poll = now;
        self.update_peers();
        self.watch_upgrade(now);
    }

    /// The voters and learners.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Voter> {
        self.replica.iter().flat_map(|replica| replica.status().members.all())
    }

    /// Remembers a reaped voter or learner that had left, so that it does not count as failed. Must precede
    /// [`Self::change_members`].
    pub(crate) fn note_reaped(&mut self, member: &Member) {
        let peers: Vec<Uuid> = self.peers().map(|peer| peer.node).collect();
        if member.status == MemberStatus::Left {
            self.pruned_peers.insert(member.id, Member { tags: Arc::default(), ..member.clone() });
        }
        self.pruned_peers.retain(|id, _| peers.contains(id));
    }

    /// The voters and learners that are missing in `servers`, because they run as client agents now or were pruned.
    fn missing_peers(&self) -> Vec<Member> {
        let missing = self.peers().filter(|peer| self.servers.iter().all(|server| server.id != peer.node));
        missing
            .filter_map(|peer| self.roster().get(peer.node).or_else(|| self.pruned_peers.get(&peer.node)))
            .cloned()
            .collect()
    }

    /// Updates `servers` if the log has added a voter or learner that is missing there.
    pub(super) fn add_missing_peers(&mut self, now: Instant) {
        if !self.missing_peers().is_empty() {
            self.update_servers(now);
        }
    }

    /// Takes the last contacts of agents with any server, and returns the agents whose contacts are needed next.
    pub(crate) fn report_contacts(
        &mut self,
        collected_at: Instant,
        contacts: &[(Uuid, Instant)],
        now: Instant,
    ) -> Vec<Uuid> {
        self.reconciler.brake.add_contacts(collected_at, contacts);
        self.update_brake(now);
        if self.leadership.is_some() { self.reconciler.brake.doubted() } else { Vec::new() }
    }

    /// Updates the verdicts on agents without gossip, and returns the suspects; `None` unless this server leads.
    pub(crate) fn report_silence(&mut self, report: &SilenceReport, now: Instant) -> Option<Suspects> {
        self.leadership.as_ref()?;
        let replica = self.replica.as_ref()?;
        if self.reconciler.update_silence(report, replica.store()) {
            self.next_pass = now;
        }
        Some(self.reconciler.suspects())
    }

    pub(super) fn update_brake(&mut self, now: Instant) {
        let (Some(replica), Some(_)) = (&self.replica, &self.leadership) else { return };
        let unix_ms = now.unix_ms(self.config.unix_ms_at_zero);
        if self.reconciler.update_brake(now, unix_ms, replica.store()) {
            self.next_pass = now;
        }
    }

    pub(crate) fn brake_condition(&self) -> Option<Condition> {
        if self.leadership.is_some() { self.reconciler.brake.condition() } else { None }
    }

    /// Sets how far gossip is trusted. Takes effect with the next [`Self::update_servers`].
    pub(crate) fn set_trust(&mut self, trust: GossipTrust) {
        self.reconciler.trust = trust;
        if let Some(leadership) = &mut self.leadership {
            leadership.next_sweep = Instant::default();
        }
        if trust == GossipTrust::Full {
            self.claims = None;
        } else if self.claims.is_none() {
            self.claims = Some(Claims::trusting(&self.servers, self.cluster));
        }
    }

    pub(crate) const fn trusts_gossip(&self) -> bool {
        self.claims.is_none()
    }

    /// Accepts a member's claim that the server port has confirmed, unless the log store belongs to another node.
    pub(crate) fn confirm(&mut self, claim: ServerClaim, now: Instant) {
        let owner = self.replica.as_ref().and_then(|replica| replica.status().members.node(claim.engine));
        let Some(claims) = &mut self.claims else { return };
        if owner == Some(claim.node) {
            claims.evict_copies(claim);
        }
        if owner.is_none_or(|node| node == claim.node) && claims.confirm(claim) {
            self.update_servers(now);
        }
    }

    /// Whether a voter or learner has this standing.
    pub(super) fn has_peer(&self, standing: Standing) -> bool {
        self.peers().any(|peer| self.standing(peer) == standing)
    }

    pub(super) fn update_peers(&mut self) {
        let datacenter = &self.config.datacenter;
        let peers = self
            .servers
            .iter()
            .filter_map(|member| ServerTags::of(member).map(|tags| (member, tags)))
            .filter(|(_, tags)| tags.datacenter == *datacenter)
            .map(|(member, tags)| {
                let alive = Standing::of_node(Some(member)).is_alive();
                // A failed member keeps its tags unconfirmed, and must not receive the log.
                let is_confirmed = self.claims.as_ref().is_none_or(|claims| claims.is_confirmed(member.id));
                let engine = tags.engine.filter(|engine| is_confirmed && !self.outdated.contains(engine));
                (member.id, Peer { name: member.name.clone(), rpc: tags.rpc, engine, alive })
            })
            .collect();
        if let Some(replica) = self.replica.as_mut().filter(|replica| !replica.knows(&peers)) {
            self.verifier.report_now();
            replica.peers(peers);
        }
    }
}
