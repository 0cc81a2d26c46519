//! The leader records when a service is down for its callers, and when it recovers. The record outlasts the instances, so a
//! crash loop stays critical between its starts.

use super::dependencies::{INTERVAL, report};
use crate::host::{Host, sleep};
use crate::sync::Submitter;
use lictor_base::time::Instant;
use lictor_catalog::model::Dependency;
use lictor_catalog::store::OutageWatch;
use lictor_catalog::{Index, Outcome};
use lictor_core::effect::PushResult;
use std::time::Duration;

/// Limits the work on a busy leader.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Never returns.
pub(super) async fn run<H: Host>(host: &H) {
    let mut written = Vec::new();
    loop {
        let next_round = host.now() + host.now().until_tick(INTERVAL);
        let records = next_records(host, next_round).await;
        // A node at its limit of dependencies drops these rows, so they stay due.
        let is_new = !records.is_empty() && records != written;
        if is_new && report(host, records.clone(), Submitter::Leader).await == PushResult::Applied(Outcome::Done) {
            written = records;
            continue;
        }
        if records.is_empty() {
            written.clear();
        }
        sleep(host, next_round.since(host.now())).await;
    }
}

/// Examines each new state until the deadline, since an instance may live for less than a second.
async fn next_records<H: Host>(host: &H, deadline: Instant) -> Vec<Dependency> {
    if !host.view().leading {
        return Vec::new();
    }
    let watch = OutageWatch::new(&host.view().store);
    while !watch.is_empty() && host.now() < deadline {
        let examined = host.view().applied;
        let records = watch.due_records(&host.view().store, &mut host.state().monitoring().outages());
        if !records.is_empty() {
            return records;
        }
        sleep(host, BATCH_DELAY).await;
        host.reach(Index(examined.0 + 1), deadline).await;
    }
    Vec::new()
}
