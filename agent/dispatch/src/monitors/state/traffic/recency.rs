//! When the calls of a flow (one caller and target) last failed and succeeded, and whether the failures have stopped.

use super::StoredReport;
use lictor_base::time::Instant;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recency {
    /// When a call last got 5xx, or was undelivered or denied.
    failure: Option<Instant>,
    client_error: Option<Instant>,
    success: Option<Instant>,
    /// Whether a sidecar has reported failures without their age.
    is_unknown: bool,
    /// The longest interval of the reports.
    interval_ms: u32,
}

impl Recency {
    pub(super) fn add_failure(&mut self, stored: &StoredReport, age_ms: Option<u32>) {
        self.failure = self.failure.max(age_ms.map(|age| stored.time_of(age)));
        self.is_unknown |= age_ms.is_none();
        self.interval_ms = self.interval_ms.max(stored.interval.as_millis() as u32);
    }

    pub(super) fn add_client_error(&mut self, stored: &StoredReport, age_ms: Option<u32>) {
        self.client_error = self.client_error.max(age_ms.map(|age| stored.time_of(age)));
    }

    pub(super) fn add_success(&mut self, at: Option<Instant>) {
        self.success = self.success.max(at);
    }

    pub(super) fn add(&mut self, other: Self) {
        self.failure = self.failure.max(other.failure);
        self.is_unknown |= other.is_unknown;
        self.interval_ms = self.interval_ms.max(other.interval_ms);
    }

    pub(super) fn last_failure(&self) -> Option<Instant> {
        if self.is_unknown { None } else { self.failure.or(self.client_error) }
    }

    /// Whether calls have succeeded two report intervals after the last failure, plus a tenth for jitter. The successes
    /// may be another sidecar's, so two further reports of the failing one must have been due.
    pub(super) fn have_failures_stopped(&self) -> bool {
        let pause = Duration::from_millis(self.interval_ms.into()) * 22 / 10;
        !self.is_unknown
            && self.failure.zip(self.success).is_some_and(|(failure, success)| success.since(failure) >= pause)
    }
}
