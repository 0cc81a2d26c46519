//! The leader's timers for instances without an agent: when a TTL expires, and when a critical instance is removed.
//!
//! Nothing here is replicated, so a heartbeat that changes no status writes nothing. Only silence that this leader has
//! observed counts. A new term and a restore restart every TTL. During a pause, or without a quorum, the timers stand still.

use crate::monitors::state::{OUTPUT_INTERVAL, RECOVERY};
use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, folded};
use lictor_catalog::shared_node::{SHARED_NODE, Timeout};
use lictor_catalog::store::SharedNodeVersion;
use lictor_catalog::{Check, Index, Service, Status, Store};
use lictor_core::view::View;
use lictor_local::checks::{DEREGISTER_AFTER_MIN, ttl_expired};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A gap between two observations above this counts as a pause, during which heartbeats may have waited in sockets.
const GAP_MAX: Duration = Duration::from_secs(1);
/// After how long an expiry is proposed again, if the catalog lacks it.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a critical instance stays registered without evidence that others of its service reach the servers.
const UNCONFIRMED_FAILURE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of decisions of one kind in an entry of the log.
const BATCH_MAX: usize = 256;

pub(crate) type Decision = (CheckId, Index, Timeout);

#[derive(Debug, Default)]
pub(crate) struct Timeouts {
    /// The epoch of the leadership, and the last restore.
    term: (u64, Option<u64>),
    version: SharedNodeVersion,
    observed: Instant,
    /// The end of the last pause.
    resumed: Instant,
    /// The total duration of all pauses. The times in the fields below are behind the clock by this much.
    paused: Duration,
    /// When the last heartbeat of any instance has arrived.
    heard: Option<Instant>,
    /// The TTL timers. They, `queue`, `failures` and `proposed` identify a check by its lowercase ID.
    ttls: BTreeMap<Arc<str>, Ttl>,
    queue: BTreeSet<(Instant, Arc<str>)>,
    failures: BTreeMap<Arc<str>, Failure>,
    /// The checks for which a decision is on its way to the log.
    proposed: BTreeSet<Arc<str>>,
}

#[derive(Debug)]
struct Ttl {
    check: Arc<Check>,
    span: Duration,
    /// When the TTL expires, which is also the check's key in `queue`; `None` once the catalog has the expiry.
    deadline: Option<Instant>,
    heard: Option<Instant>,
    written: Instant,
}

/// A critical check.
#[derive(Debug)]
struct Failure {
    check: Arc<Check>,
    since: Instant,
    /// Since when a healthy instance of the same service has shown that the servers are reachable.
    confirmed: Option<Instant>,
}

impl Failure {
    const fn new(check: Arc<Check>, since: Instant) -> Self {
        Self { check, since, confirmed: None }
    }
}

impl Timeouts {
    /// How often the timers are observed. The leader may have run for this long before a pause.
    pub(crate) const INTERVAL: Duration = Duration::from_millis(250);

    pub(crate) fn is_empty(&self) -> bool {
        self.ttls.is_empty() && self.failures.is_empty()
    }

    /// Updates the timers from the catalog, and accounts for pauses. The cost grows only with the number of changes.
    pub(crate) fn observe(&mut self, view: &View, now: Instant) {
        let term = (view.epoch, view.store.last_restore());
        if self.term != term || !view.leading {
            *self = Self { term, observed: now, resumed: now, ..Self::default() };
        }
        if !view.leading {
            return;
        }

        let gap = now.since(std::mem::replace(&mut self.observed, now));
        if gap > GAP_MAX || view.is_outdated(now) {
            let unconfirmed = if view.is_outdated(now) { view.age(now) } else { Duration::ZERO };
            self.paused += gap.saturating_sub(Self::INTERVAL).max(unconfirmed).min(now.since(self.resumed));
            self.resumed = now;
        }

        let now = now - self.paused;
        let version = view.store.shared_node_version();
        let old = std::mem::replace(&mut self.version, version.clone());
        for (key, check) in version.changed_checks(&old) {
            self.update_ttl(key, check, now);
            self.update_failure(key, check, now);
        }
    }

    fn update_ttl(&mut self, key: &Arc<str>, check: Option<&Arc<Check>>, now: Instant) {
        let span = check.and_then(|check| check.ttl());
        if let Some((ttl, check)) = self.ttls.get_mut(key).zip(check)
            && (ttl.check.create_index, Some(ttl.span)) == (check.create_index, span)
        {
            ttl.check = Arc::clone(check);
            ttl.written = now;
            // The catalog's own routes can make an expired check pass, too.
            if ttl.deadline.is_none() && check.status != Status::Critical {
                self.start_again(&check.id, now);
            }
            return;
        }
        self.schedule(key, None);
        self.ttls.remove(key);
        if let Some((check, span)) = check.cloned().zip(span) {
            let ttl = Ttl { check, span, deadline: None, heard: None, written: now };
            self.ttls.insert(Arc::clone(key), ttl);
            self.schedule(key, Some(now + span));
        }
    }

    fn update_failure(&mut self, key: &Arc<str>, check: Option<&Arc<Check>>, now: Instant) {
        let old = self.failures.remove(key);
        let Some(check) = check.filter(|check| check.status == Status::Critical && check.has_private_definition())
        else {
            return;
        };
        let failure = match old.filter(|old| old.check.create_index == check.create_index) {
            Some(old) => Failure { check: Arc::clone(check), ..old },
            None => Failure::new(Arc::clone(check), now),
        };
        self.failures.insert(Arc::clone(key), failure);
    }

    fn schedule(&mut self, key: &Arc<str>, deadline: Option<Instant>) {
        let Some(ttl) = self.ttls.get_mut(key) else { return };
        if let Some(old) = std::mem::replace(&mut ttl.deadline, deadline) {
            self.queue.remove(&(old, Arc::clone(key)));
        }
        self.queue.extend(deadline.map(|deadline| (deadline, Arc::clone(key))));
    }

    /// Restarts the timers of a check that is registered again, which shows that its application runs.
    pub(crate) fn restart(&mut self, id: &CheckId, now: Instant) {
        self.start_again(id, now - self.paused);
    }

    fn start_again(&mut self, id: &CheckId, now: Instant) {
        let key = id.folded();
        self.schedule(&key, self.ttls.get(&key).map(|ttl| now + ttl.span));
        if let Some(failure) = self.failures.get_mut(&key) {
            *failure = Failure::new(Arc::clone(&failure.check), now);
        }
    }

    /// Restarts a TTL. Returns whether the heartbeat must be written.
    pub(crate) fn heartbeat(&mut self, id: &CheckId, status: Status, output: &str, now: Instant) -> bool {
        let now = now - self.paused;
        let key = id.folded();
        let Some(ttl) = self.ttls.get_mut(&key) else { return true };
        ttl.heard = Some(now);
        self.heard = Some(now);
        let is_output_due = ttl.check.output.is_empty() || now.since(ttl.written) >= OUTPUT_INTERVAL;
        let needs_write = ttl.check.status != status || (ttl.check.output != output && is_output_due);
        let deadline = now + ttl.span;
        self.schedule(&key, Some(deadline));
        needs_write
    }

    /// Whether an expiry or removal of this check is being written. It would undo a request, which must therefore wait.
    pub(crate) fn is_proposed(&self, id: &CheckId) -> bool {
        self.proposed.contains(&*folded(id))
    }

    /// Notes that the write of the proposed expiries and removals has ended.
    pub(crate) fn finish_proposal(&mut self) {
        self.proposed.clear();
    }

    /// The checks whose TTL is over, unless the catalog says so already.
    pub(crate) fn due_expiries(&mut self, now: Instant) -> Vec<Decision> {
        let now = now - self.paused;
        let mut decisions = Vec::new();
        while decisions.len() < BATCH_MAX
            && let Some((_, key)) = self.queue.first().filter(|(deadline, _)| *deadline <= now).cloned()
            && let Some(ttl) = self.ttls.get_mut(&key)
        {
            let output = ttl_expired(&ttl.check.output);
            let deadline = if ttl.check.status == Status::Critical && ttl.check.output == output {
                None
            } else {
                self.proposed.insert(Arc::clone(&key));
                decisions.push((ttl.check.id.clone(), ttl.check.modify_index, Timeout::Expiry(output)));
                Some(now + RETRY_INTERVAL)
            };
            self.schedule(&key, deadline);
        }
        decisions
    }

    /// The instances that have been critical for too long. Most applications never register again, so an outage of the
    /// load balancer must not remove them: another instance of the service must have been well for a while.
    pub(crate) fn due_removals(
        &mut self,
        store: &Store,
        default_limit: Option<Duration>,
        now: Instant,
    ) -> Vec<Decision> {
        let now = now - self.paused;
        let mut failures = std::mem::take(&mut self.failures);
        let mut successes = BTreeMap::new();
        let mut decisions = Vec::new();

        for (key, failure) in &mut failures {
            let check = Arc::clone(&failure.check);
            let Some(limit) = removal_limit(store, &check, default_limit) else {
                // The time in maintenance does not count.
                failure.since = now;
                continue;
            };

            let witnesses = (check.service_name.folded(), self.ttls.contains_key(key));
            let success = *successes
                .entry(witnesses)
                .or_insert_with_key(|(service, by_heartbeat)| self.last_success(store, service, *by_heartbeat, now));
            let is_protected = store.protects_subject_of(&check);
            let is_confirmed = success >= Some(failure.since) && !is_protected;
            failure.confirmed = is_confirmed.then(|| failure.confirmed.unwrap_or(now));
            let recovery = RECOVERY.max(self.ttls.get(key).map_or(check.interval, |ttl| ttl.span));
            let has_had_time = failure.confirmed.is_some_and(|since| now.since(since) >= recovery);

            let age = now.since(failure.since);
            if age >= limit && !is_protected && (has_had_time || age >= UNCONFIRMED_FAILURE_MAX) {
                decisions.push((check.id.clone(), check.modify_index, Timeout::Removal));
            }
        }

        self.failures = failures;
        decisions.truncate(BATCH_MAX);
        self.proposed.extend(decisions.iter().map(|(check, ..)| check.folded()));
        decisions
    }

    /// When an instance of the service last passed its own checks. With `by_heartbeat`, only instances with a TTL check
    /// count, since only they show that heartbeats arrive. For a service with a minimum of 0, any service's instances
    /// count.
    fn last_success(&self, store: &Store, service: &str, by_heartbeat: bool, now: Instant) -> Option<Instant> {
        let of_check = |check: &Arc<Check>| match self.ttls.get(&*folded(&check.id)) {
            _ if check.status == Status::Critical => None,
            Some(ttl) => ttl.heard,
            None => Some(now),
        };
        let of_instance = |instance: &Arc<Service>| {
            let checks = store.shared_checks(&instance.id).iter().filter(|check| check.has_private_definition());
            let is_witness = !by_heartbeat || checks.clone().any(|check| check.ttl().is_some());
            if is_witness { checks.map(of_check).min().flatten() } else { None }
        };

        if !store.is_optional(service) {
            return store.shared_instances(service).filter_map(of_instance).max();
        }
        let passes_tests =
            !by_heartbeat && store.services_of(SHARED_NODE).any(|instance| of_instance(instance) == Some(now));
        if passes_tests { Some(now) } else { self.heard }
    }
}

/// How long a check may be critical before its instance is removed. As at an agent, `default` applies to an instance
/// that has no limit of its own, and is not in maintenance.
fn removal_limit(store: &Store, check: &Check, default: Option<Duration>) -> Option<Duration> {
    let own = |check: &Check| Some(check.definition.as_ref()?.deregister_after).filter(|limit| !limit.is_zero());
    let takes_default = || {
        store.check(SHARED_NODE, &CheckId::maintenance_of(&check.service_id)).is_none()
            && store.shared_checks(&check.service_id).iter().all(|other| own(other).is_none())
    };
    let limit = own(check).or_else(|| if default.is_some() && takes_default() { default } else { None });
    limit.map(|limit| limit.max(DEREGISTER_AFTER_MIN))
}

#[cfg(test)]
mod tests;
