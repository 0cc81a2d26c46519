//! Records which services this node looks up, over DNS and by watches, and reports them to the catalog as its
//! dependencies.

use super::LOG;
use crate::forward::retry_delay;
use crate::host::{Host, sleep};
use crate::sync::{self, Submitter};
use lictor_base::backoff::Backoff;
use lictor_base::sync::lock;
use lictor_base::time::{Instant, median};
use lictor_catalog::command::JOURNAL_LEVEL;
use lictor_catalog::model::{Dependency, ServiceId, ServiceName, folded};
use lictor_catalog::{Command, Outcome};
use lictor_core::effect::PushResult;
use lictor_core::server::offered_level;
use lictor_core::view::LocalView;
use lictor_local::Credential;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How often to check for unreported dependencies.
const INTERVAL: Duration = Duration::from_secs(2);
/// Delay after a report was refused.
const RETRY: Backoff = Backoff::new(INTERVAL, Duration::from_secs(30));
/// Interval at which a dependency that is still in use is reported again. The catalog drops it after twice as long.
const REPEAT: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of dependencies that are remembered. Far more than the catalog takes, so that they are not sent
/// repeatedly.
const TRACKED_MAX: usize = 2048;
/// As [`REPEAT`] while the catalog may have dropped some, so that they return once there is room.
const REPEAT_WHEN_FULL: Duration = Duration::from_secs(30);
/// Maximum number of dependencies in one report, and of one node in the catalog.
const REPORT_MAX: usize = 512;
/// Limits the writes of an agent whose clients keep looking up new names.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum length of a name, in bytes. DNS has no longer ones.
const NAME_MAX: usize = 255;

/// The services that clients on this node have looked up.
#[derive(Debug, Default)]
pub struct Dependencies(Mutex<BTreeMap<Dependency, Usage>>);

#[derive(Clone, Copy, Debug)]
struct Usage {
    last_used: Instant,
    reported: Option<Instant>,
}

impl Usage {
    /// Whether it must be reported to the catalog.
    fn needs_report(self, repeat: Duration) -> bool {
        self.reported.is_none_or(|reported| self.last_used.since(reported) >= repeat)
    }
}

impl Dependencies {
    fn usage(&self) -> MutexGuard<'_, BTreeMap<Dependency, Usage>> {
        lock(&self.0)
    }

    /// Records a client's look-up of a service. Clients that are not on this node are ignored.
    pub fn ask(&self, local: &LocalView, client: IpAddr, service: &str, now: Instant) {
        let Some(by) = client_instance(local, client).filter(|_| service.len() <= NAME_MAX && !service.is_empty())
        else {
            return;
        };
        let dependency = Dependency { by, service: ServiceName::from(&*folded(service)) };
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
            now.since(usage.last_used) < REPEAT && (by.is_empty() || local.services.contains_key(by))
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

/// The id of the instance with this address; an empty id for the node itself; `None` for another machine.
fn client_instance(local: &LocalView, client: IpAddr) -> Option<ServiceId> {
    let client = client.to_canonical();
    let has = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address.to_canonical() == client);
    if client.is_loopback() || has(&local.node.address) {
        return Some(ServiceId::default());
    }
    local.services.values().find(|service| has(&service.address)).map(|service| service.id.clone())
}

/// Reports new dependencies to the catalog. Never returns.
pub async fn run<H: Host>(host: &H, dependencies: &Dependencies) {
    let facts = host.facts();
    let mut backoff = RETRY;
    loop {
        sleep(host, host.now().until_tick(INTERVAL)).await;
        if dependencies.evict(&host.local(), host.now()) {
            sleep(host, EVICTION_INTERVAL).await;
        }
        let unreported = dependencies.unreported();
        let offered = || offered_level(&host.local().members, &facts.config.datacenter);
        // Older servers could not read it.
        if unreported.is_empty() || offered().is_none_or(|level| level < JOURNAL_LEVEL) {
            continue;
        }
        let command = Command::Depend { node: facts.node_name.as_str().into(), on: unreported.clone() };
        let token = host.resolver().credential(&Credential::Agent);
        // Before the write, so that a `resend` during it is not lost.
        dependencies.mark_reported(&unreported, host.now());
        match sync::submit(host, command, Submitter::Token(&token), || {}).await {
            PushResult::Applied(Outcome::Done) => backoff = RETRY,
            // The node is not in the catalog yet, or there is no leader.
            refused => {
                tracing::debug!(target: LOG, "service dependencies were not reported: {refused:?}");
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
    use std::sync::Arc;

    #[test]
    fn who_asks_is_known_by_the_address() {
        let pod = Service { id: "web-1".into(), address: "10.1.0.7".to_owned(), ..Service::default() };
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
        assert_eq!(unreported, [of(""), of("web-1")], "not what asks from elsewhere");
        all.mark_reported(&unreported, at(2));
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3));
        assert_eq!(all.unreported(), [], "the catalog knows it");
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3) + REPEAT);
        assert_eq!(all.unreported(), [of("")], "it would forget it");
        (0..REPORT_MAX).for_each(|n| all.ask(&local, [127, 0, 0, 1].into(), &n.to_string(), at(3) + REPEAT));
        (0..2).for_each(|_| all.mark_reported(&all.unreported(), at(3) + REPEAT));
        all.ask(&local, [127, 0, 0, 1].into(), "db", at(3) + REPEAT + REPEAT_WHEN_FULL);
        assert_eq!(all.unreported(), [of("")], "it may have had no room");
    }
}
