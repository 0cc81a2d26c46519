//! The members of gossip that a server trusts, indexed by ID, by name and by address.

use lictor_catalog::model::folded;
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Debug, Default)]
pub(super) struct Roster {
    members: BTreeMap<Uuid, Member>,
    /// The members' names, case-folded as the catalog compares them.
    names: BTreeSet<(Arc<str>, Uuid)>,
    addresses: BTreeSet<(SocketAddr, Uuid)>,
    live_count: usize,
}

impl Roster {
    pub(super) fn get(&self, id: Uuid) -> Option<&Member> {
        self.members.get(&id)
    }

    pub(super) fn is_live(&self, id: Uuid) -> bool {
        self.get(id).is_some_and(Member::is_live)
    }

    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = Uuid> + use<'_> {
        let name: Arc<str> = folded(name).into();
        self.names.range((Arc::clone(&name), Uuid::nil())..=(name, Uuid::max())).map(|(_, id)| *id)
    }

    pub(super) fn at_address(&self, address: SocketAddr) -> impl Iterator<Item = &Member> {
        self.addresses.range((address, Uuid::nil())..=(address, Uuid::max())).filter_map(|(_, id)| self.get(*id))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) const fn live_count(&self) -> usize {
        self.live_count
    }

    /// Adds or replaces a member. Returns the previous one with this ID.
    pub(super) fn insert(&mut self, member: Member) -> Option<Member> {
        let previous = self.remove(member.id);
        self.live_count += usize::from(member.is_live());
        self.names.insert((member.name.folded(), member.id));
        self.addresses.insert((member.address, member.id));
        self.members.insert(member.id, member);
        previous
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Member> {
        let member = self.members.remove(&id)?;
        self.live_count -= usize::from(member.is_live());
        self.names.remove(&(member.name.folded(), id));
        self.addresses.remove(&(member.address, id));
        Some(member)
    }
}
