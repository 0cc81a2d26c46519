//! Finds the servers of an agent without gossip, and learns from them what gossip would show.
//!
//! The agent dials only what its configuration names, since the servers' own addresses may be unreachable. It looks those
//! names up for as long as it runs, and keeps a working address until one of the new ones works.

use super::join;
use crate::forward::{self, CALL_TIMEOUT};
use crate::host::{Host, perform, sleep, with_timeout};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Policy, Prefer, Urgency, Verdict};
use futures_util::future::join_all;
use lictor_api::call::AgentAction;
use lictor_api::conditions::Source;
use lictor_api::rpc::servers::{ServerList, ServersRequest};
use lictor_api::rpc::transport::RpcError;
use lictor_base::backoff::Backoff;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_core::unserved::Unserved;
use lictor_gossip::{Lineage, Member};
use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The delays while the agent lacks a server with a leader. It must find new ones before their leader fails its node.
const SEARCH: Backoff = Backoff::new(join::FIRST_DELAY, Duration::from_secs(4));
/// The backoff between runs of cloud auto-join providers while the agent lacks a leader. Clouds limit the request rate.
const DISCOVERY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));

/// Resolves the entries of `retry_join`, through DNS, cloud providers or programs.
pub trait ServerLookup: Sync {
    type Error: Error + Send + Sync + 'static;

    /// The server ports to which one entry of the configuration leads.
    fn look_up(&self, entry: &str) -> impl Future<Output = Result<Vec<SocketAddr>, Self::Error>> + Send;
}

/// The error of a look-up. It is shared, since each search reports the last one until a provider runs again.
type LookupError = Arc<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error("retry_join names no server")]
    NoEntries,
    #[error("{0}")]
    Lookup(LookupError),
    #[error(
        "the servers are of cluster {theirs}, and this agent of cluster {ours}: correct their addresses, or restore a \
         backup there. To move this agent, stop it and remove the file peers from its data directory"
    )]
    OtherCluster { ours: Lineage, theirs: Lineage },
    #[error(transparent)]
    Request(RpcError),
}

impl SearchError {
    fn condition(&self) -> Option<Condition> {
        let kind = match self {
            Self::NoEntries | Self::Lookup(_) => ConditionKind::NoServers,
            Self::OtherCluster { .. } => ConditionKind::JoinRefused,
            // `tasks::conditions` reports failed requests when it examines the servers.
            Self::Request(_) => return None,
        };
        Some(Condition::new(kind, self.to_string()))
    }
}

/// Keeps an agent without gossip connected to its servers. `ready` is called when a server has first responded. Returns
/// why the agent must stop, if `retry_max` ends it.
pub async fn run<H: Host>(host: &H, lookup: &impl ServerLookup, ready: impl FnOnce() + Send) -> String {
    let start = host.state().mark_start(host.now());
    let config = &host.facts().config.join;
    let mut ready = Some(ready);
    let mut entries = Entries::new(host.facts().config.server_names());
    let mut backoff = SEARCH;

    // The response shows that the state machine has published the cluster of the last run.
    host.act(AgentAction::Turn, host.now() + CALL_TIMEOUT).await;
    loop {
        let result = search(host, lookup, &mut entries).await;
        let condition = result.as_ref().err().and_then(SearchError::condition);
        host.state().conditions().set(Source::ServerSearch, condition, host.now());

        let is_overdue = host.now().since(start) >= config.retry_interval.saturating_mul(config.retry_max);
        match &result {
            Ok(()) => {
                if let Some(ready) = ready.take() {
                    tracing::info!("joined the cluster without gossip, through {:?}", entries.addresses());
                    ready();
                }
            }
            Err(error) if ready.is_some() && config.retry_max > 0 && is_overdue => {
                return join::gave_up(config.retry_max, error);
            }
            Err(error) => tracing::debug!("the servers were not found: {error}"),
        }

        sleep(host, forward::retry_delay(host, backoff.delay(&mut host.rng()))).await;
        if result.is_ok() && has_leader(host) {
            let timing = servers::timing(host);
            let interval = timing.stretched(config.retry_interval);
            let loss = join::until(host, Duration::ZERO, || !has_leader(host));
            with_timeout(host, interval - host.rng().span(interval / 4), loss).await;
            // Add jitter, since all agents notice the loss of the leader at once.
            sleep(host, host.rng().span(timing.failover_spread())).await;
            backoff = SEARCH;
            entries.restart_discovery();
        }
    }
}

/// Whether the agent is subscribed to a server that is in contact with a leader.
fn has_leader<H: Host>(host: &H) -> bool {
    host.state().servers().heartbeat().is_some()
}

async fn search<H: Host>(host: &H, lookup: &impl ServerLookup, entries: &mut Entries) -> Result<(), SearchError> {
    entries.look_up(host, lookup).await;
    let addresses = entries.addresses();
    if addresses.is_empty() {
        return Err(entries.error.clone().map_or(SearchError::NoEntries, SearchError::Lookup));
    }

    if servers::table(host).set_configured(addresses.clone(), host.facts().node_id) {
        host.state().servers().new_addresses.notify_waiters();
    }

    let ours = host.state().servers().lock().lineage();
    let list = match request_list(host, &addresses, ours, Urgency::Background).await {
        Ok(list) if ours.is_none_or(|ours| ours == list.cluster) => list,
        // Background work may have skipped servers, and a change of cluster is decided by all of them.
        Ok(_) | Err(SearchError::OtherCluster { .. }) => request_list(host, &addresses, ours, Urgency::Caller).await?,
        Err(error) => return Err(error),
    };

    let ServerList { cluster, servers, size, .. } = list;
    let servers = Vec::from_iter(servers.iter().map(Member::from));
    servers::table(host).assume_members(size);
    let action = AgentAction::SetServers { cluster, servers, size };
    if perform(host, action, CALL_TIMEOUT).await { Ok(()) } else { Err(SearchError::Request(Unserved::Busy.into())) }
}

/// Requests the server list of the agent's own cluster or, if no address leads there, of a cluster that replaces it.
async fn request_list<H: Host>(
    host: &H,
    addresses: &[SocketAddr],
    ours: Option<Lineage>,
    urgency: Urgency,
) -> Result<ServerList, SearchError> {
    // Do not prefer a home server that the name no longer resolves to: it would hide a move to the cluster's successor.
    let prefer = if servers::table(host).has_former() { Prefer::Assigned } else { Prefer::Home };
    let policy = Policy { prefer, among: Some(addresses), ..Policy::read(urgency) };
    let mut foreign = Vec::new();
    let judge = |list: ServerList| {
        if ours.is_none_or(|ours| ours == list.cluster) {
            return Verdict::Accept(list);
        }
        foreign.push(list);
        Verdict::Outdated
    };
    let error = match servers::request(host, policy, &ServersRequest, READ_TIMEOUT, judge).await {
        Ok(list) => return Ok(list),
        Err(error) => SearchError::Request(error),
    };

    let Some((ours, theirs)) = ours.zip(foreign.first().map(|list| list.cluster)) else { return Err(error) };
    // A staging copy of the cluster may get the address of one failed server. So a replacement must have half of its
    // servers at these addresses, or hold half of the addresses.
    let is_in_place = |list: &ServerList| {
        let count = foreign.iter().filter(|other| other.cluster == list.cluster).count();
        2 * count >= addresses.len().min(list.servers.len())
    };
    let successor = foreign.iter().find(|list| is_in_place(list) && replaces(host, list, ours));
    successor.cloned().ok_or(SearchError::OtherCluster { ours, theirs })
}

/// Whether a restore, an enrolment or a change of the configuration shows that the agent belongs in this cluster.
fn replaces<H: Host>(host: &H, list: &ServerList, ours: Lineage) -> bool {
    let history = host.state().servers().history();
    let was_own = |cluster| cluster == ours || history.is_own_predecessor(cluster);
    let is_restored = list.servers.iter().any(|server| Member::from(server).predecessors().any(was_own));
    is_restored || list.has_enrolled_caller || history.is_retry_join_new()
}

/// The configured names of the servers.
struct Entries {
    /// Each configured entry, with the addresses of its last successful look-up.
    all: Vec<(String, Vec<SocketAddr>)>,
    /// Why the last failed look-up has failed.
    error: Option<LookupError>,
    next_discovery: Instant,
    discovery_backoff: Backoff,
}

impl Entries {
    fn new(names: Vec<String>) -> Self {
        let all = names.into_iter().map(|name| (name, Vec::new())).collect();
        Self { all, error: None, next_discovery: Instant::default(), discovery_backoff: DISCOVERY }
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let distinct: BTreeSet<_> = self.all.iter().flat_map(|(_, addresses)| addresses).copied().collect();
        Vec::from_iter(distinct)
    }

    fn restart_discovery(&mut self) {
        self.next_discovery = Instant::default();
        self.discovery_backoff = DISCOVERY;
    }

    async fn look_up<H: Host>(&mut self, host: &H, lookup: &impl ServerLookup) {
        let runs_providers = !has_leader(host) && host.now() >= self.next_discovery;
        if runs_providers {
            self.next_discovery = host.now() + self.discovery_backoff.delay(&mut host.rng());
        }
        // A host name has no equals sign, unlike `provider=` and `exec=`.
        let due = Vec::from_iter(self.all.iter_mut().filter(|(name, _)| runs_providers || !name.contains('=')));
        let lookups = Vec::from_iter(due.iter().map(|(name, _)| lookup.look_up(name)));
        let results = join_all(lookups).await;
        for ((_, addresses), result) in due.into_iter().zip(results) {
            match result {
                Ok(found) => *addresses = found,
                Err(error) => self.error = Some(Arc::new(error)),
            }
        }
    }
}
