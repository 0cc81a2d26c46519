//! Counts events where they happen, in atomics without a lock, and reports them in intervals of ten seconds.
//!
//! Every metric is named in `METRICS`, `QUEUE_METRICS`, `rows`, `Meter::gauges` or the modules `cluster` and
//! `subjects`. What the state machine counts itself arrives as [`Counts`].

use super::clients::Clients;
use super::cluster;
use super::recorder::{Buckets, Recorder};
use crate::os::{clock, machine};
use crate::tls::Tls;
use lictor_api::conditions::Active;
use lictor_api::http::Context;
use lictor_api::http::autopilot::HealthSummary;
use lictor_api::http::route::Route;
use lictor_api::http::routes::ROUTES;
use lictor_api::http::usage::Usage;
use lictor_base::metrics::{Counts, Report, Row, Sample};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Authorizer;
use lictor_core::view::{CONSUL_LEVEL, View};
use lictor_dispatch::admission::state::{Class, ClassSamples};
use lictor_gossip::MemberStatus;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

/// The gauge that exists for each active condition.
pub(crate) const CONDITION_GAUGE: &str = "lictor.condition";

/// Events that the runtime counts or times; the agent's core has its own [`Counts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// The leader wrote or deleted a key: ms until the response. The next six variants time other writes likewise.
    KvApply,
    TxnApply,
    CatalogRegister,
    CatalogDeregister,
    /// A session was created or destroyed.
    SessionApply,
    SessionRenew,
    /// A prepared query was created, changed or deleted.
    PreparedApply,
    /// Any proposal: ms from the proposal to its response.
    CommitTime,
    /// A quorum was asked for a read index: ms until the response.
    ConsistentRead,
    /// The leader wrote a transaction to its log store: ms. `StoreLogs` is the same on other servers.
    DispatchLog,
    StoreLogs,
    /// Time since the leader last heard from another server, sampled for each server: ms.
    LastContact,
    /// The beginning of the log was replaced by a snapshot of the state: ms from the first step to the last.
    Compaction,
    /// A DNS message was answered: ms from its arrival.
    DomainQuery,
    /// A DNS message was answered from data that may be stale by 5 s or more.
    StaleDomainQuery,
    /// A proposal was made.
    RaftApply,
    /// This server became leader, or began to follow one.
    StateLeader,
    StateFollower,
    /// A read of the catalog was answered from this agent's own view.
    RpcQuery,
    /// A call or command of another agent was accepted.
    RpcRequest,
    RpcAccept,
    /// A call or command was passed to another server; `ClientRpcFailed` counts those that failed.
    ClientRpc,
    ClientRpcFailed,
    /// Bytes of gossip's packets and requests.
    UdpSent,
    UdpReceived,
    TcpSent,
    TcpConnect,
    TcpAccept,
    /// The agent's thread took more than 5 ms for one turn.
    SlowTurn,
    /// The hub evaluated or encoded a response for a group of equal waiting reads, or answered one of them.
    HubEvaluation,
    HubEncode,
    HubAnswer,
    /// A waiting read was answered early without a change. Only a restored snapshot may cause that.
    HubEarly,
    /// A call was over a limit of `limits`.
    RateLimited,
    /// An HTTP request that did not block was answered: ms.
    HttpAnswer,
    /// A service or check of this agent has changed: ms until the catalog, and with it DNS, had it.
    ToCatalog,
    /// The catalog has changed: ms until waiting reads and streams were answered.
    ToWatchers,
    /// An xDS stream has begun: ms until its first response.
    XdsStreamStart,
    /// A turn of the agent's thread has begun: ms for which its oldest event has waited.
    TurnDelay,
    /// A join or a push/pull was deferred, because gossip had used up its time budget for member lists.
    ListDeferred,
    /// A line of the audit log was not written.
    AuditLost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Counter,
    /// The values are times, which Consul lists among the samples.
    Timer,
}

/// Every event, in the order of the enum, with the name of its metric.
const METRICS: [(Metric, Kind, &str); 41] = [
    (Metric::KvApply, Kind::Timer, "kvs.apply"),
    (Metric::TxnApply, Kind::Timer, "txn.apply"),
    (Metric::CatalogRegister, Kind::Timer, "catalog.register"),
    (Metric::CatalogDeregister, Kind::Timer, "catalog.deregister"),
    (Metric::SessionApply, Kind::Timer, "session.apply"),
    (Metric::SessionRenew, Kind::Timer, "session.renew"),
    (Metric::PreparedApply, Kind::Timer, "prepared-query.apply"),
    (Metric::CommitTime, Kind::Timer, "raft.commitTime"),
    (Metric::ConsistentRead, Kind::Timer, "rpc.consistentRead"),
    (Metric::DispatchLog, Kind::Timer, "raft.leader.dispatchLog"),
    (Metric::StoreLogs, Kind::Timer, "raft.rpc.appendEntries.storeLogs"),
    (Metric::LastContact, Kind::Timer, "raft.leader.lastContact"),
    (Metric::Compaction, Kind::Timer, "raft.snapshot.persist"),
    (Metric::DomainQuery, Kind::Timer, "dns.domain_query"),
    (Metric::StaleDomainQuery, Kind::Counter, "dns.stale_queries"),
    (Metric::RaftApply, Kind::Counter, "raft.apply"),
    (Metric::StateLeader, Kind::Counter, "raft.state.leader"),
    (Metric::StateFollower, Kind::Counter, "raft.state.follower"),
    (Metric::RpcQuery, Kind::Counter, "rpc.query"),
    (Metric::RpcRequest, Kind::Counter, "rpc.request"),
    (Metric::RpcAccept, Kind::Counter, "rpc.accept_conn"),
    (Metric::ClientRpc, Kind::Counter, "client.rpc"),
    (Metric::ClientRpcFailed, Kind::Counter, "client.rpc.failed"),
    (Metric::UdpSent, Kind::Counter, "memberlist.udp.sent"),
    (Metric::UdpReceived, Kind::Counter, "memberlist.udp.received"),
    (Metric::TcpSent, Kind::Counter, "memberlist.tcp.sent"),
    (Metric::TcpConnect, Kind::Counter, "memberlist.tcp.connect"),
    (Metric::TcpAccept, Kind::Counter, "memberlist.tcp.accept"),
    (Metric::SlowTurn, Kind::Counter, "lictor.turn.slow"),
    (Metric::HubEvaluation, Kind::Counter, "lictor.hub.evaluations"),
    (Metric::HubEncode, Kind::Counter, "lictor.hub.encodes"),
    (Metric::HubAnswer, Kind::Counter, "lictor.hub.answers"),
    (Metric::HubEarly, Kind::Counter, "lictor.hub.early"),
    (Metric::RateLimited, Kind::Counter, "rpc.rate_limit.exceeded"),
    (Metric::HttpAnswer, Kind::Timer, "lictor.http.answer"),
    (Metric::ToCatalog, Kind::Timer, "lictor.propagation.catalog"),
    (Metric::ToWatchers, Kind::Timer, "lictor.propagation.watch"),
    (Metric::XdsStreamStart, Kind::Timer, "xds.server.streamStart"),
    (Metric::TurnDelay, Kind::Timer, "lictor.turn.delay"),
    (Metric::ListDeferred, Kind::Counter, "lictor.gossip.requests_deferred"),
    (Metric::AuditLost, Kind::Counter, "lictor.audit.lost"),
];

/// Events whose durations are also shown as histograms.
const HISTOGRAMS: [(Metric, &str); 5] = [
    (Metric::HttpAnswer, "lictor.http.seconds"),
    (Metric::DomainQuery, "lictor.dns.seconds"),
    (Metric::CommitTime, "lictor.commit.seconds"),
    (Metric::ToCatalog, "lictor.propagation.catalog.seconds"),
    (Metric::ToWatchers, "lictor.propagation.watch.seconds"),
];

/// Queries that Consul counts separately from `api.http`, by service.
const QUERIES: [(&str, &str); 4] = [
    ("/v1/catalog/service/{service}", "catalog.service.query"),
    ("/v1/catalog/connect/{service}", "catalog.connect.query"),
    ("/v1/health/service/{service}", "health.service.query"),
    ("/v1/health/connect/{service}", "health.connect.query"),
];

/// The metrics of a server's admission queues, in the order of `ClassSamples::into_array`. Each priority class has all.
const QUEUE_METRICS: [(Kind, &str); 3] = [
    (Kind::Timer, "lictor.queue.delay"),
    (Kind::Counter, "lictor.queue.refused"),
    (Kind::Counter, "lictor.queue.abandoned"),
];

/// All samples: first those of routes, then those of events, then those of the queues.
type Samples = Vec<Sample>;

fn no_samples() -> Samples {
    vec![Sample::default(); ROUTES.len() + METRICS.len() + Class::ALL.len() * QUEUE_METRICS.len()]
}

#[derive(Debug, Default)]
struct Intervals {
    begun_ms: u64,
    /// The current interval, as far as it was taken from the recorders.
    current: Samples,
    /// The last complete interval.
    last: Option<(u64, Samples, Counts)>,
    total: Samples,
    /// The agent's counters when the interval began.
    counts: Counts,
    /// The samples that statsd has not got yet (`unsent`), and the agent's counters at the last send (`sent`).
    unsent: Samples,
    sent: Counts,
}

/// Collects all metrics of an agent.
#[derive(Debug)]
pub struct Meter {
    recorders: Box<[Recorder]>,
    histograms: [Buckets; HISTOGRAMS.len()],
    counts: Mutex<Counts>,
    blocking: AtomicUsize,
    /// The number of open xDS streams.
    pub(crate) xds_streams: AtomicUsize,
    /// DNS queries by client.
    pub clients: Clients,
    intervals: Mutex<Intervals>,
    cluster: cluster::Gauges,
    /// The agent's certificates, once they are read.
    pub tls: OnceLock<Arc<Tls>>,
    /// When the newest automatic backup last matched the catalog, in Unix ms.
    pub(crate) backup_ms: Mutex<Option<u64>>,
    pub(crate) state: OnceLock<Arc<lictor_dispatch::state::State>>,
}

impl Default for Meter {
    fn default() -> Self {
        let count = ROUTES.len() + METRICS.len();
        Self {
            recorders: (0..count).map(|_| Recorder::default()).collect(),
            histograms: Default::default(),
            counts: Mutex::default(),
            blocking: AtomicUsize::new(0),
            xds_streams: AtomicUsize::new(0),
            clients: Clients::default(),
            intervals: Mutex::new(Intervals {
                begun_ms: clock::unix_ms(),
                current: no_samples(),
                total: no_samples(),
                unsent: no_samples(),
                ..Intervals::default()
            }),
            cluster: cluster::Gauges::default(),
            tls: OnceLock::new(),
            backup_ms: Mutex::default(),
            state: OnceLock::new(),
        }
    }
}

/// Counts a waiting read as long as this value lives.
#[derive(Debug)]
pub(crate) struct BlockingGuard<'a>(&'a AtomicUsize);

impl Drop for BlockingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

fn ms(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

impl Meter {
    /// Records one event of this size.
    pub(crate) fn count(&self, metric: Metric, size: usize) {
        self.recorders[ROUTES.len() + metric as usize].add(1, size as f64);
    }

    /// Records `times` events.
    pub(crate) fn count_each(&self, metric: Metric, times: u64) {
        self.recorders[ROUTES.len() + metric as usize].add(times, 1.0);
    }

    /// Records one event of this duration.
    pub(crate) fn took(&self, metric: Metric, span: Duration) {
        self.took_each(metric, 1, span);
    }

    /// Records `times` events of this duration each.
    pub(crate) fn took_each(&self, metric: Metric, times: usize, span: Duration) {
        self.recorders[ROUTES.len() + metric as usize].add(times as u64, ms(span));
        if let Some(position) = HISTOGRAMS.iter().position(|(candidate, _)| *candidate == metric) {
            self.histograms[position].add(times as u64, span);
        }
    }

    /// Records an HTTP request that was served.
    pub(crate) fn served(&self, route: &'static Route, span: Duration) {
        if let Some(position) = ROUTES.iter().position(|known| std::ptr::eq(known, route)) {
            self.recorders[position].add(1, ms(span));
        }
    }

    /// Counts a read that begins to wait.
    pub(crate) fn blocks(&self) -> BlockingGuard<'_> {
        self.blocking.fetch_add(1, Relaxed);
        BlockingGuard(&self.blocking)
    }

    /// Stores the agent's own counters.
    pub(crate) fn counted(&self, counts: Counts) {
        *lock(&self.counts) = counts;
    }

    fn counts(&self) -> Counts {
        *lock(&self.counts)
    }

    fn intervals(&self) -> MutexGuard<'_, Intervals> {
        lock(&self.intervals)
    }

    /// Moves what the recorders hold into the current interval and the total.
    fn collect(&self, intervals: &mut Intervals) {
        let queues = self.state.get().map(|state| state.admission().take_samples()).unwrap_or_default();
        let queues = queues.into_iter().flat_map(ClassSamples::into_array);
        for (position, sample) in self.recorders.iter().map(Recorder::take).chain(queues).enumerate() {
            intervals.current[position].merge(&sample);
            intervals.total[position].merge(&sample);
            intervals.unsent[position].merge(&sample);
        }
    }

    /// On the leader: records the time since it heard from each other server.
    pub(crate) fn record_contacts(&self, view: &View) {
        let others = view.servers.iter().filter(|server| view.leading && !server.leader);
        for span in others.filter_map(|server| server.health?.last_contact) {
            self.took(Metric::LastContact, span);
        }
    }

    /// Ends the current interval.
    pub(crate) fn turn(&self, now_ms: u64) {
        self.clients.turn();
        let counts = self.counts();
        let mut intervals = self.intervals();
        self.collect(&mut intervals);
        let window = std::mem::replace(&mut intervals.current, no_samples());
        let before = std::mem::replace(&mut intervals.counts, counts);
        let begun_ms = std::mem::replace(&mut intervals.begun_ms, now_ms);
        intervals.last = Some((begun_ms, window, since(counts, before)));
    }

    /// When the last complete interval began, in ms since 1970.
    pub(crate) fn complete(&self) -> Option<u64> {
        self.intervals().last.as_ref().map(|(begun_ms, ..)| *begun_ms)
    }

    /// The last complete interval, or the current one while it is the first. Gauges have their present values.
    pub(crate) fn interval(&self, context: &Context<'_>) -> Report {
        let counts = self.counts();
        let mut intervals = self.intervals();
        self.collect(&mut intervals);
        let report = match &intervals.last {
            Some((begun_ms, window, counts)) => rows(*begun_ms, window, *counts),
            None => rows(intervals.begun_ms, &intervals.current, since(counts, intervals.counts)),
        };
        drop(intervals);
        Report { gauges: self.gauges(context), ..report }
    }

    /// Everything since the last call, for statsd.
    pub(crate) fn unsent(&self, context: &Context<'_>) -> Report {
        let counts = self.counts();
        let mut intervals = self.intervals();
        self.collect(&mut intervals);
        let window = std::mem::replace(&mut intervals.unsent, no_samples());
        let before = std::mem::replace(&mut intervals.sent, counts);
        drop(intervals);
        Report { gauges: self.gauges(context), ..rows(0, &window, since(counts, before)) }
    }

    /// Number of requests of clients and agents since the start.
    pub(crate) fn requests(&self) -> u64 {
        let mut intervals = self.intervals();
        self.collect(&mut intervals);
        let (routes, events) = intervals.total.split_at(ROUTES.len());
        let requests = [Metric::DomainQuery, Metric::RpcRequest].map(|metric| &events[metric as usize]);
        routes.iter().chain(requests).map(|sample| sample.count).sum()
    }

    /// Everything since the start.
    pub(crate) fn total(&self, context: &Context<'_>) -> Report {
        let counts = self.counts();
        let mut intervals = self.intervals();
        self.collect(&mut intervals);
        let report = rows(intervals.begun_ms, &intervals.total, counts);
        drop(intervals);
        let histograms =
            HISTOGRAMS.iter().zip(&self.histograms).map(|((_, name), buckets)| Row::new(name, buckets.read()));
        Report { gauges: self.gauges(context), histograms: histograms.collect(), ..report }
    }

    /// The leader's gauges that name services and nodes, as far as a reader may see them.
    pub(crate) fn named_gauges(&self, context: &Context<'_>, permissions: &dyn Authorizer) -> Vec<Row<f64>> {
        if !context.view.leading {
            return Vec::new();
        }
        let mut rows = self.cluster.named(context, &self.conditions(context.now), permissions);
        if let Some(state) = self.state.get() {
            rows.extend(cluster::traffic_gauges(state.monitoring(), context, permissions));
        }
        rows.into_iter().map(|row| row.with("datacenter", context.facts.config.datacenter.as_str())).collect()
    }

    fn conditions(&self, now: Instant) -> Vec<Active> {
        self.state.get().map(|state| state.conditions().active(now)).unwrap_or_default()
    }

    fn gauges(&self, context: &Context<'_>) -> Vec<Row<f64>> {
        let Context { view, local, facts, now, .. } = context;
        let datacenter = |row: Row<f64>| row.with("datacenter", facts.config.datacenter.as_str());
        let alive = |role: &str| {
            let members = local.members.iter().filter(|member| member.status == MemberStatus::Alive);
            members.filter(|member| member.tags.get("role").is_some_and(|known| known == role)).count()
        };

        let mut gauges = vec![
            Row::new("version", 1.0).with("version", CONSUL_LEVEL).with("pre_release", ""),
            Row::new("memberlist.health.score", f64::from(self.counts().health_score)),
            Row::new("lictor.checks.flapping", self.counts().flapping as f64),
            Row::new("rpc.queries_blocking", self.blocking.load(Relaxed) as f64),
            Row::new("xds.server.streams", self.xds_streams.load(Relaxed) as f64).with("version", "v3"),
            datacenter(Row::new("members.servers", alive("consul") as f64)),
            datacenter(Row::new("members.clients", alive("node") as f64)),
        ];
        if let Some(state) = self.state.get() {
            gauges.extend(peer_gauges(state, *now));
        }

        let active = self.conditions(*now);
        gauges.push(Row::new("lictor.conditions.active", active.len() as f64));
        gauges.extend(
            active.iter().map(|condition| Row::new(CONDITION_GAUGE, 1.0).with("condition", condition.kind.name())),
        );

        let busiest = self.clients.busiest().into_iter();
        gauges.extend(busiest.map(|(client, queries)| {
            Row::new("lictor.dns.clients", queries as f64).with("client", client.to_string())
        }));

        if let Some(tls) = self.tls.get() {
            gauges.extend(tls.expires_in().map(|seconds| Row::new("agent.tls.cert.expiry", seconds as f64)));
            gauges.extend(tls.authority_expires_in().map(|seconds| Row::new("lictor.tls.ca.expiry", seconds as f64)));
            gauges.push(Row::new("lictor.tls.expiring", tls.count_expiring() as f64));
        }

        let backup_age = lock(&self.backup_ms).map(|saved_ms| clock::unix_ms().saturating_sub(saved_ms) / 1000);
        gauges.extend(backup_age.map(|seconds| Row::new("lictor.backup.age", seconds as f64)));
        if let Some(memory) = machine::own_memory() {
            gauges.push(Row::new("runtime.alloc_bytes", memory.heap as f64));
            gauges.push(Row::new("runtime.sys_bytes", memory.resident as f64));
        }

        if facts.config.server && view.leading {
            let HealthSummary { healthy, failure_tolerance } = HealthSummary::of(&view.servers);
            gauges.push(Row::new("autopilot.healthy", f64::from(u8::from(healthy))));
            gauges.push(Row::new("autopilot.failure_tolerance", failure_tolerance as f64));
            gauges.extend(self.cluster.counts(context, &active).into_iter().map(datacenter));
        }

        if facts.config.server {
            let usage = Usage::from(&view.store);
            for (kind, count) in usage.connect_service_instances.by_kind() {
                gauges.push(datacenter(Row::new("state.connect_instances", count as f64)).with("kind", kind));
            }
            let billable = usage.billable_service_instances as f64;
            gauges.push(datacenter(Row::new("state.billable_service_instances", billable)));

            let sizes = view.store.sizes();
            gauges.extend([
                Row::new("server.isLeader", f64::from(u8::from(view.leading))),
                Row::new("raft.peers", view.servers.len() as f64),
                Row::new("raft.applied_index", view.applied.0 as f64),
                Row::new("raft.last_index", view.last_index(facts.node_id).0 as f64),
                datacenter(Row::new("state.nodes", sizes.nodes as f64)),
                datacenter(Row::new("state.services", sizes.services as f64)),
                datacenter(Row::new("state.service_instances", sizes.instances as f64)),
                datacenter(Row::new("state.kv_entries", sizes.keys as f64)),
                // Only the leader expires sessions, so only it reports their number, as in Consul.
                Row::new("session_ttl.active", if view.leading { sizes.mortal_sessions as f64 } else { 0.0 }),
                datacenter(Row::new("lictor.state.checks", sizes.checks as f64)),
                datacenter(Row::new("lictor.state.retained_instances", view.store.retained_count() as f64)),
                datacenter(Row::new("lictor.state.sessions", sizes.sessions as f64)),
                datacenter(Row::new("lictor.state.prepared_queries", sizes.prepared as f64)),
            ]);
        }
        gauges
    }
}

/// The difference between two sets of counters. Gauges keep their present value.
const fn since(now: Counts, before: Counts) -> Counts {
    Counts {
        joined: now.joined - before.joined,
        left: now.left - before.left,
        failed: now.failed - before.failed,
        updated: now.updated - before.updated,
        packets_refused: now.packets_refused - before.packets_refused,
        packets_malformed: now.packets_malformed - before.packets_malformed,
        requests_refused: now.requests_refused - before.requests_refused,
        dials_dropped: now.dials_dropped - before.dials_dropped,
        health_score: now.health_score,
        flapping: now.flapping,
    }
}

/// Builds a report with the counters and timers, but no gauges. Routes without requests are left out.
fn rows(begun_ms: u64, window: &[Sample], counts: Counts) -> Report {
    let (routes, events) = window.split_at(ROUTES.len());
    let mut samples: Vec<Row<Sample>> = ROUTES
        .iter()
        .zip(routes)
        .filter(|(_, sample)| sample.count > 0)
        .map(|(route, sample)| {
            Row::new("api.http", *sample).with("method", route.method.as_str()).with("path", path(route))
        })
        .collect();

    let Counts {
        joined,
        left,
        failed,
        updated,
        packets_refused,
        packets_malformed,
        requests_refused,
        dials_dropped,
        health_score: _,
        flapping: _,
    } = counts;
    let mut counters: Vec<Row<Sample>> = [
        ("serf.member.join", joined),
        ("serf.member.left", left),
        ("serf.member.failed", failed),
        ("serf.member.update", updated),
        ("lictor.gossip.packets_refused", packets_refused),
        ("lictor.gossip.packets_malformed", packets_malformed),
        ("lictor.gossip.requests_refused", requests_refused),
        ("lictor.gossip.dials_dropped", dials_dropped),
    ]
    .map(|(name, count)| Row::new(name, Sample::ones(count)))
    .into();

    for (template, name) in QUERIES {
        let requests = ROUTES.iter().zip(routes).filter(|(route, _)| route.pattern.template() == template);
        counters.push(Row::new(name, Sample::ones(requests.map(|(_, sample)| sample.count).sum())));
    }

    for ((_, kind, name), sample) in METRICS.iter().zip(events) {
        let rows = if *kind == Kind::Timer { &mut samples } else { &mut counters };
        rows.push(Row::new(name, *sample));
    }
    for (class, queue) in Class::ALL.iter().zip(events[METRICS.len()..].chunks(QUEUE_METRICS.len())) {
        for ((kind, name), sample) in QUEUE_METRICS.iter().zip(queue) {
            let rows = if *kind == Kind::Timer { &mut samples } else { &mut counters };
            rows.push(Row::new(name, *sample).with("class", class.name()));
        }
    }

    Report { begun_ms, counters, samples, ..Report::default() }
}

/// The `path` label of a route, as in Consul: `/v1/kv/{key}` is `v1.kv._`.
fn path(route: &Route) -> String {
    route.pattern.path("_").trim_start_matches('/').replace('/', ".")
}

/// The gauges of other datacenters and of monitors.
fn peer_gauges(state: &lictor_dispatch::state::State, now: Instant) -> impl Iterator<Item = Row<f64>> {
    let wan = state.federation().status(now);
    let lag = wan.replication.lag(now).map(|lag| Row::new("lictor.replication.lag", lag.as_secs_f64()));
    let datacenters = wan.datacenters.into_iter().map(|(name, error)| {
        Row::new("lictor.wan.reachable", f64::from(u8::from(error.is_none()))).with("datacenter", name)
    });
    let votes = state.monitoring().vote_counts(now).into_iter().map(|((monitor, vote), count)| {
        Row::new("lictor.monitor.votes", count as f64).with("monitor", monitor.to_string()).with("vote", vote)
    });
    datacenters.chain(lag).chain(votes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_api::acl::ANYONE;
    use lictor_base::time::Instant;
    use lictor_core::view::LocalView;

    fn find<'a>(rows: &'a [Row<Sample>], name: &str) -> &'a Row<Sample> {
        rows.iter().find(|row| row.name == name).expect("a row of that name")
    }

    #[test]
    fn events_have_places_of_their_own() {
        for (position, (metric, _, name)) in METRICS.iter().enumerate() {
            assert_eq!(*metric as usize, position, "{metric:?}");
            assert_eq!(METRICS.iter().filter(|(_, _, other)| other == name).count(), 1, "{name}");
        }
    }

    #[test]
    fn an_interval_ends_and_the_total_goes_on() {
        let meter = Meter::default();
        let view = View::default();
        let local = LocalView::default();
        let facts = crate::test_facts();
        let context = &Context {
            view: &view,
            local: &local,
            facts: &facts,
            now: Instant(0),
            unix_ms: 0,
            speaker: &ANYONE,
            properties: &[],
        };
        let kv = ROUTES.iter().find(|route| route.pattern.template() == "/v1/kv/{key}").expect("a route");
        meter.served(kv, Duration::from_millis(2));
        meter.served(kv, Duration::from_millis(4));
        meter.count(Metric::UdpSent, 100);
        meter.counted(Counts { joined: 2, ..Counts::default() });
        let first = meter.interval(context);
        let row = &first.samples[0];
        assert_eq!((row.name, row.value.count, row.value.sum, row.value.max), ("api.http", 2, 6.0, 4.0));
        assert_eq!(row.labels, [("method", "GET".to_owned()), ("path", "v1.kv._".to_owned())]);
        assert_eq!(find(&first.counters, "memberlist.udp.sent").value.sum, 100.0);
        assert_eq!(meter.interval(context).samples[0], *row, "reading changes nothing");

        meter.turn(10_000);
        meter.count(Metric::UdpSent, 50);
        let last = meter.interval(context);
        assert_eq!(find(&last.counters, "memberlist.udp.sent").value.sum, 100.0, "the complete interval");
        meter.counted(Counts { joined: 3, ..Counts::default() });
        meter.turn(20_000);
        let last = meter.interval(context);
        assert_eq!((last.begun_ms, find(&last.counters, "memberlist.udp.sent").value.sum), (10_000, 50.0));
        assert_eq!(find(&last.counters, "serf.member.join").value.count, 1);
        assert_eq!(last.samples.iter().filter(|row| row.name == "api.http").count(), 0);
        let total = meter.total(context);
        assert_eq!(
            find(&total.counters, "memberlist.udp.sent").value,
            Sample { count: 2, sum: 150.0, squares: 12_500.0, min: 50.0, max: 100.0 }
        );
        assert_eq!(find(&total.counters, "serf.member.join").value.count, 3);
    }

    #[test]
    fn waiting_reads_are_a_gauge() {
        let meter = Meter::default();
        let view = View::default();
        let local = LocalView::default();
        let facts = crate::test_facts();
        let context = &Context {
            view: &view,
            local: &local,
            facts: &facts,
            now: Instant(0),
            unix_ms: 0,
            speaker: &ANYONE,
            properties: &[],
        };
        let waiting = || {
            let gauges = meter.gauges(context);
            gauges.iter().find(|row| row.name == "rpc.queries_blocking").map(|row| row.value)
        };
        let blocked = meter.blocks();
        assert_eq!(waiting(), Some(1.0));
        drop(blocked);
        assert_eq!(waiting(), Some(0.0));
    }
}
