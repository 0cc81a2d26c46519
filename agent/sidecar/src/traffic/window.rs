//! The calls of about the last minute, and the report that describes them.

use super::calls::{Calls, Refusal, Refusals};
use crate::balancer::Averages;
use crate::upstream::Upstream;
use lictor_base::time::Instant;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The window is at least this long. With periods of about 10 s, that makes a minute.
const LENGTH_MIN: Duration = Duration::from_secs(55);
const TARGETS_MAX: usize = 200;
const INSTANCES_MAX: usize = 3;

/// The callee in a row of the report. The default value groups all requested names that never had an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    service: String,
    subset: Option<String>,
    datacenter: Option<String>,
}

/// What was counted between two reports.
pub(super) struct Period {
    targets: BTreeMap<Target, (Calls, Vec<Averages>)>,
    refusals: Refusals,
}

impl Period {
    pub(super) const fn new(refusals: Refusals) -> Self {
        Self { targets: BTreeMap::new(), refusals }
    }

    /// Takes the upstream's counts.
    pub(super) fn collect(&mut self, upstream: &Upstream) {
        let calls = upstream.take_calls();
        if calls.total() == 0 {
            return;
        }
        let spec = upstream.current_spec();
        let target = if upstream.is_known() {
            Target { service: spec.service, subset: spec.tag, datacenter: spec.datacenter }
        } else {
            Target::default()
        };

        let (sum, instances) = self.targets.entry(target).or_default();
        sum.add(&calls);
        instances.extend(upstream.averages());
        // Rounded, so that a stray error does not rank an instance before a slow one.
        instances.sort_by_key(|instance| Reverse(((instance.error_share * 10.0).round() as u8, instance.latency)));
        instances.truncate(INSTANCES_MAX);
        instances.shrink_to_fit();
    }
}

/// The recent periods.
pub(super) struct Window {
    start: Instant,
    /// The periods, each with its end time, oldest first.
    periods: VecDeque<(Period, Instant)>,
}

/// The calls to one target in the whole window.
#[derive(Default)]
struct Row<'a> {
    calls: Calls,
    /// Whether most calls were delivered in the last period that had any.
    has_recovered: bool,
    /// The end of the last period in which a call has not failed.
    last_success: Option<Instant>,
    instances: &'a [Averages],
}

impl Window {
    pub(super) const fn new(start: Instant) -> Self {
        Self { start, periods: VecDeque::new() }
    }

    pub(super) fn push(&mut self, period: Period, now: Instant) {
        self.periods.push_back((period, now));
        while let Some((_, end)) = self.periods.front().filter(|(_, end)| now.since(*end) >= LENGTH_MIN) {
            self.start = *end;
            self.periods.pop_front();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.periods.iter().all(|(period, _)| period.targets.is_empty() && period.refusals.sources.is_empty())
    }

    /// The body of a report.
    pub(super) fn report(&self, service: &str, id: &str, is_mesh: bool, interval: Duration) -> Value {
        let mut rows: BTreeMap<_, Row<'_>> = BTreeMap::new();
        let mut refusals = Refusals::default();
        for (period, end) in &self.periods {
            refusals.add(&period.refusals);
            for (target, (calls, instances)) in &period.targets {
                let row = rows.entry(target).or_default();
                row.calls.add(calls);
                row.has_recovered = 2 * calls.undelivered.count < calls.total();
                row.last_success = (calls.failures() < calls.total()).then_some(*end).or(row.last_success);
                row.instances = instances;
            }
        }

        let now = self.periods.back().map_or(self.start, |(_, end)| *end);
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|(_, row)| Reverse((row.calls.failures(), row.calls.total())));
        let targets: Value = rows.iter().take(TARGETS_MAX).map(|(target, row)| row.to_json(target, now)).collect();

        let mut denials = Vec::new();
        let mut failed = Vec::new();
        for ((source, refusal), refused) in &refusals.sources {
            let mut row =
                json!({"Source": source, "Calls": refused.calls, "FailureAgeMs": age_ms(refused.last_at, now)});
            if let Some(failure) = refusal.failure() {
                row["Failure"] = failure.to_string().into();
                failed.push(row);
            } else {
                row["TCP"] = (*refusal == Refusal::DeniedConnection).into();
                row["Intended"] = refused.intended.into();
                denials.push(row);
            }
        }

        json!({
            "Service": service,
            "ID": id,
            "Mesh": is_mesh,
            "WindowMs": saturated(now.since(self.start).as_millis()),
            "IntervalMs": saturated(interval.as_millis()),
            "Targets": targets,
            "Denials": denials,
            "FailedConnections": failed,
            "Truncated": refusals.is_truncated || rows.len() > TARGETS_MAX,
        })
    }
}

impl Row<'_> {
    fn to_json(&self, target: &Target, now: Instant) -> Value {
        let calls = &self.calls;
        let failure = calls.last_failure();
        let instances = self.instances.iter().map(|instance| {
            json!({
                "Address": instance.address.to_string(),
                "ErrorPercent": (instance.error_share * 100.0).round() as u8,
                "LatencyUs": instance.latency.map_or(0, |latency| saturated(latency.as_micros()).max(1)),
            })
        });

        json!({
            "Service": target.service,
            "Subset": target.subset,
            "Datacenter": target.datacenter,
            "TCP": calls.requests == 0 && calls.connections > 0,
            "Plain": calls.has_plain,
            "Calls": calls.total(),
            "ClientErrors": calls.client_errors.count,
            "ServerErrors": calls.server_errors.count,
            "Undelivered": calls.undelivered.count,
            "Recovered": self.has_recovered,
            "Latency": calls.latency.buckets,
            "LastFailure": failure.map(ToString::to_string),
            "FailedAt": failure.and_then(|failure| failure.address()).map(ToString::to_string),
            "FailureAgeMs": calls.last_failure_at().map(|at| age_ms(at, now)),
            "SuccessAgeMs": self.last_success.map(|at| age_ms(at, now)),
            "Instances": Value::from_iter(instances),
        })
    }
}

/// Leaves only the fields that a leader of release 0.4.0 accepts.
pub(super) fn remove_new_fields(report: &mut Value) {
    fn remove(object: &mut Value, names: &[&str]) {
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|name, _| !names.contains(&name.as_str()));
        }
    }

    remove(report, &["FailedConnections"]);
    for list in ["Targets", "Denials"] {
        for row in report[list].as_array_mut().into_iter().flatten() {
            remove(row, &["Plain", "FailureAgeMs", "SuccessAgeMs"]);
        }
    }
}

fn age_ms(at: Instant, now: Instant) -> u32 {
    saturated(now.since(at).as_millis())
}

fn saturated(number: u128) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
