//! Whether this server gets the CPU when it needs it, judged by how late its ticks are.
//!
//! Time is counted in periods of a second or more, so that a pause is one period however long it lasts.

use lictor_base::time::Instant;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);
/// Shortest delay of a tick that is a stall. Less is usual on a busy machine; a CPU quota causes up to 100 ms.
const STALL_MIN: Duration = Duration::from_millis(25);
/// A period counts as stalled if stalls took at least `1 / STALLED_SHARE` of it.
const STALLED_SHARE: u32 = 3;
/// A period counts as late if all delays together took at least `1 / LATE_SHARE` of it.
const LATE_SHARE: u32 = 10;
/// Bit mask that selects the last ten periods.
const HISTORY: u16 = (1 << 10) - 1;
/// A server counts as starved of CPU time once this many of the last ten periods were stalled.
const STALLED_MIN: u32 = 8;
/// Starvation ends at this many stalled periods of the last ten. A prompt server has at most this many late ones.
const TOLERATED_PERIODS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct LatenessMonitor {
    /// The CPU time that the state machine has used since the last tick.
    work: Duration,
    period: Option<Period>,
    /// Which recent periods were `stalled` and which `late`: one bit for each, the newest in the lowest bit.
    stalled: u16,
    late: u16,
    is_starved: bool,
}

#[derive(Debug)]
struct Period {
    start: Instant,
    delays: Duration,
    stalls: Duration,
}

impl LatenessMonitor {
    pub(super) fn add_work(&mut self, work: Duration) {
        self.work += work;
    }

    pub(super) fn tick(&mut self, due: Instant, now: Instant) {
        let delay = now.since(due).saturating_sub(std::mem::take(&mut self.work));
        let period = self.period.get_or_insert(Period { start: due, delays: Duration::ZERO, stalls: Duration::ZERO });
        period.delays += delay;
        if delay >= STALL_MIN {
            period.stalls += delay;
        }
        let length = now.since(period.start);
        if length < PERIOD {
            return;
        }
        self.stalled = ((self.stalled << 1) | u16::from(period.stalls >= length / STALLED_SHARE)) & HISTORY;
        self.late = ((self.late << 1) | u16::from(period.delays >= length / LATE_SHARE)) & HISTORY;
        self.period = None;
        let stalled = self.stalled.count_ones();
        self.is_starved = stalled >= STALLED_MIN || (self.is_starved && stalled > TOLERATED_PERIODS);
    }

    pub(super) const fn is_starved(&self) -> bool {
        self.is_starved
    }

    /// Whether no recent period was late. Only then may the server sleep through ticks; otherwise it must measure each.
    pub(super) const fn is_punctual(&self) -> bool {
        self.late == 0
    }

    /// Whether this server has CPU time to spare. Far stricter than not being starved, so that servers under the same
    /// load never count as better than each other.
    pub(super) const fn is_prompt(&self) -> bool {
        self.late.count_ones() <= TOLERATED_PERIODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a server is starved, and whether it is prompt, after 20 s of ticks with this delay and work, in ms.
    fn judge(delay: u64, work: u64) -> (bool, bool) {
        let mut monitor = LatenessMonitor::default();
        let mut now = Instant(0);
        while now < Instant(0) + Duration::from_secs(20) {
            let due = now + Duration::from_millis(50);
            now = due + Duration::from_millis(delay);
            monitor.add_work(Duration::from_millis(work));
            monitor.tick(due, now);
        }
        (monitor.is_starved(), monitor.is_prompt())
    }

    #[test]
    fn only_long_waits_for_the_cpu_are_starvation() {
        assert_eq!(judge(2, 0), (false, true));
        assert_eq!(judge(20, 0), (false, false), "a busy machine");
        assert_eq!(judge(50, 5), (true, false), "a quota");
        assert_eq!(judge(300, 298), (false, true), "its own work");
    }
}
