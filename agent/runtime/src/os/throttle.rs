//! A rate limit for log lines that unauthenticated peers can cause.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(60);

/// Logs like the `tracing` macro of that name, within a rate limit for this call site.
macro_rules! throttled {
    ($level:ident, $($arguments:tt)+) => {{
        static THROTTLE: $crate::os::throttle::Throttle<10> = $crate::os::throttle::Throttle::new();
        if let Some(count) = THROTTLE.admit($crate::os::clock::now()) {
            tracing::$level!(suppressed = (count > 0).then_some(count), $($arguments)+);
        }
    }};
}
pub(crate) use throttled;

/// Allows `LINES_MAX` log lines a minute. Holds the end of the current window, and the number of lines in it.
#[derive(Debug, Default)]
pub(crate) struct Throttle<const LINES_MAX: u64>(Mutex<(Instant, u64)>);

impl<const LINES_MAX: u64> Throttle<LINES_MAX> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new((Instant(0), 0)))
    }

    /// If a line may be written, the number of lines that were suppressed before it.
    pub(crate) fn admit(&self, now: Instant) -> Option<u64> {
        let (end, lines) = &mut *lock(&self.0);
        if now >= *end {
            *end = now + WINDOW;
            return Some(std::mem::replace(lines, 1).saturating_sub(LINES_MAX));
        }
        *lines += 1;
        (*lines <= LINES_MAX).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_window_reports_what_was_suppressed() {
        let throttle = Throttle::<10>::new();
        assert_eq!((0..25).filter_map(|_| throttle.admit(Instant(1))).count(), 10);
        assert_eq!(throttle.admit(Instant(1) + WINDOW), Some(15));
        assert_eq!(throttle.admit(Instant(1) + WINDOW), Some(0));
    }
}
