//! Released names of methods.

use crate::checks::Checks;
use crate::{AntiEntropy, Key};
use lictor_base::time::Instant;
use std::sync::Arc;

impl AntiEntropy {
    /// Whether a service and its checks (the empty key: the node's own checks) have yet to reach the catalog.
    pub fn owes(&self, service: &Key) -> bool {
        self.is_pending(service)
    }
}

impl Checks {
    /// Makes a check due now, unless it is running already. `false` if it is of a kind that is never run.
    pub fn hasten(&mut self, now: Instant, key: &Arc<str>) -> bool {
        self.run_now(now, key)
    }
}
