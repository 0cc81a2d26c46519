//! Writes the members of gossip into the catalog, as Consul does: a living one has its node and a passing `serfHealth`,
//! a failed one a critical `serfHealth`, one that left has no node. Unlike in Consul, neither has a failed client agent
//! whose gossip address a live member has taken.
//!
//! Without `GossipTrust::Full`, a member affects only the agent's node that has its ID, name and address. Those change
//! by the agent's own registration, which needs a certificate and a token. Nodes that were registered by hand are then
//! never touched.
//!
//! Unlike Consul, a node that gossip does not know is not removed at once: after all servers were restarted together,
//! gossip knows no members yet. The node turns critical after a grace period, and is removed when a failed member would
//! be reaped. One that this server has seen gossip forget is removed at once.
//!
//! After a mass failure, `brake` decides which of the failed and unknown agents turn critical. For an agent without
//! gossip, `silence` decides, and no member changes its node.
//!
//! Only the members and nodes that have changed are compared, and all of them in a slow sweep.

mod worklist;
mod writes;

use self::worklist::Worklist;
pub(super) use self::writes::serf_health;

use self::writes::{
    conditional_removal, failure_write, former_server_write, health_write, live_member_write, recovery_write,
};
use super::brake::{Brake, Verdict};
use super::roster::Roster;
use super::silence::SilenceDetector;
use super::trust::GossipTrust;
use crate::contacts::{SilenceReport, Suspects};
use lictor_base::time::Instant;
use lictor_catalog::model::{SERF_HEALTH, SERVERS_SERVICE, folded};
use lictor_catalog::{Command, Deregister, Node, Status, Store};
use lictor_gossip::{Member, MemberStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How long a node may be unknown to gossip before it turns critical.
const UNKNOWN_GRACE: Duration = Duration::from_secs(60);
/// How long a node may be unknown to gossip before the brake counts it, which needs time to collect its contacts.
const UNKNOWN_BRAKE_AFTER: Duration = Duration::from_secs(50);
/// Minimum time that a critical node must be unknown to gossip before it is removed, however long ago it failed.
const UNKNOWN_REMOVAL_MIN: Duration = Duration::from_secs(600);
/// Maximum number of removed nodes whose addresses are remembered.
const REMOVED_MAX: usize = 16_384;

/// The leader's state for making the catalog match gossip. Not replicated: a new leader starts afresh.
#[derive(Debug, Default)]
pub(crate) struct Reconciler {
    pub(super) trust: GossipTrust,
    pub(super) brake: Brake,
    silence: SilenceDetector,
    pub(super) roster: Roster,
    worklist: Worklist,
    /// Whether members or nodes were left to compare after the last pass.
    is_unfinished: bool,
    /// The members for which the last pass has written. They may need a second write, so the next pass compares them.
    written: BTreeSet<Uuid>,
    /// The live members that have yet to register their nodes.
    unregistered: BTreeSet<Uuid>,
    /// Addresses of the nodes that gossip has removed, by folded name: gossip may not create them elsewhere.
    removed: BTreeMap<Arc<str>, String>,
    /// The agents' nodes that gossip does not know, by folded name. Agents without gossip count only while failed.
    unknown: BTreeMap<Arc<str>, UnknownNode>,
    /// The failed members that gossip has reaped, but that still have nodes. Followers track them too.
    reaped: BTreeMap<Uuid, Member>,
    /// The time of the current pass, in ms since 1970.
    pub(super) unix_ms: u64,
    /// The earliest time at which an unknown node is due.
    due: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct UnknownNode {
    since: Instant,
    /// When the node turns critical or is removed; `None` while the mass-failure brake protects it.
    due: Option<Instant>,
}

impl Reconciler {
    pub(super) fn set_member(&mut self, member: &Member) {
        if self.roster.get(member.id) == Some(member) {
            return;
        }
        let previous = self.roster.insert(member.clone());
        self.worklist.add_member(member);
        self.brake.changed.insert(member.id);
        if let Some(previous) = previous.filter(|previous| previous.name != member.name) {
            self.worklist.add_node(previous.name.folded());
        }
    }

    /// Removes a member from the roster, queues its node for comparison, and returns the member.
    pub(super) fn remove_member(&mut self, id: Uuid) -> Option<Member> {
        let member = self.roster.remove(id)?;
        self.brake.changed.remove(&id);
        self.unregistered.remove(&id);
        self.worklist.add_id(id);
        self.worklist.add_node(member.name.folded());
        Some(member)
    }

    /// Queues the nodes with these folded names for comparison, because their rows have changed.
    pub(super) fn note_nodes(&mut self, names: impl IntoIterator<Item = Arc<str>>) {
        for name in names {
            self.worklist.add_node(name);
        }
    }

    pub(super) fn awaits_registration(&self) -> bool {
        !self.unregistered.is_empty()
    }

    /// Queues all members and nodes for comparison.
    pub(super) fn start_sweep(&mut self, store: &Store) {
        self.worklist.start_sweep(&self.roster, store);
        let absent = self.roster.iter().filter(|member| member.status != MemberStatus::Alive);
        self.brake.changed.extend(absent.map(|member| member.id));
        // Forget unknown nodes that are no longer in the catalog, as after a restore.
        self.unknown.retain(|name, _| store.node(name).is_some());
    }

    /// Forgets what has changed. A server that begins to lead compares everything anyway.
    pub(super) fn discard_work(&mut self) {
        self.worklist = Worklist::default();
        self.is_unfinished = false;
    }

    /// Restarts the grace periods of unknown nodes. Needed after the wall clock was set.
    pub(super) fn restart_grace_periods(&mut self) {
        for name in std::mem::take(&mut self.unknown).into_keys() {
            self.worklist.add_node(name);
        }
    }

    /// The writes that make the catalog match the next slice of members and nodes; none if it does already.
    pub(super) fn next_writes(&mut self, now: Instant, store: &Store, me: Uuid, reap_after: Duration) -> Vec<Command> {
        for (name, _) in self.unknown.iter().filter(|(_, node)| node.due.is_some_and(|due| due <= now)) {
            self.worklist.add_node(Arc::clone(name));
        }

        let slice = self.worklist.next_slice(&self.roster, store);
        let repeated = std::mem::take(&mut self.written);
        let members = slice.members.union(&repeated).filter_map(|id| self.roster.get(*id));
        let mut members = Vec::from_iter(members.cloned());
        members.sort_by(|a, b| (a.is_live(), &a.name).cmp(&(b.is_live(), &b.name)));

        let mut commands = Vec::new();
        for member in members {
            let Some(command) = self.member_write(&member, store, me) else { continue };
            commands.push(command);
            if slice.members.contains(&member.id) {
                self.written.insert(member.id);
            }
        }

        for name in slice.nodes {
            commands.extend(self.node_write(now, name, store, reap_after));
        }

        self.is_unfinished = !self.worklist.is_empty();
        self.due = self.unknown.values().filter_map(|node| node.due).min();
        commands
    }

    /// Whether the members of the last writes are to be compared again.
    pub(super) fn has_written(&self) -> bool {
        !self.written.is_empty()
    }

    fn member_write(&mut self, member: &Member, store: &Store, me: Uuid) -> Option<Command> {
        self.unregistered.remove(&member.id);
        if !member.is_live() {
            return self.dead_member_write(member, store, me);
        }
        let mut nodes = store.node_by_id(member.id).into_iter().chain(store.node(&member.name));
        if !member.is_server() && nodes.any(|node| node.is_without_gossip()) {
            // The node stays marked as being without gossip until the agent's own registration removes that mark.
            None
        } else if self.trust == GossipTrust::Full || member.id == me {
            live_member_write(member, store, &self.roster)
        } else {
            self.untrusted_member_write(member, store)
        }
    }

    /// Takes the members that gossip no longer lists, and notes the failed ones among them.
    pub(super) fn note_reaped(&mut self, removed: Vec<Member>, store: &Store) {
        let failed = removed.into_iter().filter(|member| member.status == MemberStatus::Dead);
        self.reaped.extend(failed.map(|member| (member.id, member)));
        // Skip a member whose name is in use again: anyone with the gossip key can displace a failed one that way.
        self.reaped
            .retain(|id, member| self.roster.get(*id).is_none() && self.roster.named(&member.name).next().is_none());
        self.reaped.retain(|id, member| {
            store.node_by_id(*id).is_some_and(|node| {
                has_address_of(node, member) && serf_health(store, &node.name) == Some(Status::Critical)
            })
        });
    }

    /// When to remove a critical node that gossip has not known since `since`.
    fn removal_time(&self, now: Instant, node: &Node, store: &Store, since: Instant, reap_after: Duration) -> Instant {
        if node.id.is_some_and(|id| self.reaped.contains_key(&id)) && !node.is_without_gossip() {
            return now;
        }
        // Count from the failure time in the catalog: unlike `since`, it survives elections and restarts.
        let failed_ms = store.status_since_ms(&node.name, SERF_HEALTH).unwrap_or(u64::MAX);
        let by_date = now + reap_after.saturating_sub(Duration::from_millis(self.unix_ms.saturating_sub(failed_ms)));
        by_date.clamp(since + UNKNOWN_REMOVAL_MIN.min(reap_after / 8), since + reap_after)
    }

    /// Begins a new term as the leader.
    pub(super) fn restart(&mut self, servers: &[Member], store: &Store) {
        *self = Self {
            trust: self.trust,
            brake: std::mem::take(&mut self.brake),
            roster: std::mem::take(&mut self.roster),
            removed: std::mem::take(&mut self.removed),
            reaped: std::mem::take(&mut self.reaped),
            ..Self::default()
        };
        self.brake.restart(servers, store);
        self.start_sweep(store);
    }

    /// Updates the mass-failure brake. Returns whether it has changed a verdict.
    pub(super) fn update_brake(&mut self, now: Instant, unix_ms: u64, store: &Store) -> bool {
        let overdue = self.unknown.iter().filter(|(_, node)| now.since(node.since) >= UNKNOWN_BRAKE_AFTER);
        let unknown: Vec<Uuid> = overdue.filter_map(|(name, _)| store.node(name)?.id).collect();
        let rejudged = self.brake.update(now, unix_ms, &self.roster, &unknown, store);
        self.add_rejudged(&rejudged)
    }

    /// Updates the verdicts on agents without gossip. Returns whether any has changed.
    pub(super) fn update_silence(&mut self, report: &SilenceReport, store: &Store) -> bool {
        let rejudged = self.silence.update(report, store);
        self.add_rejudged(&rejudged)
    }

    pub(super) fn suspects(&self) -> Suspects {
        self.silence.suspects()
    }

    fn add_rejudged(&mut self, agents: &[Uuid]) -> bool {
        for id in agents {
            self.worklist.add_id(*id);
        }
        !agents.is_empty()
    }

    /// The write for a member that is dead or left. Its row is found by its id, since it may have been renamed after the
    /// row was written.
    fn dead_member_write(&mut self, member: &Member, store: &Store, me: Uuid) -> Option<Command> {
        let trusted = self.trust == GossipTrust::Full;
        let node = store.node_by_id(member.id).filter(|node| trusted || store.is_agent(node))?;
        match member.status {
            _ if node.is_without_gossip() => None,
            MemberStatus::Left if member.id == me => None,
            MemberStatus::Left if trusted || has_address_of(node, member) => Some(self.remove(node)),
            _ => match self.brake.verdict(member.id) {
                Verdict::Failed if self.is_replaced(member, node, store) => {
                    self.note_removal(node);
                    Some(conditional_removal(node))
                }
                Verdict::Failed => failure_write(store, &node.name),
                Verdict::Undecided => None,
                Verdict::Alive => recovery_write(store, &node.name),
            },
        }
    }

    /// Whether another member has taken the address of a failed client agent's node. An agent that registers again after
    /// that is still running, and removing its node again would never end.
    fn is_replaced(&self, member: &Member, node: &Node, store: &Store) -> bool {
        let is_server = member.is_server() || store.service(&node.name, SERVERS_SERVICE).is_some();
        let successors = self.roster.at_address(member.address).filter(|other| other.is_live());
        let mut successors = successors.filter_map(|other| store.node_by_id(other.id));
        !is_server
            && has_address_of(node, member)
            && successors
                .any(|successor| successor.address == node.address && successor.modify_index > node.create_index)
    }

    /// The write for a live member under limited `GossipTrust`: it may have no credential but the gossip key.
    fn untrusted_member_write(&mut self, member: &Member, store: &Store) -> Option<Command> {
        let by_name = store.node(&member.name);
        let by_id = store.node_by_id(member.id);
        let was_server = store.service(&member.name, SERVERS_SERVICE).is_some();
        let is_renamed = by_id.is_some_and(|node| folded(&node.name) != folded(&member.name));
        let is_registered =
            !is_renamed && by_id.is_some_and(|node| has_address_of(node, member) && store.is_agent(node));
        // `is_server` can be trusted: `Claims` has removed the tags of unconfirmed servers.
        let is_new = by_name.is_none() && by_id.is_none() && (member.is_server() || self.may_create(member));
        let replaces_server = self.trust == GossipTrust::NewNodes && member.is_server() && was_server && !is_renamed;
        if is_registered || is_new || replaces_server {
            return live_member_write(member, store, &self.roster);
        }

        self.unregistered.insert(member.id);
        let former = by_id.filter(|node| is_renamed && store.is_agent(node));
        if let Some(node) = former.filter(|node| has_address_of(node, member)) {
            // Remove the node with the agent's former name, since the agent's own token may not cover that name.
            return Some(self.remove(node));
        }

        // Turn a stale node with the agent's name or ID critical: while it passes, the registration is refused.
        let predecessor =
            by_name.filter(|node| store.is_agent(node) && node.id.is_some_and(|id| !self.roster.is_live(id)));
        former.into_iter().chain(predecessor).find_map(|node| failure_write(store, &node.name))
    }

    fn may_create(&self, member: &Member) -> bool {
        let former = self.removed.get(&member.name.folded());
        self.trust == GossipTrust::NewNodes && former.is_none_or(|address| address.parse() == Ok(member.address.ip()))
    }

    fn remove(&mut self, node: &Node) -> Command {
        self.note_removal(node);
        Command::Deregister(Deregister::Node(node.name.clone()))
    }

    fn note_removal(&mut self, node: &Node) {
        if self.trust == GossipTrust::NewNodes {
            if self.removed.len() >= REMOVED_MAX {
                self.removed.pop_first();
            }
            self.removed.insert(node.name.folded(), node.address.clone());
        }
    }

    /// Whether the last pass has left nothing to compare.
    pub(crate) const fn is_finished(&self) -> bool {
        !self.is_unfinished
    }

    /// Whether gossip knows the agent of this node. Names are compared as in the catalog.
    fn is_known(&self, node: &Node) -> bool {
        let is_agent_of = |member| self.trust == GossipTrust::Full || has_address_of(node, member);
        match node.id {
            Some(id) => self.roster.get(id).is_some_and(is_agent_of),
            None => self.roster.named(&node.name).next().is_some(),
        }
    }

    /// The write for the node with this folded name, if it belongs to no member of gossip.
    fn node_write(&mut self, now: Instant, name: Arc<str>, store: &Store, reap_after: Duration) -> Option<Command> {
        let since = self.unknown.remove(&name).map_or(now, |node| node.since);
        let node = store.node(&name)?;
        let status = serf_health(store, &node.name);

        let is_server = |id| self.roster.get(id).is_some_and(|member| member.is_live() && member.is_server());
        let grace = if node.is_without_gossip() && !node.id.is_some_and(is_server) {
            if let Some(removal) = former_server_write(store, &node.name) {
                self.worklist.add_node(name);
                return Some(removal);
            }
            let verdict = self.silence.verdict(node, store);
            if verdict != Verdict::Failed {
                let has_recovered = verdict == Verdict::Alive && status != Some(Status::Passing);
                return has_recovered.then(|| health_write(&node.name, Status::Passing));
            }
            Duration::ZERO
        } else if self.is_known(node) || status.is_none() {
            return None;
        } else {
            let verdict = node.id.map_or(Verdict::Failed, |id| self.brake.verdict(id));
            if verdict != Verdict::Failed {
                self.unknown.insert(name, UnknownNode { since, due: None });
                return if verdict == Verdict::Alive { recovery_write(store, &node.name) } else { None };
            }
            UNKNOWN_GRACE.min(reap_after)
        };

        let is_critical = status == Some(Status::Critical);
        let due = if is_critical { self.removal_time(now, node, store, since, reap_after) } else { since + grace };
        self.unknown.insert(name, UnknownNode { since, due: Some(due) });
        if now < due {
            None
        } else if is_critical {
            Some(self.remove(node))
        } else {
            Some(health_write(&node.name, Status::Critical))
        }
    }

    /// When a node that gossip does not know has to be looked at again.
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }
}

fn has_address_of(node: &Node, member: &Member) -> bool {
    node.address.parse() == Ok(member.address.ip())
}
