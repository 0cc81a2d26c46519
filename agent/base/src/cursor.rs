//! The position of a loop of blocking queries.

use crate::backoff::Backoff;
use crate::rng::Rng;
use std::time::Duration;

/// The delay between queries. It limits their rate while a result changes constantly, or a server does not block.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// The delay after a response without an index, which cannot be used to block.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Decides which index the next query waits on, and the delay before it.
#[derive(Clone, Debug)]
pub struct Cursor {
    index: Option<u64>,
    delay: Duration,
    first_backoff: Backoff,
    backoff: Backoff,
    has_failed: bool,
}

impl Cursor {
    pub const fn new(backoff: Backoff) -> Self {
        Self { index: None, delay: Duration::ZERO, first_backoff: backoff, backoff, has_failed: false }
    }

    /// The index to wait on; `None` if the next query must not block.
    pub const fn index(&self) -> Option<u64> {
        self.index
    }

    /// The delay before the next query.
    pub const fn delay(&self) -> Duration {
        self.delay
    }

    /// Records a response. Returns whether it follows an outage or has a lower index, as after a restore.
    pub fn advance(&mut self, index: Option<u64>) -> bool {
        // An index of 0 never blocks.
        let index = index.map(|index| index.max(1));
        let index_went_back = index.is_some() && index < self.index;
        self.index = index;
        self.delay = if index.is_some() { QUERY_INTERVAL } else { POLL_INTERVAL };
        self.backoff = self.first_backoff;
        std::mem::take(&mut self.has_failed) || index_went_back
    }

    /// Records a failure. The next query does not block, since the next server may have a lower index, as in a rebuilt
    /// cluster.
    pub fn fail(&mut self, rng: &mut Rng) {
        self.has_failed = true;
        self.index = None;
        self.delay = self.backoff.delay(rng);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn no_response_makes_the_loop_spin() {
        let mut cursor = Cursor::new(Backoff::new(SECOND, SECOND));
        for (index, next) in [(Some(0), Some(1)), (Some(7), Some(7)), (Some(7), Some(7)), (None, None)] {
            assert!(!cursor.advance(index));
            assert_eq!(cursor.index(), next);
            assert!(cursor.delay() >= QUERY_INTERVAL);
        }
    }

    #[test]
    fn an_outage_and_a_lower_index_are_reported_once() {
        let mut cursor = Cursor::new(Backoff::new(SECOND, SECOND * 8));
        assert_eq!([9, 4, 5].map(|index| cursor.advance(Some(index))), [false, true, false]);
        (0..3).for_each(|_| cursor.fail(&mut Rng::new(1)));
        assert!(cursor.index().is_none() && cursor.delay() >= SECOND * 2);
        assert_eq!([6, 7].map(|index| cursor.advance(Some(index))), [true, false]);
        cursor.fail(&mut Rng::new(1));
        assert!(cursor.delay() <= SECOND);
    }
}
