//! Notices when this machine's date jumps.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

/// A larger drift between the wall clock and the boot clock from one observation to the next counts as a jump.
const JUMP_MS: u64 = 5_000;

/// When the date last jumped or was first observed, and the Unix time of `Instant(0)` in ms at the last observation.
#[derive(Debug, Default)]
pub(crate) struct DateMonitor(Mutex<Option<(Instant, u64)>>);

impl DateMonitor {
    /// Records the current date, and returns for how long it has advanced without a jump.
    pub(crate) fn steady_for(&self, now: Instant, unix_ms: u64) -> Duration {
        let mut last = lock(&self.0);
        let steady = last.filter(|(_, at_zero)| now.unix_ms(*at_zero).abs_diff(unix_ms) <= JUMP_MS);
        let since = steady.map_or(now, |(since, _)| since);
        *last = Some((since, now.unix_ms_at_zero(unix_ms)));
        now.since(since)
    }
}
