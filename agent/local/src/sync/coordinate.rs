//! How often the node's network coordinate is written.

use super::AntiEntropy;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::Coordinate;
use std::time::Duration;

/// Maximum number of coordinates that all members together send per second (Consul's `SyncCoordinateRateTarget`).
const COORDINATES_PER_SECOND: u64 = 64;
/// Coordinates are sent at multiples of this period on the wall clock (Consul's `CoordinateUpdatePeriod`).
const COORDINATE_PERIOD: Duration = Duration::from_secs(5);

impl AntiEntropy {
    /// Updates the node's coordinate.
    pub fn set_coordinate(&mut self, now: Instant, coordinate: Coordinate) {
        self.coordinate = Some(coordinate);
        self.next_coordinate_sync.get_or_insert(now);
    }

    /// Interval between two writes of the coordinate, limited by [`COORDINATES_PER_SECOND`] for all members together.
    /// It ends at a multiple of [`COORDINATE_PERIOD`] on the wall clock, so that the writes of agents with accurate
    /// clocks share one append and one fsync.
    pub(super) fn coordinate_interval(&self, unix_ms: u64, rng: &mut Rng) -> Duration {
        let fair = Duration::from_secs(self.members as u64 / COORDINATES_PER_SECOND);
        let interval = self.options.coordinate_interval.max(fair);
        let period = COORDINATE_PERIOD.min(interval);
        let delay = interval + rng.span(interval.saturating_sub(period));
        let date = Instant(unix_ms.wrapping_mul(1_000_000)) + delay;
        delay + date.until_tick(period)
    }
}
