//! The leader's responses about the traffic between services, its warnings, and the rates for its metrics.

use super::state::Monitoring;
use super::state::traffic::{Averages, Flow, Source};
use crate::admission::accessor;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use crate::wan::ORIGIN;
use lictor_api::acl::{Caller, Permissions};
use lictor_api::call::{Call, Reply};
use lictor_api::http::acl::{FILTERED, denied};
use lictor_api::http::route::Permission;
use lictor_api::http::shared::AT_SHARED_PORT;
use lictor_api::http::wire::traffic::{CallRates, WireCalledInstance, WireFlow, WireInterval, WireTraffic};
use lictor_api::http::wire::{self, WireTrouble};
use lictor_api::http::{self, traffic};
use lictor_base::list::examples;
use lictor_base::time::Instant;
use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::mesh::{WILDCARD, or};
use lictor_catalog::model::folded;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{Authorizer, Service, Store};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use lictor_local::checks::host_and_port;
use std::collections::{BTreeMap, BTreeSet};

const ROWS_MAX: usize = 1000;
const INSTANCES_MAX: usize = 5;
const WARNINGS_MAX: usize = 200;
/// The share of failed calls from which a row is marked as failing.
const FAILING_SHARE: f64 = 0.01;

pub(crate) fn respond<H: Host>(host: &H, request: &RequestContext<'_>, caller: &Caller) -> Attempt<Reply> {
    let view = host.view();
    if !view.leading {
        return Attempt::Unserved(Unserved::NoLeader);
    }
    Attempt::Done(if request.route.only_reads() {
        list(host, &view, request.call, caller)
    } else {
        record(host, &view, request.call, caller).unwrap_or_else(|refusal| refusal)
    })
}

fn record<H: Host>(host: &H, view: &View, call: &Call, caller: &Caller) -> Result<Reply, Reply> {
    let mut report = traffic::parse(call)?;
    if call.params.has(ORIGIN) {
        return Err(Reply::text(400, "A report must come from an agent in the datacenter of its caller"));
    }
    let has_service = !report.service.is_empty();
    if has_service {
        let permitted = caller.may.ask(Access::Write, Resource::Service, &report.service);
        permitted.map_err(|right| denied(caller, &right, Permission::Filtered))?;
    }
    // A token without any permission must not be able to store a row.
    report.targets.retain(|target| match &*target.service {
        "" => has_service,
        service => caller.may.service_read(service),
    });

    let datacenter = &host.facts().config.datacenter;
    for target in report.targets.iter_mut().filter(|target| target.datacenter.eq_ignore_ascii_case(datacenter)) {
        target.datacenter.clear();
    }

    // Use one node name at the shared port: behind a load balancer, a sidecar would count once for each server.
    let agent = call.agent.as_ref().unwrap_or_else(|| &host.facts().node_name);
    let node = if call.params.has(AT_SHARED_PORT) { SHARED_NODE } else { agent };
    let now = host.now();
    let result = host.state().monitoring().traffic(view, now).receive(accessor(&caller.who), node.into(), report, now);
    let interval = result.map_err(|error| Reply::text(429, error.to_string()))?;
    Ok(Reply::json(wire::shown(&WireInterval { interval_ms: interval.as_millis() as u64 }, false)))
}

fn is_visible(flow: &Flow, permissions: &dyn Authorizer) -> bool {
    let reads_source = match &flow.source {
        Source::Service(name) => permissions.service_read(name),
        Source::Node(name) => permissions.node_read(name),
    };
    reads_source && (flow.service.is_empty() || permissions.service_read(&flow.service))
}

fn list<H: Host>(host: &H, view: &View, call: &Call, caller: &Caller) -> Reply {
    let now = host.now();
    let summary = host.state().monitoring().traffic_summary(view, now);
    let permissions = RecordingAuthorizer::new(&caller.may);
    let [service, from] = ["service", "from"].map(|name| call.params.get(name).map(folded));
    // An unreadable name is always marked as filtered, or the mark would tell whether such calls exist.
    let reads_names = ["service", "from"]
        .into_iter()
        .filter_map(|name| call.params.get(name))
        .all(|name| permissions.service_read(name));
    let is_selected = |flow: &&Flow| {
        reads_names
            && service.as_ref().is_none_or(|name| *name == folded(&flow.service))
            && from.as_ref().is_none_or(|name| matches!(&flow.source, Source::Service(own) if *name == folded(own)))
            && is_visible(flow, &permissions)
    };
    let flows = Vec::from_iter(summary.flows.iter().filter(is_selected));

    let mut addresses = Addresses::new(&view.store, &caller.may);
    let rows = flows.iter().take(ROWS_MAX).map(|flow| row(flow, &mut addresses, now)).collect();
    let (instances, hides_instances) =
        if service.is_some() { worst_instances(&flows, &mut addresses) } else { Default::default() };

    // A client without a token does not learn whether anything is hidden, only that it may be.
    let is_filtered = (permissions.left_out() || hides_instances) && caller.hears_of_filters();
    let reads_all = caller.may.reads_all(Resource::Service) && caller.may.reads_all(Resource::Node);
    let gaps = [
        (summary.is_early, "The leader is new, and some sidecars may not have reported to it yet."),
        (summary.has_overflowed, "The leader's table is full, so some reports are missing."),
        (flows.iter().any(|flow| flow.is_truncated), "A sidecar has more targets or refused callers than it reports."),
        (flows.len() > ROWS_MAX, "Only the worst rows are listed. Name a service or a caller."),
        (is_filtered, "There are calls or instances that this token may not read."),
        (
            !caller.hears_of_filters() && !reads_all,
            "The request has no token, and may not read all nodes and services.",
        ),
    ];
    let incomplete = gaps.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect();

    let traffic = WireTraffic { rows, instances, incomplete };
    let reply = Reply::json(wire::shown(&traffic, http::pretty(host.facts(), call)));
    if is_filtered { reply.with(FILTERED, "true") } else { reply }
}

fn row<'a>(flow: &'a Flow, addresses: &mut Addresses<'a>, now: Instant) -> WireFlow {
    let (from, from_node) = match flow.source.clone() {
        Source::Service(name) => (name, String::new()),
        Source::Node(name) => (String::new(), name),
    };
    WireFlow {
        warning: !from.is_empty() && raises_warning(addresses.store, &from, flow),
        from,
        from_node,
        service: flow.service.clone(),
        to: flow.target(),
        tcp: flow.is_tcp,
        plain: flow.is_plain,
        sidecars: flow.sidecars,
        rates: flow.rates,
        failing: flow.rates.failure_share() >= FAILING_SHARE && !flow.have_failures_stopped(),
        p50: flow.percentile(0.5),
        p99: flow.percentile(0.99),
        last_failure: addresses.last_failure(flow),
        last_failure_age_ms: flow.last_failure_at().map(|at| now.since(at).as_millis() as u64),
    }
}

/// The instances with the most errors or the highest latency, and whether ACLs hide any instance from the reader.
fn worst_instances<'a>(flows: &[&'a Flow], addresses: &mut Addresses<'a>) -> (Vec<WireCalledInstance>, bool) {
    let mut sums: BTreeMap<_, Averages> = BTreeMap::new();
    for flow in flows.iter().filter(|flow| flow.datacenter.is_empty()) {
        for (address, averages) in &flow.instances {
            sums.entry((&*flow.service, &**address)).or_default().add(*averages);
        }
    }

    let count = sums.len();
    sums.retain(|(service, address), _| addresses.is_visible(service, address));
    let hides_some = sums.len() < count;

    let mut instances = Vec::from_iter(sums.into_iter().map(|((service, address), averages)| {
        let instance = addresses.instance(service, address);
        WireCalledInstance {
            id: instance.map(|instance| instance.id.to_string()).unwrap_or_default(),
            node: instance.map(|instance| instance.node.to_string()).unwrap_or_default(),
            address: address.to_owned(),
            error_share: averages.error_share(),
            latency: averages.latency(),
        }
    }));
    // Rounded, so that a stray error does not rank an instance before a slow one.
    instances.sort_by_key(|instance| {
        let micros = instance.latency.map(|seconds| (seconds * 1e6) as u64);
        std::cmp::Reverse(((instance.error_share * 10.0).round() as u8, micros))
    });
    instances.truncate(INSTANCES_MAX);
    (instances, hides_some)
}

/// Finds the instances at reported addresses, which a reader sees only with `node:read`.
struct Addresses<'a> {
    store: &'a Store,
    permissions: &'a Permissions,
    /// The instances, by service and then by `HOST:PORT`.
    instances: BTreeMap<&'a str, BTreeMap<String, &'a Service>>,
}

impl<'a> Addresses<'a> {
    const fn new(store: &'a Store, permissions: &'a Permissions) -> Self {
        Self { store, permissions, instances: BTreeMap::new() }
    }

    fn instance(&mut self, service: &'a str, address: &str) -> Option<&'a Service> {
        let store = self.store;
        let entry = |instance: &'a Service| {
            let host = or(&instance.address, &store.node(&instance.node)?.address);
            Some((host_and_port(host, instance.port), instance))
        };
        let all = || store.endpoints_of(service).filter_map(|instance| entry(instance)).collect();
        self.instances.entry(service).or_insert_with(all).get(address).copied()
    }

    fn is_visible(&mut self, service: &'a str, address: &str) -> bool {
        self.permissions.reads_all(Resource::Node)
            || self.instance(service, address).is_some_and(|instance| self.permissions.node_read(&instance.node))
    }

    fn last_failure(&mut self, flow: &'a Flow) -> String {
        if flow.failed_at.is_empty() || !self.is_visible(&flow.service, &flow.failed_at) {
            return flow.last_failure.clone();
        }
        format!("{} ({})", flow.last_failure, flow.failed_at)
    }
}

/// Whether a wildcard intention for the service has L7 permissions, which decide on each request of any caller.
fn has_wildcard_permissions(store: &Store, service: &str) -> bool {
    let intentions = store.config_entries().service_intentions(service);
    let mut sources = intentions.into_iter().flat_map(|intentions| &intentions.sources);
    sources.any(|source| source.name == WILDCARD && !source.permissions.is_empty())
}

/// Whether the flow of this calling service raises the warning `calls-undelivered`.
fn raises_warning(store: &Store, caller: &str, flow: &Flow) -> bool {
    // Without L7 permissions, intentions deny all calls of a caller or none, so earlier successes do not matter.
    let is_denied = flow.is_denied() && !has_wildcard_permissions(store, &flow.service);
    (is_denied || flow.is_mostly_undelivered()) && is_unexpected(store, caller, flow)
}

/// Whether the failures of a flow still go on, at a known service, and without the operator's consent.
fn is_unexpected(store: &Store, caller: &str, flow: &Flow) -> bool {
    !flow.service.is_empty() && !flow.have_failures_stopped() && !is_declared(store, caller, flow)
}

/// Whether the operator has declared that these calls may fail: by a minimum of 0, or by an intention for this caller.
/// Envoy reports no denials, so the intention is also read here.
fn is_declared(store: &Store, caller: &str, flow: &Flow) -> bool {
    let intentions = store.config_entries().service_intentions(&flow.service);
    let mut sources = intentions.into_iter().flat_map(|intentions| &intentions.sources);
    let is_denied = if flow.sidecars == 0 {
        // Without the caller's report, the requests that permissions deny may be few among many.
        has_wildcard_permissions(store, &flow.service)
    } else {
        flow.is_in_mesh && sources.any(|source| source.name == caller && source.action == "deny")
    };
    is_denied || (flow.datacenter.is_empty() && store.is_optional(&folded(&flow.service)))
}

/// One warning for each pair of services whose calls are denied or mostly undelivered, and one for each service whose
/// other calls fail. `recorder` notes the hidden ones.
pub(super) fn warnings<H: Host>(host: &H, caller: &Caller, recorder: &RecordingAuthorizer<'_>) -> Vec<WireTrouble> {
    let view = host.view();
    let summary = host.state().monitoring().traffic_summary(&view, host.now());
    let mut undelivered: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut failing: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for flow in &summary.flows {
        let Source::Service(source) = &flow.source else { continue };
        // A service of this datacenter is not at fault for one of the same name in another.
        let subject = if flow.datacenter.is_empty() { &flow.service } else { source };
        if raises_warning(&view.store, source, flow) {
            if is_visible(flow, recorder) {
                undelivered.entry((subject, source, &flow.service)).or_default().push(flow);
            }
        } else if flow.error_share() >= FAILING_SHARE
            && is_unexpected(&view.store, source, flow)
            && is_visible(flow, recorder)
        {
            failing.entry(subject).or_default().push((source, flow));
        }
    }

    let mut addresses = Addresses::new(&view.store, &caller.may);
    let mut troubles = Vec::new();
    for ((subject, source, service), flows) in undelivered.iter().take(WARNINGS_MAX) {
        let output = examples(flows.iter().map(|flow| describe(source, flow, &addresses.last_failure(flow))));
        troubles.push(WireTrouble::of_undelivered(subject, source, service, output));
    }
    for (subject, flows) in failing.iter().take(WARNINGS_MAX) {
        let output = examples(flows.iter().map(|(source, flow)| {
            let failure = addresses.last_failure(flow);
            format!(
                "{:.0} % of the calls from {source} to {} fail: {failure}",
                100.0 * flow.error_share(),
                flow.target()
            )
        }));
        let callers = BTreeSet::from_iter(flows.iter().map(|(source, _)| *source).filter(|source| source != subject));
        let asked_by = callers.into_iter().cloned().collect();
        troubles.push(WireTrouble { asked_by, ..WireTrouble::of_failing_calls(subject, output) });
    }

    if undelivered.len().max(failing.len()) > WARNINGS_MAX || summary.has_overflowed {
        let output = "Calls may fail between further services: there are too many reports to list or to hold.";
        let remedy = "Run `lictor traffic`.";
        troubles.push(WireTrouble::of_visibility("more-reports", "Reports incomplete", output.to_owned(), remedy));
    }
    troubles
}

fn describe(source: &str, flow: &Flow, failure: &str) -> String {
    let percent = 100.0 * (flow.rates.undelivered + flow.rates.denied) / flow.rates.total();
    let extent = if flow.sidecars == 0 { String::new() } else { format!("{percent:.0} % of the ") };
    format!("{extent}calls from {source} to {} are undelivered: {failure}", flow.target())
}

/// The call rates by caller and service, for the worst `ROWS_MAX` pairs. Empty at a new leader, whose sums would be too
/// low. A sidecar without a service has the empty name.
pub fn rates(
    monitoring: &Monitoring,
    view: &View,
    now: Instant,
    permissions: &dyn Authorizer,
) -> BTreeMap<(String, String), CallRates> {
    let summary = monitoring.traffic_summary(view, now);
    let mut pairs: BTreeMap<_, CallRates> = BTreeMap::new();
    if summary.is_early {
        return pairs;
    }

    for flow in summary.flows.iter().filter(|flow| !flow.service.is_empty() && is_visible(flow, permissions)) {
        let caller = if let Source::Service(name) = &flow.source { name.as_str() } else { "" };
        let pair = (folded(caller).into_owned(), folded(&flow.service).into_owned());
        if pairs.len() < ROWS_MAX || pairs.contains_key(&pair) {
            *pairs.entry(pair).or_default() += flow.rates;
        }
    }
    pairs
}
