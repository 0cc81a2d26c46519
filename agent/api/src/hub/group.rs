//! The waiters for one query, and which of them have not seen its current result.

use super::offload::Progress;
use super::{Key, WaitId, is_news};
use lictor_catalog::{Index, Store, Watch};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Group {
    /// The parts of the catalog whose changes wake this group.
    pub(super) watches: Vec<Watch>,
    /// The waiters, sorted by the index that each has seen: the first ones wake first.
    pub(super) members: BTreeSet<(Index, WaitId)>,
    /// Index of the last known change of the result.
    pub(super) changed: Option<Index>,
    /// Index of the last evaluation.
    pub(super) evaluated: Index,
    /// Hash of the last result, for queries whose index can rise without a visible change.
    pub(super) content_hash: Option<u64>,
    pub(super) progress: Progress,
    /// Members that get the next result whatever its index.
    pub(super) expired: BTreeSet<WaitId>,
}

impl Group {
    /// Adds a member. Returns whether it is known to have seen the current result.
    pub(super) fn join(&mut self, key: &Key, id: WaitId, seen: Index, store: &Store) -> bool {
        let index_rises = key.0.index_rises();
        // The hub skips states, so it may not know the result at the member's index. Such a member gets the next result
        // at once, unless another member shows that this index is current.
        let is_unknown =
            index_rises && self.changed.is_some_and(|changed| seen > changed) && seen != self.evaluated && {
                let peer = self.members.range((seen, 0)..=(seen, WaitId::MAX)).next();
                let has_current_peer = peer.is_some_and(|(_, peer)| !self.expired.contains(peer));
                seen < store.restore_index() || (seen < self.evaluated && !has_current_peer)
            };
        if is_unknown {
            self.expired.insert(id);
        }

        self.members.insert((seen, id));
        self.progress.admit(id);
        !is_unknown && self.changed.is_some_and(|changed| !is_news(index_rises, changed, seen))
    }

    /// Adds the members whose index lies strictly between `low` and `high` to `expired`.
    fn expire_between(&mut self, low: Index, high: Index) {
        if low < high {
            self.expired.extend(self.members.range((low, WaitId::MAX)..(high, 0)).map(|&(_, id)| id));
        }
    }

    /// Records the current result, and returns the members that have seen an earlier one.
    pub(super) fn update(&mut self, key: &Key, index: Index, content_hash: Option<u64>, store: &Store) -> Vec<WaitId> {
        if self.changed.is_none() || content_hash.is_none() || self.content_hash != content_hash {
            self.changed = Some(index);
        } else if key.0.index_rises() {
            // Wake the members that saw a state which the hub skipped: its result may have differed from this one.
            self.expire_between(self.evaluated, index);
        }
        if key.0.index_rises() {
            self.expire_between(index, store.restore_index());
        }

        self.evaluated = index;
        self.content_hash = content_hash;

        let last_change = self.changed.unwrap_or(index);
        let mut woken: Vec<WaitId> = self.members.range(..(last_change, 0)).map(|&(_, id)| id).collect();
        if !key.0.index_rises() {
            woken.extend(self.members.range((last_change, WaitId::MAX)..).map(|&(_, id)| id));
        }
        woken
    }
}
