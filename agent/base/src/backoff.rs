//! Exponential backoff with jitter.

use crate::rng::Rng;
use std::time::Duration;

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
}
