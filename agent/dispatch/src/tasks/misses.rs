//! Tracks *misses*: look-ups from this node that keep finding no healthy instance. They are reported like dependencies,
//! and make a service that has lost its last instance a trouble. The leader discards those of names that never existed.

use lictor_base::time::Instant;
use lictor_catalog::model::{Attribution, Dependency, folded};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a caller's look-ups must keep finding no healthy instance before that is reported. This ignores a caller
/// that only notices the end of a job.
pub(super) const DELAY: Duration = Duration::from_secs(10);
/// Replaces `DELAY` for an HTTP client other than a sidecar. Prometheus watches a finished job for up to 30 s.
pub(super) const OBSERVER_DELAY: Duration = Duration::from_secs(35);
/// How often a failing look-up is reported again while its caller keeps repeating it.
const REPEAT: Duration = Duration::from_secs(30);
/// A failing look-up is forgotten when its caller has not repeated it for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Maximum number of failing look-ups in one report, and of those tracked for names that this agent never resolved.
const MISSES_MAX: usize = 256;

/// The look-ups that find no healthy instance, by their reporting delay and then by dependency. The delay keeps kinds
/// of clients apart: a reader of the catalog finds critical instances, and must not end the miss of a DNS client.
#[derive(Debug, Default)]
pub(super) struct Misses(BTreeMap<Duration, BTreeMap<Dependency, Miss>>);

#[derive(Debug)]
struct Miss {
    last_asked: Instant,
    /// The time from which another failing look-up causes a report.
    due: Instant,
    /// Since when the caller finds instances again.
    recovered: Option<Instant>,
    /// Counts the blocking queries that wait for the service: each holds a clone.
    waiters: Arc<()>,
}

impl Misses {
    /// Records a look-up that found no healthy instance. `was_resolved` exempts it from `MISSES_MAX`, so that mistyped
    /// names cannot crowd it out.
    pub(super) fn record(&mut self, dependency: Dependency, was_resolved: bool, delay: Duration, now: Instant) {
        let misses = self.0.entry(delay).or_default();
        if let Some(miss) = misses.get_mut(&dependency) {
            miss.last_asked = now;
            miss.recovered = None;
        } else if was_resolved || misses.len() < MISSES_MAX {
            misses.insert(
                dependency,
                Miss { last_asked: now, due: now + delay, recovered: None, waiters: Arc::default() },
            );
        }
    }

    /// Records a successful look-up. A miss ends only after `delay` of successes: a crashing instance may pass briefly.
    pub(super) fn record_hit(&mut self, dependency: &Dependency, delay: Duration, now: Instant) {
        if let Some(miss) = self.0.get_mut(&delay).and_then(|misses| misses.get_mut(dependency)) {
            miss.recovered.get_or_insert(now);
        }
    }

    /// Returns guards for a blocking query. While they live, the failing look-ups of `service` count as continuing.
    pub(super) fn hold(&self, service: &str) -> Vec<Arc<()>> {
        let service = folded(service);
        let of_service = self.0.values().flatten().filter(|(dependency, _)| *dependency.service == *service);
        of_service.map(|(_, miss)| Arc::clone(&miss.waiters)).collect()
    }

    /// Drops the misses that have ended, and returns those due for a report. A lost report is replaced by the next one.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Dependency> {
        for (delay, misses) in &mut self.0 {
            for miss in misses.values_mut().filter(|miss| Arc::strong_count(&miss.waiters) > 1) {
                miss.last_asked = now;
            }
            misses.retain(|_, miss| {
                now.since(miss.last_asked) < IDLE_MAX && miss.recovered.is_none_or(|since| now.since(since) < *delay)
            });
        }
        let is_due = |miss: &Miss| miss.recovered.is_none() && miss.last_asked >= miss.due;
        let due = self.0.values_mut().flatten().filter(|(_, miss)| is_due(miss));
        let mut report = Vec::new();
        for (dependency, miss) in due.take(MISSES_MAX) {
            miss.due = now + REPEAT;
            let by = Attribution::Miss(&dependency.by).encode();
            report.push(Dependency { by, service: dependency.service.clone() });
        }
        report
    }
}
