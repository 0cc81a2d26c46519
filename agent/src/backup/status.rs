//! The state of a snapshot agent, from which it derives when a snapshot is due and which health to report. Times are
//! Unix milliseconds, since snapshot agents on different machines share them.

use lictor_api::http::wire::rfc3339;
use lictor_base::time::format_duration;
use lictor_catalog::model::Status as Health;
use std::time::Duration;

/// Snapshot times further in the future than this are ignored, so that a wrong clock cannot suspend all backups.
const CLOCK_SKEW_MS: u64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    interval: Duration,
    started_ms: u64,
    /// When the last successful save of any saver began.
    last_ms: Option<u64>,
    /// This saver holds the lock.
    pub(super) is_active: bool,
    /// Why this saver's last attempt failed. Cleared when any saver succeeds.
    pub(super) save_error: Option<String>,
    pub(super) directory_error: Option<String>,
    pub(super) retention_error: Option<String>,
    pub(super) lock_error: Option<String>,
}

/// How late a snapshot may be before it is overdue. Long enough for another saver to take over from a killed one.
pub(super) fn grace(interval: Duration) -> Duration {
    (interval / 4).clamp(Duration::from_secs(60), Duration::from_secs(15 * 60))
}

impl Status {
    pub(super) const fn new(interval: Duration, started_ms: u64) -> Self {
        Self {
            interval,
            started_ms,
            last_ms: None,
            is_active: false,
            save_error: None,
            directory_error: None,
            retention_error: None,
            lock_error: None,
        }
    }

    pub(super) fn last_ms(&self, now_ms: u64) -> Option<u64> {
        self.last_ms.filter(|last_ms| *last_ms <= now_ms + CLOCK_SKEW_MS)
    }

    /// Records the time of any saver's snapshot. Ignores older times, which a restore can put back into the lock.
    pub(super) fn note_snapshot(&mut self, at_ms: u64, now_ms: u64) {
        if at_ms <= now_ms + CLOCK_SKEW_MS && Some(at_ms) > self.last_ms(now_ms) {
            self.last_ms = Some(at_ms);
            self.save_error = None;
        }
    }

    /// The time until the next snapshot; zero if it is due.
    pub(super) fn due_in(&self, now_ms: u64) -> Duration {
        let due = self.last_ms(now_ms).map(|last_ms| Duration::from_millis(last_ms) + self.interval);
        due.unwrap_or_default().saturating_sub(Duration::from_millis(now_ms))
    }

    fn is_overdue(&self, now_ms: u64) -> bool {
        let due = match self.last_ms(now_ms) {
            Some(last_ms) => Duration::from_millis(last_ms) + self.interval,
            None => Duration::from_millis(self.started_ms),
        };
        Duration::from_millis(now_ms) > due + grace(self.interval)
    }

    /// The status and output of the "Saving Snapshots" check. A passing output omits times and whether this saver is
    /// active, since each change of the output is a write to the catalog.
    pub(super) fn health(&self, now_ms: u64) -> (Health, String) {
        let every = format_duration(self.interval);
        let last = match self.last_ms(now_ms) {
            Some(last_ms) => format!("the last backup is from {}", rfc3339(last_ms)),
            None => "no backup is known".to_owned(),
        };
        if let Some(error) = self.directory_error.as_ref().or(self.save_error.as_ref()) {
            return (Health::Critical, format!("this snapshot agent cannot save backups ({last}): {error}"));
        }
        if self.is_overdue(now_ms) {
            let cause = match &self.lock_error {
                Some(error) => error,
                None if self.is_active => "the current save has not finished; check the disk and the servers",
                None => "the holder of the lock does not save; check the active snapshot agent",
            };
            return (Health::Critical, format!("backup is overdue ({last}, one is due every {every}): {cause}"));
        }
        match self.lock_error.as_ref().or(self.retention_error.as_ref()) {
            Some(error) => (Health::Warning, error.clone()),
            None => (Health::Passing, format!("backups are on schedule: one every {every}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_schedule_follows_the_newest_plausible_snapshot() {
        let mut status = Status::new(HOUR, 100 * MINUTE);
        assert_eq!(status.due_in(100 * MINUTE), Duration::ZERO);
        for at in [70, 10, 5000] {
            status.note_snapshot(at * MINUTE, 100 * MINUTE);
        }
        assert_eq!(status.due_in(100 * MINUTE), HOUR / 2);
        assert_eq!(status.due_in(130 * MINUTE), Duration::ZERO);
        assert_eq!(status.due_in(20 * MINUTE), Duration::ZERO, "the clock was set back");
        status.note_snapshot(20 * MINUTE, 20 * MINUTE);
        assert_eq!(status.due_in(20 * MINUTE), HOUR);
    }

    #[test]
    fn an_overdue_backup_is_critical_at_every_saver() {
        let mut status = Status::new(HOUR, 0);
        assert_eq!(status.health(15 * MINUTE).0, Health::Passing);
        assert!(status.health(16 * MINUTE).1.starts_with("backup is overdue (no backup is known, "));
        status.note_snapshot(MINUTE, MINUTE);
        assert_eq!(status.health(76 * MINUTE), status.health(2 * MINUTE));
        for (is_active, cause) in [(false, "the holder of the lock does not save"), (true, "has not finished")] {
            status.is_active = is_active;
            let (health, output) = status.health(77 * MINUTE);
            assert_eq!(health, Health::Critical);
            assert!(output.contains("from 1970-01-01T00:01:00Z") && output.contains(cause), "{output}");
        }
    }

    #[test]
    fn a_failure_is_reported_until_a_newer_snapshot_exists() {
        let mut status = Status::new(HOUR, 0);
        status.note_snapshot(1, 1);
        status.save_error = Some("disk full".to_owned());
        status.note_snapshot(1, 2);
        assert_eq!(status.health(2).0, Health::Critical);
        status.note_snapshot(3, 3);
        assert_eq!(status.health(3).0, Health::Passing);
    }
}
