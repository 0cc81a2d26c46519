//! The only place that reads a clock.

use lictor_base::time::Instant;
#[cfg(unix)]
use nix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Now, on the clock that keeps running while the machine is suspended: a lease must expire even then.
#[cfg(unix)]
pub fn now() -> Instant {
    #[cfg(target_os = "linux")]
    let id = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    let id = ClockId::CLOCK_MONOTONIC;
    clock_gettime(id).map_or(Instant::BOOT, |time| {
        let seconds = u64::try_from(time.tv_sec()).unwrap_or_default();
        let nanos = u64::try_from(time.tv_nsec()).unwrap_or_default();
        Instant(Instant::BOOT.0 + seconds * 1_000_000_000 + nanos)
    })
}

/// Now, on a clock that keeps running while the machine is suspended.
#[cfg(windows)]
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the clock")]
pub fn now() -> Instant {
    // The tick count starts at the boot, but only the performance counter is precise.
    static START: std::sync::LazyLock<(Instant, std::time::Instant)> = std::sync::LazyLock::new(|| {
        (Instant::BOOT + Duration::from_millis(winsafe::GetTickCount64()), std::time::Instant::now())
    });
    START.0 + START.1.elapsed()
}

/// The CPU time that this thread has used. Unlike [`now`], it costs a system call.
#[cfg(unix)]
pub(crate) fn thread_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(windows)]
pub(crate) fn thread_time() -> Duration {
    let duration = |time: winsafe::FILETIME| {
        Duration::from_nanos((u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime)) * 100)
    };
    let times = winsafe::HTHREAD::GetCurrentThread().GetThreadTimes();
    times.map_or(Duration::ZERO, |(_, _, kernel, user)| duration(kernel) + duration(user))
}

/// The Unix time of `Instant(0)` in ms.
pub(crate) fn unix_ms_at_zero() -> u64 {
    now().unix_ms_at_zero(unix_ms())
}

/// Milliseconds since 1970. Only for values that leave the process; no timeout depends on it.
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The time left until the deadline.
pub(crate) fn time_until(deadline: Instant) -> Duration {
    deadline.since(now())
}
