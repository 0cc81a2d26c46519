//! Fetches in progress. All requests for the same entry of the cache share one.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// The running fetches by their key, each with a state `S`.
#[derive(Debug)]
pub(crate) struct SharedFetches<K, S> {
    running: HashMap<K, RunningFetch<S>>,
    /// The fetches that the background task has not started yet.
    queue: Vec<(K, S)>,
    queued: Arc<Notify>,
}

#[derive(Debug)]
struct RunningFetch<S> {
    state: S,
    end: Arc<Notify>,
}

impl<K, S> Default for SharedFetches<K, S> {
    fn default() -> Self {
        Self { running: HashMap::new(), queue: Vec::new(), queued: Arc::default() }
    }
}

impl<K: Clone + Eq + Hash, S: Clone> SharedFetches<K, S> {
    pub(crate) fn get(&self, key: &K) -> Option<&S> {
        Some(&self.running.get(key)?.state)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &S)> {
        self.running.iter().map(|(key, fetch)| (key, &fetch.state))
    }

    /// Sets the state of a fetch that the caller runs.
    pub(crate) fn set(&mut self, key: &K, state: S) {
        if let Some(fetch) = self.running.get_mut(key) {
            fetch.state = state;
        } else {
            self.running.insert(key.clone(), RunningFetch { state, end: Arc::default() });
        }
    }

    /// Sets the state of a fetch, and has the background task run it unless it is running already.
    pub(crate) fn enqueue(&mut self, key: &K, state: S) {
        if self.get(key).is_none() {
            self.queue.push((key.clone(), state.clone()));
            self.queued.notify_waiters();
        }
        self.set(key, state);
    }

    /// The fetches for the background task to start, and a future that completes when there are more.
    pub(crate) fn take_queue(&mut self) -> (Vec<(K, S)>, OwnedNotified) {
        (std::mem::take(&mut self.queue), Arc::clone(&self.queued).notified_owned())
    }

    /// A future that completes when this fetch ends. `None` if it is not running.
    pub(crate) fn completion(&self, key: &K) -> Option<OwnedNotified> {
        Some(Arc::clone(&self.running.get(key)?.end).notified_owned())
    }

    pub(crate) fn end(&mut self, key: &K) {
        if let Some(fetch) = self.running.remove(key) {
            fetch.end.notify_waiters();
        }
    }
}
