//! Cached rows of other datacenters.

use super::cache::row_count;
use lictor_base::time::Instant;
use lictor_catalog::{Scope, Store};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) const PARTS_MAX: usize = 4096;
pub(crate) const ROWS_MAX: usize = 100_000;

/// Rows for one answer.
#[derive(Clone, Debug)]
pub struct RemoteRows {
    /// Where they are from. For a prepared query that is not always the datacenter that was asked.
    pub datacenter: Arc<str>,
    pub store: Arc<Store>,
    /// Whether they are used only because no new ones could be had.
    pub is_stale: bool,
}

pub(crate) type Key = (String, Scope);
pub(crate) struct Entry {
    rows: RemoteRows,
    fetched: Instant,
    is_refreshing: bool,
}

#[derive(Default)]
pub(crate) struct State {
    /// The secret that all parts were filtered for.
    token: String,
    pub(crate) parts: BTreeMap<Key, Entry>,
    rows: usize,
}

impl State {
    pub(crate) fn get(&self, key: &Key, max_age: Duration, now: Instant) -> Option<RemoteRows> {
        self.parts.get(key).filter(|entry| now.since(entry.fetched) <= max_age).map(|entry| entry.rows.clone())
    }

    pub(crate) fn get_if_refreshing(&self, key: &Key, max_age: Duration, now: Instant) -> Option<RemoteRows> {
        self.parts.get(key).filter(|entry| entry.is_refreshing).and_then(|_| self.get(key, max_age, now))
    }

    pub(crate) fn set_refreshing(&mut self, key: &Key, is_refreshing: bool) {
        self.parts.get_mut(key).into_iter().for_each(|entry| entry.is_refreshing = is_refreshing);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.rows -= self.parts.remove(key).map_or(0, |entry| row_count(&entry.rows.store));
    }

    /// Makes room by dropping names that do not exist, and then the oldest.
    pub(crate) fn insert(&mut self, key: Key, rows: RemoteRows, fetched: Instant) {
        self.remove(&key);
        self.rows += row_count(&rows.store);
        self.parts.insert(key, Entry { rows, fetched, is_refreshing: false });
        if self.parts.len() <= PARTS_MAX && self.rows <= ROWS_MAX {
            return;
        }
        let rank = |(key, entry): (&Key, &Entry)| (row_count(&entry.rows.store) > 0, entry.fetched, key.clone());
        let mut order: Vec<_> = self.parts.iter().map(rank).collect();
        order.sort_unstable();
        // More than necessary, so that this is rare.
        for (.., key) in order {
            if self.parts.len() > PARTS_MAX / 4 * 3 || self.rows > ROWS_MAX / 4 * 3 {
                self.remove(&key);
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct RemoteParts(Mutex<State>);
/// Without the token.
impl std::fmt::Debug for RemoteParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteParts").finish_non_exhaustive()
    }
}

impl RemoteParts {
    pub(crate) fn of(&self, token: &str) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.token != token {
            *state = State { token: token.to_owned(), ..State::default() };
        }
        state
    }
}
