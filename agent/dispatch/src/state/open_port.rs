//! The callers that this server serves only because its cluster is below the feature level that requires credentials.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// More would not fit into a condition.
const CALLERS_MAX: usize = 64;
const NAME_MAX: usize = 128;
/// Longer than an agent needs to restart.
const MEMORY: Duration = Duration::from_secs(20);

/// By name, with the time at which each was last seen.
#[derive(Debug, Default)]
pub(crate) struct UnprovedCallers(Mutex<BTreeMap<String, Instant>>);

impl UnprovedCallers {
    pub(crate) fn note(&self, name: &str, now: Instant) {
        let name = &name[..name.floor_char_boundary(NAME_MAX)];
        let mut callers = lock(&self.0);
        if let Some(last_seen) = callers.get_mut(name) {
            *last_seen = now;
        } else if callers.len() < CALLERS_MAX {
            callers.insert(name.to_owned(), now);
        }
    }

    pub(crate) fn recent(&self, now: Instant) -> Vec<String> {
        let mut callers = lock(&self.0);
        callers.retain(|_, last_seen| now.since(*last_seen) < MEMORY);
        callers.keys().cloned().collect()
    }
}
