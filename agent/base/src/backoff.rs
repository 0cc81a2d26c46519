//! The retry policy: exponential backoff with jitter, stretched in large clusters.

use crate::rng::Rng;
use std::time::Duration;

/// Up to this many members, delays are not stretched.
pub const SMALL_CLUSTER: usize = 128;

/// The factor by which a cluster of this size lengthens delays: one more for each doubling beyond a small cluster.
pub const fn stretch(members: usize) -> u32 {
    1 + members.div_ceil(SMALL_CLUSTER).next_power_of_two().ilog2()
}

/// Delays that double up to a maximum. Each is shortened by up to half, so that agents do not retry in step.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { next: first, max }
    }

    pub fn set_max(&mut self, max: Duration) {
        self.next = self.next.min(max);
        self.max = max;
    }

    pub fn delay(&mut self, rng: &mut Rng) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay - rng.span(delay / 2)
    }

    /// As [`Backoff::delay`], for a retry that all `members` of a cluster may make at the same time.
    pub fn stretched_delay(&mut self, members: usize, rng: &mut Rng) -> Duration {
        self.delay(rng) * stretch(members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_by_one_step_when_the_cluster_doubles() {
        assert_eq!([0, 1, 128, 129, 256, 257, 1_000, 10_000].map(stretch), [1, 1, 1, 2, 2, 3, 4, 8]);
    }
}
