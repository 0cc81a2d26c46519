//! A node's clock, with its own start and a small error of its rate.

use lictor_base::time::Instant;

/// The rate of an exact clock, in parts per billion.
const BILLION: i128 = 1_000_000_000;

/// A simulated clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The clock's reading at the world's time 0, in ns.
    pub start: u64,
    /// How much faster than the world's time the clock runs, in parts per billion.
    pub drift: i64,
}

impl Clock {
    /// Sets the clock to read `shown` at the world's time `global`, as a boot or a virtual machine's pause does.
    #[cfg(test)]
    pub(super) fn set(&mut self, global: u64, shown: Instant) {
        self.start = self.start.wrapping_add(shown.0).wrapping_sub(self.at(global).0);
    }

    /// The clock's reading at the world's time `global`.
    pub(crate) fn at(&self, global: u64) -> Instant {
        let shown =
            i128::from(self.start.cast_signed()) + i128::from(global) * (BILLION + i128::from(self.drift)) / BILLION;
        Instant(u64::try_from(shown).unwrap_or(u64::MAX))
    }

    /// The world's time at which the clock shows at least `local`.
    pub(crate) fn when(&self, local: Instant) -> u64 {
        let rate = BILLION + i128::from(self.drift);
        let since = (i128::from(local.0) - i128::from(self.start.cast_signed())).max(0);
        u64::try_from((since * BILLION + rate - 1) / rate + 1).unwrap_or(u64::MAX)
    }
}
