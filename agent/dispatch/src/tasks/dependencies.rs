//! Records which services this node looks up, over DNS and HTTP, and reports them to the catalog as its dependencies.
//! A look-up is attributed when it happens, so that it never passes to a service that is registered later.

use super::misses::{DELAY, Misses, OBSERVER_DELAY};
use super::outages;
use crate::authorize::identify_locally;
use crate::forward::retry_delay;
use crate::host::{Host, sleep};
use crate::sync::{self, Submitter};
use futures_util::future::join;
use lictor_api::acl::Caller;
use lictor_api::call::Call;
use lictor_base::backoff::Backoff;
use lictor_base::sync::lock;
use lictor_base::time::{Instant, median};
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::model::{Attribution, Dependency, ServiceKind, ServiceName, folded};
use lictor_catalog::{Authorizer as _, Command, Outcome};
use lictor_core::effect::PushResult;
use lictor_core::server::rpc_addresses;
use lictor_core::view::LocalView;
use lictor_local::Credential;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How often to check for unreported dependencies.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// Delay after a report was refused.
const RETRY: Backoff = Backoff::new(INTERVAL, Duration::from_secs(30));
/// Interval at which a dependency that is still in use is reported again. The catalog drops it after twice as long.
const REPEAT: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of dependencies that are remembered. Far more than the catalog takes, so that they are not sent
/// repeatedly.
const TRACKED_MAX: usize = 2048;
/// Replaces [`REPEAT`] while the catalog may have dropped dependencies, so that they return once it has room.
const REPEAT_WHEN_FULL: Duration = Duration::from_secs(30);
/// Maximum number of dependencies in one report, and of one node in the catalog.
const REPORT_MAX: usize = 512;
/// The delay after an eviction. It limits the writes of an agent whose clients keep looking up new names.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum length of a name, in bytes. DNS has no longer ones.
const NAME_MAX: usize = 255;
/// How often the leader renews its records of the services that have lost their last instance.
const LOSSES_INTERVAL: Duration = Duration::from_secs(10);
/// The prefix of the path at which proxies look up a service.
const MESH_PATH: &str = "/v1/health/connect/";

/// The services that clients on this node have looked up.
#[derive(Debug, Default)]
pub struct Dependencies {
    usage: Mutex<BTreeMap<Dependency, Usage>>,
    misses: Mutex<Misses>,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    last_used: Instant,
    reported: Option<Instant>,
}

impl Usage {
    /// Whether the dependency was never reported, or was used at least `repeat` after its last report.
    fn needs_report(self, repeat: Duration) -> bool {
        self.reported.is_none_or(|reported| self.last_used.since(reported) >= repeat)
    }
}

impl Dependencies {
    fn usage(&self) -> MutexGuard<'_, BTreeMap<Dependency, Usage>> {
        lock(&self.usage)
    }

    /// Records a client's look-up of a service. Clients that are not on this node are ignored.
    pub fn ask(&self, local: &LocalView, client: IpAddr, service: &str, now: Instant) {
        if let Some(by) = attribute(local, client, service) {
            self.record_hit(by, service, DELAY, now);
        }
    }

    /// As [`Self::ask`], for a look-up that has found no healthy instance. A remote client is attributed to this node.
    pub fn miss(&self, local: &LocalView, client: IpAddr, service: &str, now: Instant) {
        self.record_miss(attribute(local, client, service).unwrap_or(Attribution::Node), service, DELAY, now);
    }

    /// Returns a guard to hold during a request. A blocking query for a service without instances can wait for minutes,
    /// and counts as a continuing failed look-up meanwhile.
    pub fn begin_read(&self, call: &Call, claimed: Option<&str>) -> impl Send + use<> {
        match ["/v1/health/service/", "/v1/catalog/service/", MESH_PATH]
            .iter()
            .find_map(|path| call.path.strip_prefix(path))
        {
            Some(service) if call.params.has("index") && claimed != Some("") => lock(&self.misses).hold(service),
            _ => Vec::new(),
        }
    }

    /// Records a successful read of a service over HTTP. `claimed` is the calling service that a sidecar names, or
    /// empty for a diagnostic read, which is ignored.
    pub fn record_read<H: Host>(
        &self,
        host: &H,
        call: &Call,
        claimed: Option<&str>,
        service: &str,
        has_instances: bool,
    ) {
        let is_remote = |name: &str| !name.is_empty() && !name.eq_ignore_ascii_case(&host.facts().config.datacenter);
        let is_blocking = call.params.has("index");
        let may_identify = claimed.is_some() || !call.secret().is_empty();
        if claimed == Some("")
            || (has_instances && !is_blocking && !may_identify)
            || call.params.get("dc").is_some_and(is_remote)
        {
            return;
        }

        let local = host.local();
        let Some(by_address) = attribute(&local, call.source.unwrap_or_else(|| Ipv4Addr::LOCALHOST.into()), service)
        else {
            return;
        };

        let caller = may_identify.then(|| cached_caller(host, call.secret())).flatten();
        let identified = caller.as_ref().and_then(|caller| match claimed {
            Some(name) => caller.may.allows(Access::Write, Resource::Service, name).then_some(name),
            None => caller.may.rights()?.own_service(),
        });

        let delay = if claimed.is_some() { DELAY } else { OBSERVER_DELAY };
        // A mesh read that names no caller is taken for the agent's own read on behalf of Envoy.
        let is_for_envoy = claimed.is_none() && call.path.starts_with(MESH_PATH);
        let by = match identified.filter(|name| name.len() <= NAME_MAX) {
            Some(name) => Attribution::Service(name),
            None if call.source.is_none() && !is_for_envoy => return,
            // A single read may come from an operator.
            None if has_instances && !is_blocking => return,
            None => by_address,
        };

        if !has_instances {
            self.record_miss(by, service, delay, host.now());
        } else if !is_for_envoy {
            self.record_hit(by, service, delay, host.now());
        } else if let Some(dependency) = dependency(by, service) {
            // Gateways and transparent proxies watch services that they never call, so this only ends a miss.
            lock(&self.misses).record_hit(&dependency, delay, host.now());
        }
    }

    fn record_miss(&self, by: Attribution<'_>, service: &str, delay: Duration, now: Instant) {
        let Some(dependency) = dependency(by, service) else { return };
        let was_resolved = self.usage().contains_key(&dependency);
        lock(&self.misses).record(dependency, was_resolved, delay, now);
    }

    fn record_hit(&self, by: Attribution<'_>, service: &str, delay: Duration, now: Instant) {
        let Some(dependency) = dependency(by, service) else { return };
        lock(&self.misses).record_hit(&dependency, delay, now);
        let mut usage = self.usage();
        let full = usage.len() >= TRACKED_MAX;
        match usage.get_mut(&dependency) {
            Some(known) => known.last_used = now,
            None if full => {}
            None => {
                usage.insert(dependency, Usage { last_used: now, reported: None });
            }
        }
    }

    /// Reports everything again, because the catalog may have lost it.
    pub(crate) fn resend(&self, now: Instant) {
        let mut usage = self.usage();
        usage.retain(|_, usage| now.since(usage.last_used) < REPEAT);
        usage.values_mut().for_each(|usage| usage.reported = None);
    }

    fn unreported(&self) -> Vec<Dependency> {
        let usage = self.usage();
        let repeat = if usage.len() > REPORT_MAX { REPEAT_WHEN_FULL } else { REPEAT };
        usage
            .iter()
            .filter(|(_, usage)| usage.needs_report(repeat))
            .map(|(dependency, _)| dependency.clone())
            .take(REPORT_MAX)
            .collect()
    }

    /// Evicts old entries before the table is full. Returns whether any that are still in use were evicted.
    fn evict(&self, local: &LocalView, now: Instant) -> bool {
        let mut usage = self.usage();
        let was_full = usage.len() > REPORT_MAX;
        usage.retain(|Dependency { by, .. }, usage| {
            let is_gone =
                matches!(Attribution::decode(by), Attribution::Instance(_)) && !local.services.contains_key(by);
            now.since(usage.last_used) < REPEAT && !is_gone
        });
        if was_full && usage.len() <= REPORT_MAX {
            usage.values_mut().for_each(|usage| usage.reported = None);
        }
        if usage.len() < TRACKED_MAX - REPORT_MAX {
            return false;
        }
        let middle = median(usage.values().map(|usage| usage.last_used));
        usage.retain(|_, usage| usage.last_used > middle);
        true
    }

    fn mark_reported(&self, dependencies: &[Dependency], now: Instant) {
        let mut usage = self.usage();
        for dependency in dependencies {
            if let Some(usage) = usage.get_mut(dependency) {
                usage.reported = Some(now);
            }
        }
    }
}

/// `None` if no service can have this name.
fn dependency(by: Attribution<'_>, service: &str) -> Option<Dependency> {
    let is_name = (1..=NAME_MAX).contains(&service.len());
    is_name.then(|| Dependency { by: by.encode(), service: ServiceName::from(&*folded(service)) })
}

/// Attributes a look-up of `service` to a local caller by the client's address; `None` for another machine.
fn attribute<'a>(local: &'a LocalView, client: IpAddr, service: &str) -> Option<Attribution<'a>> {
    let client = client.to_canonical();
    let has = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address.to_canonical() == client);
    let is_node = client.is_loopback() || has(&local.node.address);
    let mut candidates = local.services.values().filter(|row| is_node || has(&row.address)).peekable();
    if !is_node {
        candidates.peek()?;
    }
    let mut others = candidates
        .filter(|row| row.kind != ServiceKind::ConnectProxy && !(is_node && row.name.eq_ignore_ascii_case(service)));
    let only = others.next().filter(|first| others.all(|other| other.name.eq_ignore_ascii_case(&first.name)));
    Some(match only {
        Some(only) if is_node => Attribution::Probable(&only.name),
        Some(only) => Attribution::Instance(&only.id),
        None => Attribution::Node,
    })
}

/// The caller of a request that was just served, unless a server would have to be asked.
fn cached_caller<H: Host>(host: &H, given: &str) -> Option<Arc<Caller>> {
    let resolver = host.resolver();
    let secret = resolver.secret_for(given);
    if host.facts().config.server || !resolver.enabled() {
        return identify_locally(host, &host.view(), &secret).ok();
    }
    resolver.told(&secret, host.now(), host.unix_ms()).map(|(caller, _)| caller)
}

/// At the leader: records that services which have lost their last instance existed, and lets old misses expire.
async fn maintain_losses<H: Host>(host: &H, dependencies: &Dependencies) {
    // The journal will forget that they existed, but their troubles must last.
    for service in host.view().store.lost_with_minimum() {
        dependencies.record_hit(Attribution::Evidence, &service, DELAY, host.now());
    }
    // Misses expire by the log's time, which only a write advances.
    if host.view().store.has_misses() {
        report(host, Vec::new(), Submitter::Leader).await;
    }
}

pub(super) async fn report<H: Host>(host: &H, on: Vec<Dependency>, submitter: Submitter<'_>) -> PushResult {
    let command = Command::Depend { node: host.facts().node_name.as_str().into(), on };
    sync::submit(host, command, submitter, || {}).await
}

/// Reports new dependencies and misses to the catalog. Never returns.
pub async fn run<H: Host>(host: &H, dependencies: &Dependencies) {
    join(report_lookups(host, dependencies), outages::run(host)).await;
}

async fn report_lookups<H: Host>(host: &H, dependencies: &Dependencies) {
    let facts = host.facts();
    let mut backoff = RETRY;
    let mut maintained = host.now();

    loop {
        sleep(host, host.now().until_tick(INTERVAL)).await;
        if dependencies.evict(&host.local(), host.now()) {
            sleep(host, EVICTION_INTERVAL).await;
        }

        if host.view().leading && host.now().since(maintained) >= LOSSES_INTERVAL {
            maintained = host.now();
            maintain_losses(host, dependencies).await;
        }

        let has_servers = || !rpc_addresses(&host.local().members, &facts.config.datacenter).is_empty();
        let token = || host.resolver().credential(&Credential::Agent);
        let misses = lock(&dependencies.misses).take_due(host.now());
        if !misses.is_empty() && has_servers() {
            report(host, misses, Submitter::Token(&token())).await;
        }

        let unreported = dependencies.unreported();
        if unreported.is_empty() || !has_servers() {
            continue;
        }

        // Mark them before the write, so that a `resend` during it is not lost.
        dependencies.mark_reported(&unreported, host.now());
        match report(host, unreported, Submitter::Token(&token())).await {
            PushResult::Applied(Outcome::Done) => backoff = RETRY,
            // The node is not in the catalog yet, or there is no leader.
            refused => {
                tracing::debug!("service dependencies were not reported: {refused:?}");
                dependencies.resend(host.now());
                sleep(host, retry_delay(host, backoff.delay(&mut host.rng()))).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Node, Service};

    #[test]
    fn only_an_address_of_one_service_identifies_it() {
        use Attribution::{Instance, Node, Probable};
        for (services, client, expected) in [
            ("db@", "127.0.0.1", Some(Node)),
            ("db@ web@", "127.0.0.1", Some(Probable("web"))),
            ("web@ blog@", "127.0.0.1", Some(Node)),
            ("web@10.1.0.7 blog@", "10.1.0.7", Some(Instance("web"))),
            ("web@10.1.0.7 blog@10.1.0.7", "10.1.0.7", Some(Node)),
            ("web@", "10.1.0.7", None),
        ] {
            let rows = services.split(' ').filter_map(|one| one.split_once('@')).map(|(name, address)| {
                let row = Service { id: name.into(), name: name.into(), address: address.into(), ..Service::default() };
                (row.id.clone(), Arc::new(row))
            });
            let local = LocalView { services: Arc::new(rows.collect()), ..LocalView::default() };
            assert_eq!(attribute(&local, client.parse().unwrap(), "DB"), expected, "{services} from {client}");
        }
    }

    #[test]
    fn who_asks_is_known_by_the_address() {
        let pod =
            Service { id: "web-1".into(), name: "web".into(), address: "10.1.0.7".to_owned(), ..Service::default() };
        let local = LocalView {
            node: Arc::new(Node { address: "10.0.0.1".to_owned(), ..Node::default() }),
            services: Arc::new([(pod.id.clone(), Arc::new(pod))].into()),
            ..LocalView::default()
        };
        let all = Dependencies::default();
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        for (client, service) in
            [("127.0.0.1", "DB"), ("::ffff:10.0.0.1", "db"), ("10.1.0.7", "db"), ("10.9.9.9", "db")]
        {
            all.ask(&local, client.parse().expect("an address"), service, at(1));
        }
        let mut unreported = all.unreported();
        unreported.sort();
        let of = |by: &str| Dependency { by: by.into(), service: "db".into() };
        assert_eq!(unreported, [of("\0?web"), of("web-1")], "not what asks from elsewhere");
        all.mark_reported(&unreported, at(2));
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3));
        assert_eq!(all.unreported(), [], "the catalog knows it");
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3) + REPEAT);
        assert_eq!(all.unreported(), [of("\0?web")], "it would forget it");
        (0..REPORT_MAX).for_each(|n| all.ask(&local, [127, 0, 0, 1].into(), &n.to_string(), at(3) + REPEAT));
        (0..2).for_each(|_| all.mark_reported(&all.unreported(), at(3) + REPEAT));
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3) + REPEAT + REPEAT_WHEN_FULL);
        assert_eq!(all.unreported(), [of("\0?web")], "it may have had no room");
    }
}
