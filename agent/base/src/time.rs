//! Points in time, and Go's notation of durations. The runtime (or the simulator) passes the time in; nothing here
//! reads a clock.

pub use lictor_notation::duration::{BadDuration, format_duration, parse_duration};

use std::ops::{Add, Sub};
use std::time::Duration;

/// A point in time on this process's monotonic clock, which counts suspended time: nanoseconds since a fixed start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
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

/// How durations are written, for the errors of files and arguments.
pub const NOTATION: &str = "write a number and a unit, such as \"10s\" or \"1h30m\"";

/// See `lictor_agent::malformed`.
#[cfg(feature = "malformed")]
pub mod malformed {
    use super::{format_duration, parse_duration};
    use crate::malformed::{Verdict, survives};

    /// A duration in Go's notation.
    #[doc(hidden)]
    pub fn duration(bytes: &[u8]) -> Verdict {
        let read = |bytes: &[u8]| parse_duration(str::from_utf8(bytes).unwrap_or_default());
        let span = read(bytes).map_err(|bad| bad.to_string())?;
        survives(&span, |span| format_duration(*span), read);
        Ok(())
    }
}
