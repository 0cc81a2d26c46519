//! What monitors check and how they vote: a `Worker` at each monitor, and a `Tally` at the leader, which also counts the
//! reports of callers.

mod callers;
mod poll;
mod tally;
#[cfg(test)]
mod tests;
mod worker;

pub(crate) use callers::Reporter;
pub(crate) use poll::{OUTPUT_INTERVAL, RECOVERY};
pub(crate) use tally::Tally;
pub(crate) use worker::Worker;

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_config::MonitorConfig;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Operators filter these lines by the module `agent.state`.
const LOG: &str = "lictor_api::state";

#[derive(Debug, Default)]
pub struct Monitoring {
    config: Mutex<Arc<MonitorConfig>>,
    config_change: Notify,
    worker: Mutex<Worker>,
    tally: Mutex<Tally>,
}

impl Monitoring {
    pub fn configure(&self, config: MonitorConfig) {
        let mut current = lock(&self.config);
        if **current != config {
            *current = Arc::new(config);
            self.config_change.notify_waiters();
        }
    }

    /// With a listener for its next change.
    pub(crate) fn config(&self) -> (Arc<MonitorConfig>, Notified<'_>) {
        let change = self.config_change.notified();
        (Arc::clone(&lock(&self.config)), change)
    }

    pub(crate) fn worker(&self) -> MutexGuard<'_, Worker> {
        lock(&self.worker)
    }

    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        lock(&self.tally)
    }

    /// At the leader, the number of targets by monitor and vote.
    pub fn vote_counts(&self, now: Instant) -> std::collections::BTreeMap<(Arc<str>, &'static str), usize> {
        self.tally().vote_counts(now)
    }
}
