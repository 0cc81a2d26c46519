//! Picks the same state on every replica without an entry in the log: the last one up to a given log time.

use lictor_base::time::Instant;
use lictor_catalog::Store;
use std::time::Duration;

/// How far in the future the leader sets the sample's log time, so that its request arrives before any later entry.
pub(super) const LEAD_TIME: Duration = Duration::from_secs(1);
/// How long after a request the log counts as idle, if no later entry has come.
const IDLE_AFTER: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Sampler {
    /// The requested log time in ms, and when the request arrived.
    request: Option<(u64, Instant)>,
    sample: Option<Store>,
}

impl Sampler {
    pub(super) const fn request(&mut self, time_ms: u64, now: Instant) {
        self.request = Some((time_ms, now));
    }

    /// Samples `store` if the entry that is about to be applied, of log time `entry_ms`, is past the requested time.
    pub(super) fn before_entry(&mut self, entry_ms: u64, store: &Store) {
        if self.request.take_if(|(time_ms, _)| entry_ms > *time_ms).is_some() {
            self.sample = Some(store.clone());
        }
    }

    /// Takes the sample. If the log has stayed idle, that is `current`: the store, given only if it is up to date.
    pub(super) fn take(&mut self, current: Option<&Store>, now: Instant) -> Option<Store> {
        let is_idle = self.request.take_if(|(_, at)| current.is_some() && now.since(*at) >= IDLE_AFTER).is_some();
        if is_idle { current.cloned() } else { self.sample.take() }
    }
}
