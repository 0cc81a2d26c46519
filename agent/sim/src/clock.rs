//! A node's clock, with its own start and a small error of its rate.

use lictor_base::time::Instant;

/// Parts per billion.
const WHOLE: i128 = 1_000_000_000;

/// A simulated clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// What it shows at the world's time 0, in ns.
    pub start: u64,
    /// How much faster than the world it runs, in parts per billion.
    pub drift: i64,
}

impl Clock {
    /// Sets it, as a boot or the pause of a virtual machine does.
    #[cfg(test)]
    pub(super) fn set(&mut self, global: u64, shown: Instant) {
        self.start = self.start.wrapping_add(shown.0).wrapping_sub(self.at(global).0);
    }

    /// What it shows when the world's time is `global`.
    pub(crate) fn at(&self, global: u64) -> Instant {
        let shown =
            i128::from(self.start.cast_signed()) + i128::from(global) * (WHOLE + i128::from(self.drift)) / WHOLE;
        Instant(u64::try_from(shown).unwrap_or(u64::MAX))
    }

    /// The world's time at which the clock shows at least `local`.
    pub(crate) fn when(&self, local: Instant) -> u64 {
        let rate = WHOLE + i128::from(self.drift);
        let since = (i128::from(local.0) - i128::from(self.start.cast_signed())).max(0);
        u64::try_from((since * WHOLE + rate - 1) / rate + 1).unwrap_or(u64::MAX)
    }
}
