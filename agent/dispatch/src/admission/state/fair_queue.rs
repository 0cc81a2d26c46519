//! A queue in which the owners of the entries take turns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Which entries are served first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    OldestFirst,
    NewestFirst,
}

/// A round-robin queue over owners `K`. An entry is an ID, and a higher ID is newer.
#[derive(Debug, Default)]
pub(super) struct FairQueue<K> {
    pub(super) order: Order,
    /// The keys of `entries`, in the order of their next turns.
    turns: VecDeque<K>,
    /// The entries of each owner. An empty set may remain until its owner's next turn.
    entries: BTreeMap<K, BTreeSet<u64>>,
    len: usize,
}

impl<K: Ord + Clone> FairQueue<K> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn len_of(&self, owner: &K) -> usize {
        self.entries.get(owner).map_or(0, BTreeSet::len)
    }

    pub(super) fn push(&mut self, owner: &K, entry: u64) {
        self.len += 1;
        if let Some(entries) = self.entries.get_mut(owner) {
            entries.insert(entry);
            return;
        }
        self.entries.insert(owner.clone(), BTreeSet::from([entry]));
        match self.order {
            Order::OldestFirst => self.turns.push_back(owner.clone()),
            Order::NewestFirst => self.turns.push_front(owner.clone()),
        }
    }

    pub(super) fn pop(&mut self) -> Option<u64> {
        loop {
            let owner = self.turns.pop_front()?;
            let entries = self.entries.get_mut(&owner)?;
            let entry = match self.order {
                Order::OldestFirst => entries.pop_first(),
                Order::NewestFirst => entries.pop_last(),
            };
            if entries.is_empty() {
                self.entries.remove(&owner);
            } else {
                self.turns.push_back(owner);
            }
            if entry.is_some() {
                self.len -= 1;
                return entry;
            }
        }
    }

    pub(super) fn remove(&mut self, owner: &K, entry: u64) {
        if self.entries.get_mut(owner).is_some_and(|entries| entries.remove(&entry)) {
            self.len -= 1;
        }
        // Owners without entries are forgotten in bulk, since finding one among the turns takes linear time.
        if self.turns.len() > 2 * self.len {
            self.entries.retain(|_, entries| !entries.is_empty());
            self.turns.retain(|owner| self.entries.contains_key(owner));
        }
    }
}
