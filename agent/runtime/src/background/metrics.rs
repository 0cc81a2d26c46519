//! Closes each ten-second interval of the metrics.

use crate::handle::Handle;
use crate::os::clock;
use lictor_base::metrics::INTERVAL;
use std::sync::Arc;
use std::time::Duration;

/// Records the other servers' contact times each second, and ends an interval whenever the wall clock passes a multiple
/// of ten seconds, until the task is dropped.
pub(crate) async fn run(handle: Arc<Handle>) {
    const SECOND: u64 = 1000;
    let length = u64::try_from(INTERVAL.as_millis()).unwrap_or(u64::MAX);
    let step = if handle.facts.config.server { SECOND } else { length };
    let mut current = clock::unix_ms() / length;
    loop {
        tokio::time::sleep(Duration::from_millis(step - clock::unix_ms() % step)).await;
        handle.meter.record_contacts(&handle.view.load());
        let next = clock::unix_ms() / length;
        if next != current {
            current = next;
            handle.meter.turn(next * length);
        }
    }
}
