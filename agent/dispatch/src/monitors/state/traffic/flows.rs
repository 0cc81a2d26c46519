//! Adds up the reports of sidecars by caller and target, and moves the calls that proxies have denied to their callers.

use super::StoredReport;
use lictor_api::http::traffic::TargetCalls;
use lictor_api::http::wire::traffic::{CallRates, target_name};
use lictor_base::metrics::BOUNDS;
use std::collections::BTreeMap;
use std::sync::Arc;

const DENIED: &str = "denied by an intention";
/// Fewer calls raise no warning.
const CALLS_MIN: u64 = 10;

/// A caller: its service, or the node of a sidecar without one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source<T = String> {
    Service(T),
    Node(T),
}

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
    /// By address.
    pub(crate) instances: BTreeMap<String, Averages>,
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
    fn new(source: &Source<&str>, service: &str, subset: &str, datacenter: &str) -> Self {
        Self {
            source: match *source {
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
            instances: BTreeMap::new(),
        }
    }

    fn add(&mut self, target: &TargetCalls, seconds: f64) {
        let rate = |count: u32| f64::from(count) / seconds;
        let rates = CallRates {
            ok: rate(target.calls - target.client_errors - target.server_errors - target.undelivered),
            client_errors: rate(target.client_errors),
            server_errors: rate(target.server_errors),
            undelivered: rate(target.undelivered),
            denied: 0.0,
        };

        self.sidecars += 1;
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
            self.instances.entry(instance.address.clone()).or_default().add(Averages {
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

/// The flows, the worst first.
pub(crate) fn add_up(reports: &[Arc<StoredReport>]) -> Vec<Flow> {
    // By source and service, and then by subset and datacenter.
    let mut pairs: BTreeMap<_, BTreeMap<_, Flow>> = BTreeMap::new();
    let mut denials: BTreeMap<_, Denials> = BTreeMap::new();
    for StoredReport { node, report, .. } in reports.iter().map(|stored| &**stored) {
        let seconds = f64::from(report.window_ms) / 1000.0;
        let source = if report.service.is_empty() { Source::Node(&**node) } else { Source::Service(&*report.service) };
        for target @ TargetCalls { service, subset, datacenter, .. } in &report.targets {
            let flows = pairs.entry((source.clone(), &**service)).or_default();
            let flow = flows.entry((&**subset, &**datacenter));
            let flow = flow.or_insert_with(|| Flow::new(&source, service, subset, datacenter));
            flow.is_in_mesh |= report.mesh;
            flow.is_truncated |= report.truncated;
            flow.add(target, seconds);
        }

        for denial in &report.denials {
            let sum = denials.entry((&*denial.source, &*report.service, denial.tcp)).or_default();
            sum.calls += u64::from(denial.calls);
            sum.rate += f64::from(denial.calls) / seconds;
            sum.unintended += f64::from(denial.calls - denial.intended) / seconds;
            sum.is_truncated |= report.truncated;
        }
    }

    for ((source, service, are_connections), denials) in denials {
        let source = Source::Service(source);
        let flows = pairs.entry((source.clone(), service)).or_default();
        if !attribute(&denials, are_connections, flows.values_mut()) {
            let flow = flows.entry(("", "")).or_insert_with(|| Flow::new(&source, service, "", ""));
            flow.is_tcp &= are_connections;
            flow.calls += denials.calls;
            flow.deny(denials.rate, &denials);
        }
    }

    let mut flows = Vec::from_iter(pairs.into_values().flat_map(BTreeMap::into_values));
    flows.sort_by(|flow, other| {
        let by_failures = other.rates.failure_share().total_cmp(&flow.rates.failure_share());
        by_failures.then_with(|| other.rates.total().total_cmp(&flow.rates.total()))
    });
    flows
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
