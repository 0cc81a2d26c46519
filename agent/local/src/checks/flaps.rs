//! Recognises checks whose status keeps changing.
//!
//! As for routes that flap (RFC 2439), each change adds one to a penalty, which halves with time. Above one limit the
//! check is flapping, until the penalty falls below another.

use lictor_base::time::Instant;
use lictor_catalog::Status;
use std::time::Duration;

/// Penalty at which a check starts flapping.
const FLAPPING_THRESHOLD: f64 = 2.5;
/// Penalty below which a check stops flapping.
const STEADY_THRESHOLD: f64 = 1.0;
/// Maximum penalty, so that a check stops flapping at most two half-lives after its last change.
const PENALTY_MAX: f64 = 4.0;

/// The recent changes of one check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Flaps {
    penalty: f64,
    at: Instant,
    last: Option<Status>,
    /// The worst status since the check was last steady.
    worst: Status,
    flapping: bool,
}

impl Flaps {
    /// Counts a result. Returns the worst recent status if the check is flapping.
    pub(crate) fn count(&mut self, now: Instant, status: Status, half_life: Duration) -> Option<Status> {
        self.penalty = self.penalty_at(now, half_life);
        self.at = now;
        if self.last.replace(status).is_some_and(|last| last != status) {
            self.penalty = (self.penalty + 1.0).min(PENALTY_MAX);
        }
        self.flapping = self.penalty >= if self.flapping { STEADY_THRESHOLD } else { FLAPPING_THRESHOLD };
        self.worst = if self.penalty >= STEADY_THRESHOLD { self.worst.max(status) } else { status };
        self.flapping.then_some(self.worst)
    }

    /// Whether the check is flapping at this time, which may be long after its last result.
    pub(crate) fn is_flapping_at(&self, now: Instant, half_life: Duration) -> bool {
        self.flapping && self.penalty_at(now, half_life) >= STEADY_THRESHOLD
    }

    fn penalty_at(&self, now: Instant, half_life: Duration) -> f64 {
        self.penalty * (-now.since(self.at).as_secs_f64() / half_life.as_secs_f64()).exp2()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damping_ends_two_half_lives_after_the_last_change() {
        let mut flaps = Flaps::default();
        let mut count =
            |second: u64, status| flaps.count(Instant(second * 1_000_000_000), status, Duration::from_secs(60));
        (0..=30).for_each(|second| _ = count(second, if second % 2 == 0 { Status::Passing } else { Status::Critical }));
        assert_eq!([count(149, Status::Passing), count(151, Status::Passing)], [Some(Status::Critical), None]);
    }

    #[test]
    fn a_check_that_alternates_is_flapping_until_it_was_steady_for_a_while() {
        let mut flaps = Flaps::default();
        let half_life = Duration::from_secs(60);
        let mut at = |second: u64, status| flaps.count(Instant(0) + Duration::from_secs(second), status, half_life);
        let good = Status::Passing;
        let odd = Status::Warning;
        assert_eq!([at(0, good), at(10, odd), at(20, good), at(30, odd)], [None, None, None, Some(odd)]);
        assert!((4..60).all(|turn| at(turn * 10, if turn % 2 == 0 { good } else { odd }) == Some(odd)));
        let steady = (60..200).find(|turn| at(turn * 10, good).is_none()).expect("it ends");
        assert!((71..=73).contains(&steady), "after {} s", (steady - 59) * 10);
        assert_eq!(at(3000, Status::Critical), None, "one change is none too many");
    }
}
