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

/// Minimum time between two examinations of the catalog, which limits the work on a busy leader.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Writes the outages and recoveries of services while this server leads. Never returns.
pub(super) async fn run<H: Host>(host: &H) {
    let mut written = Vec::new();
    loop {
        let next_round = host.now() + host.now().until_tick(INTERVAL);
        let records = next_records(host, next_round).await;
        // Do not repeat the same write: a node at its limit of dependencies drops these rows, so they stay due.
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

/// Waits until `deadline` for outage or recovery records. Examines each state, as an instance may last under a second.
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
