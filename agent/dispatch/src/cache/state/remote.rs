//! Cached views (partial stores) of other datacenters, for the DNS token.

use super::budget::{BUDGET, Entry, MISSING_BUDGET, ROW_BYTES};
use super::history::Confirmation;
use super::shared::SharedFetches;
use super::{Entries, row_count};
use lictor_api::rpc::wan::WanError;
use lictor_base::time::Instant;
use lictor_catalog::{Scope, Store};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::futures::OwnedNotified;

/// Maximum number of fetches in progress.
const FETCHES_MAX: usize = 1024;

/// A datacenter and a scope.
pub(crate) type RemoteKey = (String, Scope);

/// The rows of another datacenter for one DNS answer.
#[derive(Clone, Debug)]
pub(crate) struct RemoteRows {
    /// The datacenter that the rows are from. After a prepared query's failover, it differs from the requested one.
    pub(crate) datacenter: Arc<str>,
    pub(crate) store: Arc<Store>,
    /// Whether they are served only because newer rows could not be fetched.
    pub(crate) is_stale: bool,
    /// The age of the remote server's state when the rows were fetched.
    pub(crate) source_age: Duration,
    /// How long the fetch took.
    pub(crate) duration: Duration,
}

impl RemoteRows {
    /// The age of the rows when `elapsed` has passed since the fetch.
    pub(crate) const fn age_after(&self, elapsed: Duration) -> Duration {
        self.source_age.saturating_add(elapsed)
    }

    /// Whether these rows are an older version of `other`: different rows of the same datacenter, with a lower index.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.datacenter == other.datacenter && self.store.index() < other.store.index() && !self.equals(other)
    }

    pub(crate) fn equals(&self, other: &Self) -> bool {
        self.datacenter == other.datacenter && self.store.fingerprint() == other.store.fingerprint()
    }
}

#[derive(Debug)]
pub(super) struct RemoteView {
    pub(super) rows: RemoteRows,
    pub(super) requested: Confirmation,
    pub(super) used: Instant,
}

/// One fetch, which all queries for its view share.
#[derive(Debug)]
pub(crate) struct RemoteFetch {
    pub(crate) key: RemoteKey,
    pub(crate) max_age: Duration,
    pub(crate) requested: Instant,
    pub(crate) result: OnceLock<Result<RemoteRows, WanError>>,
}

#[derive(Debug, Default)]
pub(crate) struct RemoteFetches {
    pub(crate) running: SharedFetches<RemoteKey, Arc<RemoteFetch>>,
    /// The datacenters that no server knew, and when they were requested.
    unknown: HashMap<String, Instant>,
}

impl RemoteFetches {
    pub(crate) fn is_running(&self, key: &RemoteKey) -> bool {
        self.running.get(key).is_some()
    }

    /// When a request last found this datacenter unknown.
    pub(crate) fn unknown_at(&self, datacenter: &str) -> Option<Instant> {
        self.unknown.get(datacenter).copied()
    }

    /// Joins or starts a fetch, and returns it with a future for its end. `None` if too many are running.
    pub(crate) fn join(
        &mut self,
        key: &RemoteKey,
        max_age: Duration,
        now: Instant,
    ) -> Option<(Arc<RemoteFetch>, OwnedNotified)> {
        if !self.is_running(key) && self.running.iter().len() < FETCHES_MAX {
            let fetch = Arc::new(RemoteFetch { key: key.clone(), max_age, requested: now, result: OnceLock::new() });
            self.running.enqueue(key, fetch);
        }
        self.running.get(key).cloned().zip(self.running.completion(key))
    }

    pub(crate) fn end(&mut self, fetch: &RemoteFetch, result: Result<RemoteRows, WanError>) {
        if matches!(result, Err(WanError::Unknown)) {
            if self.unknown.len() >= MISSING_BUDGET.entries {
                self.unknown.clear();
            }
            self.unknown.insert(fetch.key.0.clone(), fetch.requested);
        }
        let _ = fetch.result.set(result);
        self.running.end(&fetch.key);
    }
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
    /// A view, and the time since it was requested.
    pub(crate) fn remote(&mut self, key: &RemoteKey, now: Instant) -> Option<(RemoteRows, Duration)> {
        let view = self.remote.get_mut(key)?;
        view.used = now;
        Some((view.rows.clone(), view.requested.age(now)))
    }

    /// Caches the response to a request. `None` removes the view.
    pub(crate) fn admit_remote(&mut self, key: RemoteKey, rows: Option<RemoteRows>, requested: Instant) {
        let saved = |rows: &RemoteRows| (row_count(&rows.store) > 0).then(|| rows.store.fingerprint());
        if self.remote.get(&key).and_then(|view| saved(&view.rows)) != rows.as_ref().and_then(saved) {
            self.has_unsaved_changes = true;
            // `remote_nodes` omits the views of single nodes, so that looking up a new node does not rebuild it.
            if !matches!(key.1, Scope::Node(_)) {
                self.remote_nodes = None;
            }
        }

        let view = rows.map(|rows| RemoteView {
            rows,
            requested: Confirmation::new(requested, Duration::ZERO),
            used: requested,
        });
        if let Some(view) = view
            && view.bytes() <= BUDGET.bytes
        {
            self.remote.insert(key, view);
        } else {
            self.remote.remove(&key);
        }
        self.enforce_budget();
    }
}
