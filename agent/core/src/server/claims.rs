//! Confirms over the server port what members claim in gossip, where anyone with the key can pose as a server.
//!
//! Until its claim is confirmed, a live member appears as it was last confirmed, or else without tags.
//!
//! This applies if the server port has `verify_incoming`.

use super::lineage;
use super::tags::ServerTags;
use crate::effect::{Effect, ServerClaim};
use lictor_base::time::Instant;
use lictor_consensus::EngineId;
use lictor_gossip::{Member, MemberStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// At most [`PROBES_MAX`] probes start in each such interval, however many members pose as servers.
const INTERVAL: Duration = Duration::from_millis(100);
const PROBES_MAX: usize = 8;
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Number of probes without a confirmation after which the operator is warned.
const WARN_AFTER: u32 = 6;

/// The claims of the members that gossip lists, by node ID.
#[derive(Debug, Default)]
pub(super) struct Claims {
    confirmed: BTreeMap<Uuid, (ServerClaim, Member)>,
    pending: BTreeMap<Uuid, Pending>,
    interval_end: Instant,
    /// Number of probes started in the current interval.
    probes_started: usize,
}

#[derive(Debug)]
struct Pending {
    claim: ServerClaim,
    member: Member,
    probes: u32,
    due: Instant,
}

fn claim_of(member: &Member, ours: Option<Uuid>) -> Option<ServerClaim> {
    let ServerTags { rpc, engine, cluster, .. } = ServerTags::of(member)?;
    let supersedes = ours.filter(|ours| cluster.is_some_and(|theirs| lineage::supersedes(theirs, *ours)));
    Some(ServerClaim { node: member.id, address: rpc, engine: engine?, cluster, supersedes })
}

impl Claims {
    /// Treats the servers among `members` as confirmed, so that enabling the checks does not interrupt consensus.
    pub(super) fn trusting(members: &[Member], cluster: Option<Uuid>) -> Self {
        let entry = |member: &Member| Some((member.id, (claim_of(member, cluster)?, member.clone())));
        Self { confirmed: members.iter().filter_map(entry).collect(), ..Self::default() }
    }

    /// Returns `members` without their unconfirmed claims. New claims are queued for [`Self::probe`].
    pub(super) fn filter(&mut self, members: &[Member], me: Uuid, cluster: Option<Uuid>, now: Instant) -> Vec<Member> {
        let mut confirmed = BTreeMap::new();
        let mut pending = BTreeMap::new();
        let mut filtered = Vec::with_capacity(members.len());
        for member in members {
            let claim = claim_of(member, cluster);
            let previous = self.confirmed.get(&member.id);
            let holds = |claim: &ServerClaim| member.id == me || previous.is_some_and(|(known, _)| known == claim);

            if let Some(claim) = claim.filter(holds) {
                confirmed.insert(member.id, (claim, member.clone()));
                filtered.push(member.clone());
                continue;
            }

            if member.is_live()
                && let Some(claim) = claim
            {
                let running = self.pending.remove(&member.id).filter(|pending| pending.claim == claim);
                let first = || Pending { claim, member: member.clone(), probes: 0, due: now };
                pending.insert(member.id, running.unwrap_or_else(first));
            }

            // Keep the last confirmed claim, unless the server has restarted at the same address as a client agent.
            match previous.filter(|(_, known)| member.is_server() || member.address != known.address) {
                Some((claim, known)) => {
                    let known = Member { status: status_of(known, member), ..known.clone() };
                    confirmed.insert(member.id, (*claim, known.clone()));
                    filtered.push(known);
                }
                // Hide unconfirmed tags, except a failed server's: it is never added, and they name it as a voter.
                None if member.is_server() && (member.is_live() || claim.is_some_and(|c| self.has(c.engine))) => {
                    filtered.push(Member { tags: Arc::default(), ..member.clone() });
                }
                None => filtered.push(member.clone()),
            }
        }

        self.confirmed = confirmed;
        self.pending = pending;
        filtered
    }

    fn has(&self, engine: EngineId) -> bool {
        self.confirmed.values().any(|(claim, _)| claim.engine == engine)
    }

    /// Starts the probes that are due, the longest waiting first.
    pub(super) fn probe(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now >= self.interval_end {
            self.interval_end = now + INTERVAL;
            self.probes_started = 0;
        }
        while self.probes_started < PROBES_MAX {
            let due = self.pending.values_mut().filter(|pending| pending.due <= now);
            let Some(pending) = due.min_by_key(|pending| pending.due) else { return };
            if pending.probes == WARN_AFTER {
                tracing::warn!(
                    "member {:?} claims to be a server, but {} does not confirm that over TLS, so it is ignored: check its \
                     certificate and its server port; if you do not know it, replace the gossip key",
                    pending.member.name,
                    pending.claim.address
                );
            }
            pending.probes = pending.probes.saturating_add(1);
            pending.due = now + INTERVAL.saturating_mul(2_u32.saturating_pow(pending.probes)).min(BACKOFF_MAX);
            self.probes_started += 1;
            effects.push(Effect::ConfirmServer(pending.claim));
        }
    }

    /// Takes the result of a successful probe. Returns whether it changes anything.
    pub(super) fn confirm(&mut self, claim: ServerClaim) -> bool {
        // The probe also succeeds for a member that copies the address and tags of a real server.
        let is_copy =
            self.confirmed.values().any(|(other, _)| other.engine == claim.engine && other.node != claim.node);
        let Some(pending) = self.pending.get(&claim.node).filter(|pending| pending.claim == claim && !is_copy) else {
            return false;
        };
        self.confirmed.insert(claim.node, (claim, pending.member.clone()));
        true
    }

    /// Withdraws the confirmation of members that copied this claim before the log named its owner.
    pub(super) fn evict_copies(&mut self, claim: ServerClaim) {
        self.confirmed.retain(|node, (other, _)| other.engine != claim.engine || *node == claim.node);
    }

    pub(super) fn is_confirmed(&self, node: Uuid) -> bool {
        self.confirmed.contains_key(&node)
    }

    /// Whether the server `node` has confirmed that it belongs to a later generation of `cluster`.
    pub(super) fn supersedes(&self, node: Uuid, cluster: Uuid) -> bool {
        self.confirmed.get(&node).is_some_and(|(claim, _)| claim.supersedes == Some(cluster))
    }
}

/// The status to show for the confirmed server `known`, whose ID `member` now uses with another claim. `member` can
/// neither revive that server, nor leave in its name from another address.
fn status_of(known: &Member, member: &Member) -> MemberStatus {
    match member.status {
        MemberStatus::Alive | MemberStatus::Suspect => known.status,
        MemberStatus::Left if member.address == known.address => MemberStatus::Left,
        MemberStatus::Left | MemberStatus::Dead => MemberStatus::Dead,
    }
}
