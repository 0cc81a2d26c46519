//! Notices that this process was paused. Requests have then waited in its sockets, where their deadlines did not run.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

/// A gap between two ticks above this counts as a pause. An agent gives up a silent connection a little later.
const GAP_MAX: Duration = Duration::from_secs(5);
/// How long after a pause the process is assumed to be reading requests that arrived during it.
const BACKLOG_TIME: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct PauseMonitor(Mutex<Ticks>);

#[derive(Debug, Default)]
struct Ticks {
    last: Option<Instant>,
    backlog_until: Instant,
}

impl Ticks {
    fn is_overdue(&self, now: Instant) -> bool {
        self.last.is_some_and(|last| now.since(last) > GAP_MAX)
    }
}

impl PauseMonitor {
    pub(crate) fn tick(&self, now: Instant) {
        let mut ticks = lock(&self.0);
        if ticks.is_overdue(now) {
            ticks.backlog_until = now + BACKLOG_TIME;
        }
        ticks.last = Some(now);
    }

    /// Whether a request that is read now may have waited through a pause.
    pub(crate) fn has_backlog(&self, now: Instant) -> bool {
        let ticks = lock(&self.0);
        ticks.is_overdue(now) || now < ticks.backlog_until
    }
}
