//! The calls of about the last minute, and the report that describes them.

use super::calls::{Calls, Denials};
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

/// The default stands for all requested names that have never had an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    service: String,
    subset: Option<String>,
    datacenter: Option<String>,
}

/// What was counted between two reports.
pub(super) struct Period {
    targets: BTreeMap<Target, (Calls, Vec<Averages>)>,
    denials: Denials,
}

impl Period {
    pub(super) const fn new(denials: Denials) -> Self {
        Self { targets: BTreeMap::new(), denials }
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
    /// Each with its end, the oldest first.
    periods: VecDeque<(Period, Instant)>,
}

/// The calls to one target in the whole window.
#[derive(Default)]
struct Row<'a> {
    calls: Calls,
    /// Whether most calls were delivered in the last period that had any.
    has_recovered: bool,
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
        self.periods.iter().all(|(period, _)| period.targets.is_empty() && period.denials.sources.is_empty())
    }

    /// The body of a report.
    pub(super) fn report(&self, service: &str, id: &str, is_mesh: bool, interval: Duration) -> Value {
        let mut rows: BTreeMap<_, Row<'_>> = BTreeMap::new();
        let mut denials = Denials::default();
        for (period, _) in &self.periods {
            denials.add(&period.denials);
            for (target, (calls, instances)) in &period.targets {
                let row = rows.entry(target).or_default();
                row.calls.add(calls);
                row.has_recovered = 2 * calls.undelivered.count < calls.total();
                row.instances = instances;
            }
        }

        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|(_, row)| Reverse((row.calls.failures(), row.calls.total())));
        let targets: Value = rows.iter().take(TARGETS_MAX).map(|(target, row)| row.to_json(target)).collect();
        let sources = denials.sources.iter().map(|((source, is_connection), denied)| {
            json!({"Source": source, "TCP": is_connection, "Calls": denied.calls, "Intended": denied.intended})
        });

        let length = self.periods.back().map_or(Duration::ZERO, |(_, end)| end.since(self.start));
        json!({
            "Service": service,
            "ID": id,
            "Mesh": is_mesh,
            "WindowMs": saturated(length.as_millis()),
            "IntervalMs": saturated(interval.as_millis()),
            "Targets": targets,
            "Denials": Value::from_iter(sources),
            "Truncated": denials.is_truncated || rows.len() > TARGETS_MAX,
        })
    }
}

impl Row<'_> {
    fn to_json(&self, target: &Target) -> Value {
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
            "Calls": calls.total(),
            "ClientErrors": calls.client_errors.count,
            "ServerErrors": calls.server_errors.count,
            "Undelivered": calls.undelivered.count,
            "Recovered": self.has_recovered,
            "Latency": calls.latency.buckets,
            "LastFailure": failure.map(ToString::to_string),
            "FailedAt": failure.and_then(|failure| failure.address()).map(ToString::to_string),
            "Instances": Value::from_iter(instances),
        })
    }
}

fn saturated(number: u128) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
