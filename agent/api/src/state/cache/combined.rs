//! What all views together say about a scope. Where they disagree, the one with the higher index is right.

use super::{CachedRows, Entries};
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use lictor_catalog::{Index, Scope, Store};
use std::sync::Arc;
use std::time::Duration;

impl Entries {
    /// The time since a leader last confirmed any state.
    pub(crate) fn silence(&self, now: Instant) -> Option<Duration> {
        (self.position.confirmed != super::Confirmation::default()).then(|| self.position.confirmed.age(now))
    }

    /// The index of the view of this scope, if it has rows.
    pub(crate) fn index_of(&self, scope: &Scope) -> Option<Index> {
        self.views.get(scope).filter(|view| view.rows.is_some()).map(|view| view.index)
    }

    /// The views that `is_source` selects and that know more than that of `scope`.
    pub(crate) fn newer_views(
        &self,
        scope: &Scope,
        now: Instant,
        is_source: impl Fn(&Scope, &Store) -> bool,
    ) -> Vec<(Index, CachedRows)> {
        let own = self.index_of(scope);
        if own >= Some(self.position.index) {
            return Vec::new();
        }
        let newer = self.views.iter().filter(|(other, view)| {
            Some(view.index) > own && view.rows.as_ref().is_some_and(|(store, _)| is_source(other, store))
        });
        newer.filter_map(|(_, view)| Some((view.index, view.cached_rows(now)?))).collect()
    }

    /// Removes the nodes that a view above this index shows to be gone, so that no answer points to them.
    pub(crate) fn drop_removed_nodes(&self, rows: &mut CachedRows, index: Index) {
        if index >= self.position.index {
            return;
        }
        for (scope, view) in self.views.iter().filter(|(_, view)| view.index > index) {
            if let (Scope::Node(name), Some((store, _))) = (scope, &view.rows)
                && store.node(name).is_none()
                && rows.store.node(name).is_some()
            {
                Arc::make_mut(&mut rows.store).drop_node(&folded(name));
            }
        }
    }
}
