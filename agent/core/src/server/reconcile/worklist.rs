//! Which gossip members and catalog nodes the leader has yet to compare with each other.

use crate::server::roster::Roster;
use lictor_catalog::Store;
use lictor_gossip::Member;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Maximum number of members, and of nodes, that one slice takes from the queues, before related ones are added.
const SLICE_MAX: usize = 256;

/// The members and nodes that are still to be compared. Changed ones come first; the full sweep fills up each slice.
#[derive(Debug, Default)]
pub(super) struct Worklist {
    /// The changed members, each with whether it is live, so that failed ones sort first.
    members: BTreeSet<(bool, Uuid)>,
    /// The changed nodes, by case-folded name.
    nodes: BTreeSet<Arc<str>>,
    swept_members: Vec<Uuid>,
    swept_nodes: Vec<Arc<str>>,
}

/// What one pass compares.
#[derive(Debug, Default)]
pub(super) struct Slice {
    pub(super) members: BTreeSet<Uuid>,
    pub(super) nodes: BTreeSet<Arc<str>>,
}

impl Worklist {
    pub(super) fn add_member(&mut self, member: &Member) {
        self.members.insert((member.is_live(), member.id));
    }

    /// Queues a member by its ID, which gossip may not know.
    pub(super) fn add_id(&mut self, id: Uuid) {
        self.members.insert((false, id));
    }

    pub(super) fn add_node(&mut self, folded_name: Arc<str>) {
        self.nodes.insert(folded_name);
    }

    pub(super) fn start_sweep(&mut self, roster: &Roster, store: &Store) {
        self.members.extend(roster.iter().filter(|member| !member.is_live()).map(|member| (false, member.id)));
        let unchanged = roster.iter().filter(|member| !self.members.contains(&(member.is_live(), member.id)));
        self.swept_members = unchanged.map(|member| member.id).collect();
        self.swept_nodes = store.nodes().map(|node| node.name.folded()).collect();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.nodes.is_empty() && self.swept_members.is_empty() && self.swept_nodes.is_empty()
    }

    /// Takes the next members and nodes to compare. Each member brings in its node, and each node the members with its
    /// name or ID. A live member also brings in the failed ones that had its address.
    pub(super) fn next_slice(&mut self, roster: &Roster, store: &Store) -> Slice {
        let members = std::iter::from_fn(|| self.members.pop_first()).take(SLICE_MAX);
        let mut members: BTreeSet<Uuid> = members.map(|(_, id)| id).collect();
        let mut nodes: BTreeSet<Arc<str>> = std::iter::from_fn(|| self.nodes.pop_first()).take(SLICE_MAX).collect();
        nodes.extend(members.iter().filter_map(|id| store.node_by_id(*id)).map(|node| node.name.folded()));
        nodes.extend(members.iter().filter_map(|id| roster.get(*id)).map(|member| member.name.folded()));
        for name in &nodes {
            members.extend(roster.named(name).chain(store.node(name).and_then(|node| node.id)));
        }
        let live = members.iter().filter_map(|id| roster.get(*id)).filter(|member| member.is_live());
        // Each address once, since any number of members may advertise the same.
        let addresses = BTreeSet::from_iter(live.map(|member| member.address));
        let at_addresses = addresses.into_iter().flat_map(|address| roster.at_address(address));
        members.extend(at_addresses.filter(|member| !member.is_live()).map(|member| member.id));
        let room = SLICE_MAX.saturating_sub(members.len());
        members.extend(std::iter::from_fn(|| self.swept_members.pop()).take(room));
        let room = SLICE_MAX.saturating_sub(nodes.len());
        nodes.extend(std::iter::from_fn(|| self.swept_nodes.pop()).take(room));
        Slice { members, nodes }
    }
}
