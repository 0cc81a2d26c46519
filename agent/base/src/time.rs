//! Points in time, and Go's notation of durations. The runtime (or the simulator) passes the time in; nothing here
//! reads a clock.

pub use lictor_notation::duration::{ParseDurationError, format_duration, parse_duration};

use std::ops::{Add, Sub};
use std::time::Duration;

/// A point in time on this process's monotonic clock, which counts suspended time: nanoseconds since a fixed start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The time until the clock's next multiple of `period`. Periodic tasks that sleep for it share one wake-up.
    #[doc(hidden)]
    #[must_use]
    pub fn until_tick(self, period: Duration) -> Duration {
        let period = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX).max(1);
        Duration::from_nanos(period - self.0 % period)
    }

    /// What a machine's clock shows at its boot: 20 years, so that it can express what happened before.
    #[doc(hidden)]
    pub const BOOT: Self = Self(20 * 365 * 86_400 * 1_000_000_000);

    /// The Unix time of `Instant(0)` in ms, if this is at `unix_ms`. It wraps around for dates before 1970.
    #[doc(hidden)]
    #[must_use]
    pub const fn unix_ms_at_zero(self, unix_ms: u64) -> u64 {
        unix_ms.wrapping_sub(self.0 / 1_000_000)
    }

    /// The inverse of [`Self::unix_ms_at_zero`].
    #[doc(hidden)]
    #[must_use]
    pub const fn unix_ms(self, at_zero: u64) -> u64 {
        (self.0 / 1_000_000).saturating_add_signed(at_zero.cast_signed())
    }

    /// Zero when `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// For a table that drops its older half.
pub fn median(times: impl Iterator<Item = Instant>) -> Instant {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// How durations are written, for the errors of files and arguments.
pub const NOTATION: &str = "write a number and a unit, such as \"10s\" or \"1h30m\"";

/// See `lictor_agent::malformed`.
#[doc(hidden)]
pub mod malformed {
    use super::{format_duration, parse_duration};
    use crate::malformed::{Verdict, assert_round_trip};

    /// A duration in Go's notation.
    #[doc(hidden)]
    pub fn duration(bytes: &[u8]) -> Verdict {
        let read = |bytes: &[u8]| parse_duration(str::from_utf8(bytes).unwrap_or_default());
        let span = read(bytes).map_err(|bad| bad.to_string())?;
        assert_round_trip(&span, |span| format_duration(*span), read);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_has_just_booted_in_1970_knows_ages_and_dates() {
        let (now, year) = (Instant::BOOT, Duration::from_secs(365 * 86_400));
        assert_eq!(now.since(now - year), year);
        for date in [5, 1_800_000_000_000] {
            assert_eq!((now + Duration::from_millis(7)).unix_ms(now.unix_ms_at_zero(date)), date + 7);
        }
    }
}
