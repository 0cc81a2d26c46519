//! What monitors check and how they vote: a `Worker` at each monitor, and a `Tally` at the leader, which also counts
//! the reports of callers.
//!
//! This state is only in memory, so a new leader collects the votes anew. It never runs a probe, sends a request or
//! writes to the catalog. The tasks of the parent module do that, and pass in the results and the time.
//!
//! At a monitor, `worker` schedules the assigned targets, and collects their results as votes for the next report. At
//! the leader, `tally` receives the reports and assigns the targets. It has one `Poll` (`poll`) for each target, which
//! finds the majority and decides on a verdict. `callers` turns the reports of callers into votes, and decides for how
//! long these remove an instance. `traffic` holds the calls that sidecars have counted.

mod callers;
mod poll;
mod tally;
#[cfg(test)]
mod tests;
pub(super) mod traffic;
mod worker;

pub(crate) use callers::{Failure, Reporter, Suspect};
pub(crate) use poll::{OUTPUT_INTERVAL, RECOVERY};
pub(crate) use tally::Tally;
pub(crate) use worker::Worker;

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::store::OutageCache;
use lictor_config::MonitorConfig;
use lictor_core::view::View;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use traffic::{Summary, TrafficTable};

/// An agent's state for monitoring. Every agent has one; only a monitor uses the worker, and only the leader the tally.
#[derive(Debug, Default)]
pub struct Monitoring {
    config: Mutex<Arc<MonitorConfig>>,
    config_change: Notify,
    worker: Mutex<Worker>,
    tally: Mutex<Tally>,
    traffic: Mutex<TrafficTable>,
    outages: Mutex<OutageCache>,
}

impl Monitoring {
    pub fn configure(&self, config: MonitorConfig) {
        let mut current = lock(&self.config);
        if **current != config {
            *current = Arc::new(config);
            self.config_change.notify_waiters();
        }
    }

    /// The current monitor configuration, and a future that completes at its next change.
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

    /// Locks the traffic table, after resetting it if leadership has changed, and removing expired reports.
    pub(super) fn traffic(&self, view: &View, now: Instant) -> MutexGuard<'_, TrafficTable> {
        let mut table = lock(&self.traffic);
        table.advance(view, now);
        table
    }

    /// The sum of the traffic reports, cached or new. It is computed without the table's lock, so reports do not wait.
    pub(super) fn traffic_summary(&self, view: &View, now: Instant) -> Arc<Summary> {
        let mut table = self.traffic(view, now);
        if let Some(summary) = table.cached_summary(now) {
            return summary;
        }
        let (summary, reports) = table.begin_summary(now);
        drop(table);

        let summary = Arc::new(Summary { flows: traffic::add_up(&reports), ..summary });
        self.traffic(view, now).cache_summary(Arc::clone(&summary), now);
        summary
    }

    pub(crate) fn outages(&self) -> MutexGuard<'_, OutageCache> {
        lock(&self.outages)
    }

    /// At the leader, the number of targets by monitor and vote.
    pub fn vote_counts(&self, now: Instant) -> std::collections::BTreeMap<(Arc<str>, &'static str), usize> {
        self.tally().vote_counts(now)
    }
}
