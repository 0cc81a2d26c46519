//! Keeps clusters apart. Packets, requests and metadata name their cluster, and nothing is merged from another one.
//!
//! An agent without a cluster adopts that of the members it joins.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::history::ClusterHistory;
use super::identity::Identity;
use super::lineage::{CLUSTER_TAG, LINEAGE_TAG, Lineage, PREDECESSORS_TAG};
use super::member::{Member, is_server};
use super::output::Output;
use super::table::{MemberUpdate, Table};
use super::user_event::Events;
use super::wire::{self, Item, JoinKind, JoinRefused, NodeMeta, PushPull, RequestOrigin};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use uuid::Uuid;

/// What an agent knows of its own cluster.
#[derive(Debug, Default)]
pub(super) struct OwnCluster {
    pub(super) lineage: Option<Lineage>,
    /// The addresses of the cluster's members before this start.
    pub(super) remembered: Vec<SocketAddr>,
    /// Whether some addresses of `retry_join` have not responded yet, and so may still lead to the right cluster.
    pub(super) awaits_join: bool,
    /// Whether `retry_join`, and with it the remembered members, has been tried since this start.
    pub(super) has_tried_join: bool,
    pub(super) history: ClusterHistory,
}

impl Gossip {
    /// Restores what the last run persisted. Call it before the first join. The cluster in a server's log takes
    /// precedence.
    pub fn remember(
        &mut self,
        now: Instant,
        lineage: Option<Lineage>,
        members: Vec<SocketAddr>,
        history: ClusterHistory,
    ) {
        self.cluster.remembered = members;
        self.cluster.history = history;
        self.adopt(now, lineage);
    }

    /// Sets `retry_join`, after [`Self::remember`]. No cluster can adopt this agent before it has tried these names.
    pub fn set_retry_join(&mut self, names: &[String]) {
        self.cluster.awaits_join = !names.is_empty();
        self.cluster.history.set_retry_join(names);
        self.out.push(Output::History(self.cluster.history.clone()));
    }

    /// Sets the cluster of an agent that never joins, and finds its servers itself.
    pub fn assume_cluster(&mut self, now: Instant, lineage: Lineage, servers: &[Member]) {
        if self.is_foreign(Some(lineage)) {
            self.change_cluster(now, lineage);
        }
        self.adopt(now, Some(lineage));
        if self.cluster.history.update(servers.iter()) {
            self.out.push(Output::History(self.cluster.history.clone()));
        }
    }

    /// Notes a client agent's servers after a change of the members.
    pub(super) fn update_history(&mut self) {
        if !is_server(&self.meta.tags) && self.has_servers() && self.cluster.history.update(self.table.servers()) {
            self.out.push(Output::History(self.cluster.history.clone()));
        }
    }

    /// The clusters whose backups were restored into this one, according to the tags of its live servers.
    pub(super) fn predecessors(&self) -> Vec<Lineage> {
        let others = self.table.servers().filter(|member| member.is_live()).map(|member| &member.tags);
        let tags = std::iter::once(&self.meta.tags).chain(others).find(|tags| tags.contains_key(PREDECESSORS_TAG));
        tags.into_iter().flat_map(|tags| Lineage::predecessors(tags)).collect()
    }

    /// Whether this agent belongs to a cluster other than `lineage` that has live servers.
    pub fn excludes(&self, lineage: Lineage) -> bool {
        self.is_foreign(Some(lineage)) && self.has_servers()
    }

    pub(super) fn is_foreign(&self, theirs: Option<Lineage>) -> bool {
        self.cluster.lineage.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs)
    }

    /// Whether the member is known to be in another cluster, as of this identity or a later one.
    pub(super) fn is_excluded(&self, identity: &Identity) -> bool {
        self.table.is_excluded(identity)
    }

    /// The live servers that have a log of this cluster.
    pub(super) fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        let others = self.table.servers().filter(|member| member.is_live() && member.tags.contains_key(CLUSTER_TAG));
        self.meta.has_log().then(|| self.me().address).into_iter().chain(others.map(|member| member.address))
    }

    pub(super) fn has_servers(&self) -> bool {
        self.servers().next().is_some()
    }

    /// The cluster of a push/pull's sender. If it has adopted none yet, that of the servers in its list.
    pub(super) fn lineage_of(&self, state: &PushPull) -> Option<Lineage> {
        let of_servers = || state.servers().filter_map(|(_, meta)| meta.lineage());
        let own = state.sender().and_then(NodeMeta::lineage);
        own.or_else(|| of_servers().min_by_key(|lineage| self.is_foreign(Some(*lineage))))
    }

    /// Why an agent that has no cluster refuses to adopt that of a request.
    pub(super) fn adoption_refusal(&self, state: &PushPull, origin: RequestOrigin) -> Option<JoinRefused> {
        let awaits_join = self.cluster.awaits_join && origin.kind != JoinKind::Explicit;
        // A new server refuses a cluster without live servers: it would bootstrap a second one among those clients.
        let lacks_servers = is_server(&self.meta.tags)
            && !origin.has_servers
            && !state.sender().is_some_and(|meta| is_server(&meta.tags));
        let is_new = self.cluster.lineage.is_none() && origin.lineage.is_some();
        (is_new && (awaits_join || lacks_servers)).then_some(JoinRefused::NoCluster)
    }

    /// Whether a push/pull that no operator has asked for may be merged.
    pub(super) fn accepts_push_pull(&self, state: &PushPull, origin: RequestOrigin) -> bool {
        let is_known = self.table.get(state.from.id).is_some();
        !self.is_foreign(self.lineage_of(state)) && (is_known || self.adoption_refusal(state, origin).is_none())
    }

    /// Whether a packet for this agent's node ID may be read.
    pub(super) fn accepts_packet(&mut self, now: Instant, sender: Identity, theirs: Option<Lineage>) -> bool {
        self.follow_bootstrap(now, sender.id, sender.counter, theirs);
        if self.is_foreign(theirs) || self.is_excluded(&sender) {
            self.send_meta(sender.address);
            return false;
        }
        match self.cluster.lineage {
            // A sender that has adopted no cluster yet must have been introduced by a member.
            Some(_) => theirs.is_some() || self.table.get(sender.id).is_some() || sender.id == self.meta.id,
            None => !self.cluster.awaits_join || !self.table.entries.is_empty(),
        }
    }

    /// Sends this agent's metadata, which names its cluster, to an agent of another cluster that still lists it.
    pub(super) fn send_meta(&mut self, to: SocketAddr) {
        self.send_item(to, &wire::write(&Item::NodeMeta(self.meta.clone())));
    }

    /// On a server without a log: adopts the cluster `theirs` that its fellow server `id` has just bootstrapped.
    pub(super) fn follow_bootstrap(&mut self, now: Instant, id: Uuid, counter: u64, theirs: Option<Lineage>) {
        let is_candidate =
            |meta: &NodeMeta| is_server(&meta.tags) && !meta.has_log() && !self.is_foreign(meta.lineage());
        if let Some(theirs) = theirs.filter(|theirs| self.is_foreign(Some(*theirs)))
            && is_candidate(&self.meta)
            && self.table.metas.get(&id).is_some_and(|meta| meta.counter == counter && is_candidate(meta))
            && !self.has_servers()
        {
            self.set_lineage(now, theirs);
        }
    }

    /// Adopts a cluster if this agent has none.
    pub(super) fn adopt(&mut self, now: Instant, lineage: Option<Lineage>) {
        if let (None, Some(lineage)) = (self.cluster.lineage, lineage) {
            self.set_lineage(now, lineage);
        }
    }

    pub(super) fn set_lineage(&mut self, now: Instant, lineage: Lineage) {
        let former = self.cluster.lineage.replace(lineage);
        self.out.push(Output::Cluster { lineage, former });
        let mut tags = (*self.meta.tags).clone();
        tags.remove(LINEAGE_TAG);
        self.update_tags(tags);

        // Mark the members of other clusters, except servers without a log: they may be about to follow this one.
        let decided = self.table.metas.values().filter(|meta| meta.has_log() || !is_server(&meta.tags));
        for meta in decided.cloned().collect::<Vec<_>>() {
            self.update_foreign(now, &meta);
            // Prune it rather than report it as left: the leader would delete its node from a restored catalog.
            if self.table.foreign.contains_key(&meta.id)
                && let Some(entry) = self.table.entries.get_mut(&meta.id)
            {
                entry.pruned = true;
            }
        }
    }

    /// Treats a member whose metadata names another cluster as having left. Only the metadata is rebroadcast.
    pub(super) fn update_foreign(&mut self, now: Instant, meta: &NodeMeta) {
        let was_foreign = self.table.foreign.remove(&meta.id).is_some();
        let is_foreign = self.is_foreign(meta.lineage());
        if was_foreign || is_foreign {
            self.dirty.insert(meta.id);
        }
        if !is_foreign {
            return;
        }

        let is_listed = self.table.reported(meta.id).is_some();
        if let Some(entry) = self.table.entries.get_mut(&meta.id).filter(|entry| entry.identity.counter <= meta.counter)
        {
            entry.left = Some(entry.identity.counter);
            entry.pruned = !is_listed;
            let down = MemberUpdate::down(entry.identity);
            self.apply_update(now, down, false);
        }
        self.table.foreign.insert(meta.id, meta.counter);
    }

    /// Leaves this cluster for another, and forgets all its members.
    pub(super) fn change_cluster(&mut self, now: Instant, lineage: Lineage) {
        let lost = if self.has_servers() { None } else { self.cluster.lineage };
        self.cluster.history.leave(lost);
        self.out.push(Output::History(self.cluster.history.clone()));

        self.announce_leave();
        for identity in std::mem::take(&mut self.probed) {
            self.remove_from_foca(now, identity);
        }

        self.table = Table::default();
        self.events = Events::default();
        self.dials.retain(|_, dial| matches!(dial.purpose, DialPurpose::Join { .. } | DialPurpose::Keys { .. }));
        for merge in self.merges.iter_mut() {
            merge.discard();
        }
        self.cluster.remembered.clear();
        self.links.clear();
        self.suspicions.clear();
        self.checks.clear();
        self.updates.clear();
        self.broadcasts.clear();
        self.client_metas.clear();

        self.raise_counter(now, self.me().counter);
        self.set_lineage(now, lineage);
    }
}
