//! The members that a server works with: those of gossip, as far as it believes them.

use super::Role;
use crate::effect::ServerClaim;
use crate::server::claims::Claims;
use crate::server::replica::Peer;
use crate::server::tags::ServerTags;
use crate::server::trust::GossipTrust;
use lictor_base::time::Instant;
use lictor_catalog::model::Condition;
use lictor_gossip::{Member, MemberStatus};
use uuid::Uuid;

impl Role {
    /// Takes the new list of members.
    pub fn members(&mut self, members: &[Member], now: Instant) {
        // Even an unconfirmed cluster must keep this server from bootstrapping a second one.
        let candidates = members.iter().filter_map(|member| self.candidate(member));
        self.established = candidates.filter(|candidate| candidate.cluster.is_some()).collect();
        let members = match &mut self.claims {
            Some(claims) => claims.filter(members, self.config.me, self.cluster, now),
            None => members.to_vec(),
        };
        self.warn_of_foreign_servers(&members);
        if let Some(replica) = &self.replica {
            self.reconciler.note_reaped(&self.members, &members, replica.store());
        }
        self.members = members;
        self.update_brake(now);
        self.reconciler.look_again();
        self.next_pass = now;
        self.next_poll = now;
        self.update_peers();
        self.watch_upgrade(now);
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
        if self.was_settled { self.reconciler.brake.doubted() } else { Vec::new() }
    }

    pub(super) fn update_brake(&mut self, now: Instant) {
        let Some(replica) = self.replica.as_ref().filter(|_| self.was_settled) else { return };
        let unix_ms = now.unix_ms(self.config.unix_ms_at_zero);
        if self.reconciler.update_brake(now, unix_ms, &self.members, replica.store()) {
            self.next_pass = now;
        }
    }

    pub(crate) fn brake_condition(&self) -> Option<Condition> {
        self.reconciler.brake.condition().filter(|_| self.was_settled)
    }

    /// Takes effect with the next list of members.
    pub(crate) fn set_trust(&mut self, trust: GossipTrust) {
        self.reconciler.trust = trust;
        if trust == GossipTrust::Full {
            self.claims = None;
        } else if self.claims.is_none() {
            self.claims = Some(Claims::trusting(&self.members, self.cluster));
        }
    }

    pub(crate) const fn trusts_gossip(&self) -> bool {
        self.claims.is_none()
    }

    /// The server port has confirmed the claim of one of `members`, the current list of gossip.
    pub(crate) fn confirm(&mut self, claim: ServerClaim, members: &[Member], now: Instant) {
        let owner = self.replica.as_ref().and_then(|replica| replica.status().members.node(claim.engine));
        let Some(claims) = &mut self.claims else { return };
        if owner == Some(claim.node) {
            claims.evict_copies(claim);
        }
        if owner.is_none_or(|node| node == claim.node) && claims.confirm(claim) {
            self.members(members, now);
        }
    }

    /// Whether a voter or learner is down, and so may still run an earlier release.
    pub(super) fn has_absent_peer(&self) -> bool {
        let is_live = |node| self.members.iter().any(|member| member.id == node && member.is_live());
        self.replica.as_ref().is_some_and(|replica| !replica.status().members.all().all(|peer| is_live(peer.node)))
    }

    /// Whether a voter or learner is alive, but what it supports is not known yet.
    pub(super) fn has_unconfirmed_peer(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        let mut unconfirmed = self.members.iter().filter(|member| member.is_live() && member.tags.is_empty());
        unconfirmed.any(|member| replica.status().members.all().any(|peer| peer.node == member.id))
    }

    pub(super) fn update_peers(&mut self) {
        let datacenter = &self.config.datacenter;
        let peers = self
            .members
            .iter()
            .filter_map(|member| ServerTags::of(member).map(|tags| (member, tags)))
            .filter(|(_, tags)| tags.datacenter == *datacenter)
            .map(|(member, tags)| {
                let alive = member.status == MemberStatus::Alive;
                // A failed member keeps its tags unconfirmed, and must not receive the log.
                let engine =
                    tags.engine.filter(|_| self.claims.as_ref().is_none_or(|claims| claims.is_confirmed(member.id)));
                (member.id, Peer { name: member.name.clone(), rpc: tags.rpc, engine, alive })
            })
            .collect();
        if let Some(replica) = self.replica.as_mut().filter(|replica| !replica.knows(&peers)) {
            self.verifier.report_now();
            replica.peers(peers);
        }
    }
}
