//! Adds up the reports of sidecars by caller and target, and attributes the calls that proxies have refused to callers.

use super::StoredReport;
use super::recency::Recency;
use lictor_api::http::traffic::{TargetCalls, TrafficReport};
use lictor_api::http::wire::traffic::{CallRates, target_name};
use lictor_base::metrics::BOUNDS;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;

const DENIED: &str = "denied by an intention";
/// Minimum number of calls for a warning.
const CALLS_MIN: u64 = 10;

/// A caller: its service, or the node of a sidecar without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source<T = String> {
    Service(T),
    Node(T),
}

/// The source, service, subset and datacenter of a flow.
type Key<'a> = (Source<&'a str>, &'a str, &'a str, &'a str);

/// The calls from one caller to one target.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) source: Source,
    pub(crate) service: String,
    subset: String,
    pub(crate) datacenter: String,
    pub(crate) is_tcp: bool,
    pub(crate) is_in_mesh: bool,
    /// Whether a call was sent without the mesh's mutual TLS.
    pub(crate) is_plain: bool,
    pub(crate) sidecars: usize,
    /// Whether one of the reports had too many rows.
    pub(crate) is_truncated: bool,
    calls: u64,
    pub(crate) rates: CallRates,
    /// The rate of undelivered calls from sidecars that have not recovered since.
    unrecovered: f64,
    /// The rate of denied calls that no intention for this caller explains.
    unintended: f64,
    /// Whether at least `CALLS_MIN` calls were denied without such an intention, which is enough for a warning.
    has_many_unintended: bool,
    recency: Recency,
    /// The calls per second in each bucket of the latency histogram.
    latency: [f64; BOUNDS.len() + 1],
    pub(crate) last_failure: String,
    pub(crate) failed_at: String,
    /// The rates of failures and of 4xx at the sidecar that `last_failure` is from. Higher rates replace that text.
    failure_weight: (f64, f64),
    /// The averages of each instance, sorted by address. Most flows have few, for which a map would waste memory.
    pub(crate) instances: Vec<(String, Averages)>,
}

/// The sums of the moving averages that callers have reported for one instance.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Averages {
    error_share: f64,
    reports: f64,
    latency: f64,
    latency_reports: f64,
}

impl Averages {
    pub(crate) fn add(&mut self, other: Self) {
        self.error_share += other.error_share;
        self.reports += other.reports;
        self.latency += other.latency;
        self.latency_reports += other.latency_reports;
    }

    pub(crate) fn error_share(self) -> f64 {
        self.error_share / self.reports
    }

    pub(crate) fn latency(self) -> Option<f64> {
        (self.latency_reports > 0.0).then(|| self.latency / self.latency_reports)
    }
}

/// The calls of one source that the proxies of one service have refused for one reason.
#[derive(Default)]
struct Refusals {
    calls: u64,
    rate: f64,
    /// The refused calls per second, excluding calls that an intention for this source denies on purpose.
    unintended: f64,
    /// The number of calls behind the rate `unintended`.
    unintended_calls: u64,
    recency: Recency,
    /// When the latest of the reports arrived.
    received: Option<Instant>,
    is_truncated: bool,
}

impl Refusals {
    fn add(&mut self, stored: &StoredReport, calls: u32, intended: u32, age_ms: Option<u32>) {
        self.calls += u64::from(calls);
        self.rate += f64::from(calls) / seconds(&stored.report);
        self.unintended += f64::from(calls - intended) / seconds(&stored.report);
        self.unintended_calls += u64::from(calls - intended);
        self.recency.add_failure(stored, age_ms);
        self.received = self.received.max(Some(stored.received));
        self.is_truncated |= stored.report.truncated;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Refusal<'a> {
    DeniedRequests,
    DeniedConnections,
    /// The proxy has failed the connections, for the reason in the text.
    FailedConnections(&'a str),
}

impl Flow {
    fn new((source, service, subset, datacenter): Key<'_>) -> Self {
        Self {
            source: match source {
                Source::Service(name) => Source::Service(name.to_owned()),
                Source::Node(name) => Source::Node(name.to_owned()),
            },
            service: service.to_owned(),
            subset: subset.to_owned(),
            datacenter: datacenter.to_owned(),
            is_tcp: true,
            is_in_mesh: false,
            is_plain: false,
            sidecars: 0,
            is_truncated: false,
            calls: 0,
            rates: CallRates::default(),
            unrecovered: 0.0,
            unintended: 0.0,
            has_many_unintended: false,
            recency: Recency::default(),
            latency: Default::default(),
            last_failure: String::new(),
            failed_at: String::new(),
            failure_weight: (0.0, 0.0),
            instances: Vec::new(),
        }
    }

    fn key(&self) -> Key<'_> {
        let source = match &self.source {
            Source::Service(name) => Source::Service(&**name),
            Source::Node(name) => Source::Node(&**name),
        };
        (source, &self.service, &self.subset, &self.datacenter)
    }

    fn add(&mut self, stored: &StoredReport, target: &TargetCalls) {
        let report = &stored.report;
        let rate = |count: u32| f64::from(count) / seconds(report);
        let rates = CallRates {
            ok: rate(target.calls - target.client_errors - target.server_errors - target.undelivered),
            client_errors: rate(target.client_errors),
            server_errors: rate(target.server_errors),
            undelivered: rate(target.undelivered),
            denied: 0.0,
        };

        self.sidecars += 1;
        self.is_in_mesh |= report.mesh;
        self.is_plain |= target.plain || !report.mesh;
        self.is_truncated |= report.truncated;
        self.is_tcp &= target.tcp;
        self.calls += u64::from(target.calls);
        self.rates += rates;
        self.unrecovered += if target.recovered { 0.0 } else { rates.undelivered };
        for (sum, count) in self.latency.iter_mut().zip(&target.latency) {
            *sum += rate(*count);
        }

        // For a failing target, count successes at any of the caller's targets: after a rollback it gets no more calls.
        let is_failing = target.server_errors > 0 || target.undelivered > 0;
        let targets = if is_failing { &report.targets[..] } else { std::slice::from_ref(target) };
        let success_age_ms = targets.iter().filter_map(|target| target.success_age_ms).min();
        self.recency.add_success(success_age_ms.map(|age| stored.time_of(age)));
        if is_failing {
            self.recency.add_failure(stored, target.failure_age_ms);
        } else {
            self.recency.add_client_error(stored, target.failure_age_ms);
        }
        let weight = (rates.undelivered + rates.server_errors, rates.client_errors);
        if weight > self.failure_weight {
            self.failure_weight = weight;
            self.last_failure.clone_from(&target.last_failure);
            self.failed_at.clone_from(&target.failed_at);
        }

        for instance in &target.instances {
            let position = self.instances.binary_search_by(|(address, _)| address.cmp(&instance.address));
            let position = position.unwrap_or_else(|position| {
                self.instances.insert(position, (instance.address.clone(), Averages::default()));
                position
            });
            self.instances[position].1.add(Averages {
                error_share: f64::from(instance.error_percent) / 100.0,
                reports: 1.0,
                latency: f64::from(instance.latency_us) / 1e6,
                latency_reports: f64::from(instance.latency_us.min(1)),
            });
        }
    }

    /// The rate under which the caller has counted calls that were really refused. A denied request gets 403. A refused
    /// connection is accepted and then closed, which fails a request on it.
    const fn apparent_rate(&mut self, refusal: Refusal<'_>) -> &mut f64 {
        match refusal {
            _ if self.is_tcp => &mut self.rates.ok,
            Refusal::DeniedRequests => &mut self.rates.client_errors,
            Refusal::DeniedConnections | Refusal::FailedConnections(_) => &mut self.rates.undelivered,
        }
    }

    /// Adds refused calls to this flow. `rate` is its part of `refusals`, in calls per second.
    fn refuse(&mut self, rate: f64, refusal: Refusal<'_>, refusals: &Refusals) {
        self.unrecovered = self.unrecovered.min(self.rates.undelivered);
        self.is_truncated |= refusals.is_truncated;
        if rate <= 0.0 {
            return;
        }

        self.recency.add(refusals.recency);
        let rates = &mut self.rates;
        let (failure, is_main) = if let Refusal::FailedConnections(failure) = refusal {
            let is_main = rate >= rates.undelivered.max(rates.server_errors).max(rates.denied);
            rates.undelivered += rate;
            self.unrecovered += rate;
            (failure, is_main)
        } else {
            rates.denied += rate;
            self.unintended += rate * (refusals.unintended / refusals.rate);
            self.has_many_unintended |= refusals.unintended_calls >= CALLS_MIN;
            (DENIED, rates.denied >= rates.undelivered.max(rates.server_errors))
        };
        if is_main {
            failure.clone_into(&mut self.last_failure);
            self.failed_at.clear();
        }
    }

    pub(crate) fn target(&self) -> String {
        let Self { service, subset, datacenter, .. } = self;
        if service.is_empty() { "(unknown names)".to_owned() } else { target_name(subset, service, datacenter) }
    }

    pub(crate) fn last_failure_at(&self) -> Option<Instant> {
        self.recency.last_failure()
    }

    pub(crate) fn have_failures_stopped(&self) -> bool {
        self.recency.have_failures_stopped()
    }

    /// Whether there were `CALLS_MIN` calls or more, and at least half were undelivered or denied unintentionally.
    pub(crate) fn is_mostly_undelivered(&self) -> bool {
        self.calls >= CALLS_MIN && 2.0 * (self.unrecovered + self.unintended) >= self.rates.total()
    }

    /// The share of the calls that got 5xx or no response. It is 0 unless as many failed as [`Self::is_mostly_undelivered`]
    /// needs at least.
    pub(crate) fn error_share(&self) -> f64 {
        let share = (self.rates.server_errors + self.unrecovered) / self.rates.total();
        if (2.0 * share * self.calls as f64).round() >= CALLS_MIN as f64 { share } else { 0.0 }
    }

    /// Whether enough calls were denied unintentionally, and no other failure is more frequent.
    pub(crate) fn is_denied(&self) -> bool {
        self.has_many_unintended && self.last_failure == DENIED
    }

    /// The latency at this quantile as text: the upper bound of its histogram bucket. Empty if no call got a response.
    pub(crate) fn percentile(&self, quantile: f64) -> String {
        let mut remaining = quantile * self.latency.iter().sum::<f64>();
        let bucket = self.latency.iter().position(|rate| {
            remaining -= rate;
            *rate > 0.0 && remaining <= 0.0
        });
        match bucket.map(|bucket| BOUNDS.get(bucket)) {
            None => String::new(),
            Some(None) => format!("> {} s", BOUNDS[BOUNDS.len() - 1]),
            Some(Some(seconds)) if *seconds < 1.0 => format!("{} ms", seconds * 1000.0),
            Some(Some(seconds)) => format!("{seconds} s"),
        }
    }
}

fn seconds(report: &TrafficReport) -> f64 {
    f64::from(report.window_ms) / 1000.0
}

fn key<'a>(&(stored, target): &(&'a StoredReport, &'a TargetCalls)) -> Key<'a> {
    let service = &*stored.report.service;
    let source = if service.is_empty() { Source::Node(&*stored.node) } else { Source::Service(service) };
    (source, &target.service, &target.subset, &target.datacenter)
}

/// Sums the reports into flows, the worst first. They are built in a vector, as a map takes several times the memory.
pub(crate) fn add_up(reports: &[Arc<StoredReport>]) -> Vec<Flow> {
    let mut rows = Vec::new();
    for stored in reports {
        rows.extend(stored.report.targets.iter().map(|target| (&**stored, target)));
    }
    rows.sort_by_key(key);

    let groups = rows.chunk_by(|row, next| key(row) == key(next));
    let refusals = add_up_refusals(reports);
    let mut flows = Vec::with_capacity(groups.clone().count() + refusals.len());
    for group in groups {
        let mut flow = Flow::new(key(&group[0]));
        group.iter().for_each(|(stored, target)| flow.add(stored, target));
        flow.instances.shrink_to_fit();
        flows.push(flow);
    }
    move_refusals(refusals, &mut flows);

    flows.sort_unstable_by(|flow, other| {
        let by_failures = other.rates.failure_share().total_cmp(&flow.rates.failure_share());
        let by_rate = other.rates.total().total_cmp(&flow.rates.total());
        by_failures.then(by_rate).then_with(|| flow.key().cmp(&other.key()))
    });
    flows
}

/// The sums of refused calls, by calling service, called service and reason.
type RefusalSums<'a> = BTreeMap<(&'a str, &'a str, Refusal<'a>), Refusals>;

fn add_up_refusals(reports: &[Arc<StoredReport>]) -> RefusalSums<'_> {
    let mut sums = RefusalSums::new();
    for stored in reports {
        let report = &stored.report;
        for denial in &report.denials {
            let refusal = if denial.tcp { Refusal::DeniedConnections } else { Refusal::DeniedRequests };
            let sum = sums.entry((&denial.source, &report.service, refusal)).or_default();
            sum.add(stored, denial.calls, denial.intended, denial.failure_age_ms);
        }
        for failed in &report.failed_connections {
            let refusal = Refusal::FailedConnections(&failed.failure);
            let sum = sums.entry((&failed.source, &report.service, refusal)).or_default();
            sum.add(stored, failed.calls, 0, Some(failed.failure_age_ms));
        }
    }
    sums
}

/// Adds the refused calls to their callers' `flows`, which must be sorted by key. Appends a flow for each caller that
/// has not reported.
fn move_refusals(sums: RefusalSums<'_>, flows: &mut Vec<Flow>) {
    let reported = flows.len();
    for ((source, service, refusal), refusals) in sums {
        let first = (Source::Service(source), service, "", "");
        let start = flows[..reported].partition_point(|flow| flow.key() < first);
        let is_of_pair = |flow: &&mut Flow| flow.key().0 == first.0 && flow.service == service;
        if attribute(&refusals, refusal, flows[start..reported].iter_mut().take_while(is_of_pair)) {
            continue;
        }

        // The sums are sorted too, so only the last flow can have been appended for this pair.
        let mut candidates = [start, flows.len().saturating_sub(1)].into_iter();
        let found = candidates.find(|position| flows.get(*position).is_some_and(|flow| flow.key() == first));
        let flow = match found {
            Some(position) => &mut flows[position],
            None => flows.push_mut(Flow::new(first)),
        };
        flow.is_tcp &= refusal != Refusal::DeniedRequests;
        flow.calls += refusals.calls;
        // This caller's successes are unknown, so a pause in the refusals is enough to end them.
        flow.recency.add_success(refusals.received);
        flow.refuse(refusals.rate, refusal, &refusals);
    }
}

/// Spreads refusals over the caller's flows to the service, since a proxy does not know its subset. Returns whether
/// the caller has reported any such flow.
fn attribute<'a>(refusals: &Refusals, refusal: Refusal<'_>, flows: impl Iterator<Item = &'a mut Flow>) -> bool {
    let mut flows = Vec::from_iter(flows.filter(|flow| flow.is_in_mesh && flow.datacenter.is_empty()));
    let total: f64 = flows.iter_mut().map(|flow| *flow.apparent_rate(refusal)).sum();
    let share = (refusals.rate / total).min(1.0);
    for flow in &mut flows {
        let apparent = flow.apparent_rate(refusal);
        let refused = *apparent * share;
        *apparent -= refused;
        flow.refuse(refused, refusal, refusals);
    }
    !flows.is_empty()
}
