//! Views of other datacenters, for the DNS token.

use super::budget::{BUDGET, Entry, ROW_BYTES};
use super::{Entries, row_count};
use lictor_base::time::Instant;
use lictor_catalog::{Scope, Store};
use std::sync::Arc;
use std::time::Duration;

/// A datacenter and a scope.
pub(crate) type RemoteKey = (String, Scope);

/// Rows for one answer.
#[derive(Clone, Debug)]
pub(crate) struct RemoteRows {
    /// Where they are from. For a prepared query that is not always the datacenter that was asked.
    pub(crate) datacenter: Arc<str>,
    pub(crate) store: Arc<Store>,
    /// Whether they are used only because no new ones could be had.
    pub(crate) is_stale: bool,
}

#[derive(Debug)]
pub(super) struct RemoteView {
    rows: RemoteRows,
    requested: Instant,
    used: Instant,
}

impl Entry for RemoteView {
    fn used(&self) -> Instant {
        self.used
    }

    fn bytes(&self) -> usize {
        row_count(&self.rows.store) * ROW_BYTES
    }

    fn is_missing(&self) -> bool {
        self.bytes() == 0
    }
}

impl Entries {
    /// A view with its age.
    pub(crate) fn remote(&mut self, key: &RemoteKey, now: Instant) -> Option<(RemoteRows, Duration)> {
        let view = self.remote.get_mut(key)?;
        view.used = now;
        Some((view.rows.clone(), now.since(view.requested)))
    }

    /// Caches the response to a request, unless a later one has overtaken it. `None` removes the view.
    pub(crate) fn admit_remote(&mut self, key: RemoteKey, rows: Option<RemoteRows>, requested: Instant) {
        if self.remote.get(&key).is_some_and(|view| view.requested > requested) {
            return;
        }
        match rows
            .map(|rows| RemoteView { rows, requested, used: requested })
            .filter(|view| view.bytes() <= BUDGET.bytes)
        {
            Some(view) => self.remote.insert(key, view),
            None => drop(self.remote.remove(&key)),
        }
        self.enforce_budget();
    }
}
