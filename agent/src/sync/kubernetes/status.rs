//! The sync's readiness probe and Prometheus metrics.

use http::StatusCode;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(super) struct Status {
    pub(super) ready: Metric,
    pub(super) active: Metric,
    pub(super) instances: Metric,
    pub(super) problems: Metric,
    pub(super) transactions: Metric,
    pub(super) failures: Metric,
}

#[derive(Default)]
pub(super) struct Metric(AtomicU64);

impl Metric {
    pub(super) fn set(&self, value: impl Into<usize>) {
        self.0.store(value.into() as u64, Relaxed);
    }

    pub(super) fn increment(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

impl Status {
    pub(super) fn page(&self, path: &str) -> Option<(StatusCode, String)> {
        match path {
            "/ready" if self.ready.get() > 0 => Some((StatusCode::OK, "ready\n".to_owned())),
            "/ready" => Some((StatusCode::SERVICE_UNAVAILABLE, "not ready; the log says why\n".to_owned())),
            "/metrics" => Some((StatusCode::OK, self.metrics())),
            _ => None,
        }
    }

    /// Sets all gauges to zero, for the time between two sessions.
    pub(super) fn reset(&self) {
        for gauge in [&self.ready, &self.active, &self.instances, &self.problems] {
            gauge.set(0_usize);
        }
    }

    fn metrics(&self) -> String {
        let metrics = [
            ("ready", "gauge", "1 while the sync works, or could take over.", &self.ready),
            ("active", "gauge", "1 while the sync holds the lock.", &self.active),
            ("instances", "gauge", "Instances on the active sync's node.", &self.instances),
            ("problems", "gauge", "Problems of single Services and namespaces.", &self.problems),
            ("transactions_total", "counter", "Transactions sent to the catalog.", &self.transactions),
            ("failures_total", "counter", "Failures to read Kubernetes or to write the catalog.", &self.failures),
        ];
        let lines = metrics.map(|(name, kind, help, metric)| {
            let name = format!("lictor_sync_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {}\n", metric.get())
        });
        lines.concat()
    }
}
