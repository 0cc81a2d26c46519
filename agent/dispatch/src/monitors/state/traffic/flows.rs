//! Adds up the reports of sidecars by caller and target, and moves the calls that proxies have denied to their callers.

use super::StoredReport;
use lictor_api::http::traffic::{TargetCalls, TrafficReport};
use lictor_api::http::wire::traffic::{CallRates, target_name};
use lictor_base::metrics::BOUNDS;
use std::collections::BTreeMap;
use std::sync::Arc;

const DENIED: &str = "denied by an intention";
/// Fewer calls raise no warning.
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
    pub(crate) sidecars: usize,
    /// Whether one of the reports had too many rows.
    pub(crate) is_truncated: bool,
    calls: u64,
    pub(crate) rates: CallRates,
    /// The part of the undelivered rate whose sidecars have not recovered since.
    unrecovered: f64,
    /// The part of the denied rate that no intention for this caller explains.
    unintended: f64,
    /// The rate in each bucket.
    latency: [f64; BOUNDS.len() + 1],
    pub(crate) last_failure: String,
    pub(crate) failed_at: String,
    /// The rates of failures and of 4xx at the sidecar that has reported the last failure.
    failure_weight: (f64, f64),
    /// Sorted by address. Most flows have few, for which a map's first node would be too large.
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

/// What the proxies of one service have denied to one source.
#[derive(Default)]
struct Denials {
    calls: u64,
    rate: f64,
    unintended: f64,
    is_truncated: bool,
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
            sidecars: 0,
            is_truncated: false,
            calls: 0,
            rates: CallRates::default(),
            unrecovered: 0.0,
            unintended: 0.0,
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

    fn add(&mut self, report: &TrafficReport, target: &TargetCalls) {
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
        self.is_truncated |= report.truncated;
        self.is_tcp &= target.tcp;
        self.calls += u64::from(target.calls);
        self.rates += rates;
        self.unrecovered += if target.recovered { 0.0 } else { rates.undelivered };
        for (sum, count) in self.latency.iter_mut().zip(&target.latency) {
            *sum += rate(*count);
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

    /// The rate in which the caller has counted denials. A denied request gets 403. A denied connection is accepted
    /// and then closed, which fails a request on it.
    const fn apparent_rate(&mut self, are_connections: bool) -> &mut f64 {
        match (are_connections, self.is_tcp) {
            (true, false) => &mut self.rates.undelivered,
            (false, false) => &mut self.rates.client_errors,
            (_, true) => &mut self.rates.ok,
        }
    }

    fn deny(&mut self, rate: f64, denials: &Denials) {
        self.rates.denied += rate;
        self.unintended += rate * (denials.unintended / denials.rate);
        self.unrecovered = self.unrecovered.min(self.rates.undelivered);
        self.is_truncated |= denials.is_truncated;
        if rate > 0.0 && self.rates.denied >= self.rates.undelivered.max(self.rates.server_errors) {
            DENIED.clone_into(&mut self.last_failure);
            self.failed_at.clear();
        }
    }

    pub(crate) fn target(&self) -> String {
        let Self { service, subset, datacenter, .. } = self;
        if service.is_empty() { "(unknown names)".to_owned() } else { target_name(subset, service, datacenter) }
    }

    /// Whether at least half of enough calls were undelivered, or denied unintentionally.
    pub(crate) fn is_mostly_undelivered(&self) -> bool {
        self.calls >= CALLS_MIN && 2.0 * (self.unrecovered + self.unintended) >= self.rates.total()
    }

    /// The upper bound of the bucket that has this quantile, as text; empty without a response.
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

/// The flows, the worst first. They are built and sorted in one vector, since a map of them takes several times the memory.
pub(crate) fn add_up(reports: &[Arc<StoredReport>]) -> Vec<Flow> {
    let mut rows = Vec::new();
    for stored in reports {
        rows.extend(stored.report.targets.iter().map(|target| (&**stored, target)));
    }
    rows.sort_by_key(key);

    let groups = rows.chunk_by(|row, next| key(row) == key(next));
    let denials = add_up_denials(reports);
    let mut flows = Vec::with_capacity(groups.clone().count() + denials.len());
    for group in groups {
        let mut flow = Flow::new(key(&group[0]));
        group.iter().for_each(|(stored, target)| flow.add(&stored.report, target));
        flow.instances.shrink_to_fit();
        flows.push(flow);
    }
    move_denials(denials, &mut flows);

    flows.sort_unstable_by(|flow, other| {
        let by_failures = other.rates.failure_share().total_cmp(&flow.rates.failure_share());
        let by_rate = other.rates.total().total_cmp(&flow.rates.total());
        by_failures.then(by_rate).then_with(|| flow.key().cmp(&other.key()))
    });
    flows
}

/// By source and service, and by whether they are connections.
type DenialSums<'a> = BTreeMap<(&'a str, &'a str, bool), Denials>;

fn add_up_denials(reports: &[Arc<StoredReport>]) -> DenialSums<'_> {
    let mut sums = DenialSums::new();
    for report in reports.iter().map(|stored| &stored.report) {
        for denial in &report.denials {
            let sum = sums.entry((&denial.source, &report.service, denial.tcp)).or_default();
            sum.calls += u64::from(denial.calls);
            sum.rate += f64::from(denial.calls) / seconds(report);
            sum.unintended += f64::from(denial.calls - denial.intended) / seconds(report);
            sum.is_truncated |= report.truncated;
        }
    }
    sums
}

/// `flows` are sorted by their keys. Those of callers that have not reported are appended.
fn move_denials(sums: DenialSums<'_>, flows: &mut Vec<Flow>) {
    let reported = flows.len();
    for ((source, service, are_connections), denials) in sums {
        let first = (Source::Service(source), service, "", "");
        let start = flows[..reported].partition_point(|flow| flow.key() < first);
        let is_of_pair = |flow: &&mut Flow| flow.key().0 == first.0 && flow.service == service;
        if attribute(&denials, are_connections, flows[start..reported].iter_mut().take_while(is_of_pair)) {
            continue;
        }

        // The sums are sorted too, so only the last flow can have been appended for this pair.
        let mut candidates = [start, flows.len().saturating_sub(1)].into_iter();
        let found = candidates.find(|position| flows.get(*position).is_some_and(|flow| flow.key() == first));
        let flow = match found {
            Some(position) => &mut flows[position],
            None => flows.push_mut(Flow::new(first)),
        };
        flow.is_tcp &= are_connections;
        flow.calls += denials.calls;
        flow.deny(denials.rate, &denials);
    }
}

/// Spreads denials over the caller's flows to the service, since a proxy does not know its subset. Returns whether
/// the caller has reported any such flow.
fn attribute<'a>(denials: &Denials, are_connections: bool, flows: impl Iterator<Item = &'a mut Flow>) -> bool {
    let mut flows = Vec::from_iter(flows.filter(|flow| flow.is_in_mesh && flow.datacenter.is_empty()));
    let total: f64 = flows.iter_mut().map(|flow| *flow.apparent_rate(are_connections)).sum();
    let share = (denials.rate / total).min(1.0);
    for flow in &mut flows {
        let apparent = flow.apparent_rate(are_connections);
        let denied = *apparent * share;
        *apparent -= denied;
        flow.deny(denied, denials);
    }
    !flows.is_empty()
}
