//! Keeps an agent joined: whenever it lacks its servers, it tries the configured addresses again.

use crate::host::{Host, perform, sleep, unless, with_timeout};
use crate::servers;
use futures_util::future::join;
use lictor_base::backoff::Backoff;
use lictor_base::redact;
use lictor_config::WanConfig;
use lictor_core::act::AgentAction;
use lictor_core::effect::Answer;
use lictor_gossip::{Lineage, Member, MemberStatus};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::Notify;

/// The first delay after the start. Delays are stretched in a large pool, and double up to `retry_interval`.
pub(crate) const FIRST_DELAY: Duration = Duration::from_millis(100);
/// Minimum interval for checking whether a join is needed. A change of the servers ends the wait at once anyway.
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The timeout of a join, which is practically unlimited. Gossip ends an attempt when no address responds, but keeps it
/// open while a live member has this node's name.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// How long the configured addresses are tried before the remembered members: a little more than a dial's timeout.
const REMEMBERED_DELAY: Duration = Duration::from_secs(6);
/// Maximum number of remembered members.
pub const PEERS_MAX: usize = 256;
/// Up to this many remembered members are all tried at once.
const REMEMBERED_FEW: usize = 8;
/// How many of a longer list are tried first, and how many if those know too few of the others.
const REMEMBERED_SAMPLES: [usize; 2] = [3, 64];
/// Maximum number of attempts to join through remembered members, at a server that already sees all voters.
const REMEMBERED_ATTEMPTS: u32 = 8;

/// Why an attempt to join has failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    /// The text of [`Answer::Joined`], with the cause for each address.
    #[error("{0}")]
    Unreached(String),
    #[error("the agent did not respond in time")]
    Timeout,
    #[error("no member but this agent itself was reached")]
    Alone,
}

/// A gossip pool (LAN or WAN) that the agent must stay joined to.
trait Pool: Sync {
    /// The prefix of its log lines.
    const PREFIX: &str;

    fn needs_attempt(&self) -> bool;

    /// How many agents may be making the same attempts.
    fn size(&self) -> usize;

    /// Whether the agent has joined the pool at least once since its start.
    fn has_joined(&self) -> bool;

    /// Tries all addresses once, resolving their names again.
    fn attempt(&mut self) -> impl Future<Output = Result<(), JoinError>> + Send;
}

/// Keeps the agent in `pool`. Returns the last error only if it never joins within `retry_max` intervals (0: no limit).
async fn maintain<H: Host, P: Pool>(host: &H, mut pool: P, interval: Duration, retry_max: u32) -> JoinError {
    let start = host.now();
    let interval = interval.max(FIRST_DELAY);
    // Twice the interval, since a backoff shortens its delays by up to half.
    let backoff_from = |first| Backoff::new(first, interval.saturating_mul(2));
    let mut backoff = backoff_from(FIRST_DELAY);
    loop {
        while pool.needs_attempt() {
            // At most `interval` even in a large pool: after a restore, agents have only a minute to find the leader.
            let delay = backoff.stretched_delay(pool.size(), &mut host.rng()).min(interval);
            let next = host.now() + delay + host.rng().span(delay / 4);
            if let Err(problem) = pool.attempt().await {
                if retry_max > 0 && !pool.has_joined() && host.now().since(start) >= interval.saturating_mul(retry_max)
                {
                    return problem;
                }
                tracing::warn!("{}join failed, trying again in {delay:.1?}: {problem}", P::PREFIX);
            }
            unless(until(host, interval, || !pool.needs_attempt()), sleep(host, next.since(host.now()))).await;
        }
        until(host, interval, || pool.needs_attempt()).await;
        let delay = servers::timing(host).rejoin_spread().min(interval);
        backoff = backoff_from(delay);
        sleep(host, host.rng().span(delay)).await;
    }
}

/// Waits for a condition on the servers.
pub(super) async fn until<H: Host>(host: &H, interval: Duration, condition: impl Fn() -> bool) {
    let mut seen = host.leadership();
    while !condition() {
        host.pause(host.now().until_tick((interval / 2).max(POLL_INTERVAL_MIN)), seen).await;
        seen = host.leadership();
    }
}

/// Performs a join, and returns how many other members were reached: 0 if only the agent's own address responded.
pub(crate) async fn request<H: Host>(host: &H, join: AgentAction) -> Result<usize, JoinError> {
    match host.act(join, host.now() + ATTEMPT_TIMEOUT).await {
        Answer::Joined(result) => result.map_err(JoinError::Unreached),
        _ => Err(JoinError::Timeout),
    }
}

fn log_success(pool: &str, count: usize, names: &[String]) {
    let names: Vec<_> = names.iter().map(|name| redact::join_entry(name)).collect();
    tracing::info!("joined the {pool} through {count} of {names:?}");
}

/// Keeps the agent in its cluster. `remembered`: the members of its last run. `ready` is called when an address has
/// responded. Returns why the agent must stop, if `retry_max` ends it.
pub async fn run<H: Host>(host: &H, remembered: Vec<SocketAddr>, ready: impl FnOnce() + Send + Sync) -> String {
    host.state().mark_start(host.now());
    let config = &host.facts().config.join;
    let names = config.names();
    let ready = Some(ready);
    let mut lan =
        Lan { host, is_confirmed: names.is_empty(), names, remembered, ready, attempts: 0, has_joined: false };
    if lan.names.is_empty() {
        // The response shows that the agent has started.
        host.act(AgentAction::Turn, host.now() + ATTEMPT_TIMEOUT).await;
        lan.report_ready();
    }
    let problem = maintain(host, lan, config.retry_interval, config.retry_max).await;
    gave_up(config.retry_max, &problem)
}

pub(crate) fn gave_up(tries: u32, problem: &impl Display) -> String {
    format!("retry_join gave up after {tries} tries (retry_max): {problem}")
}

struct Lan<'a, H, F> {
    host: &'a H,
    names: Vec<String>,
    /// The addresses of the last run's members. Emptied once they are no longer needed.
    remembered: Vec<SocketAddr>,
    ready: Option<F>,
    attempts: u32,
    /// Whether `names` have led to the agent's cluster. Until then, they may name another one.
    is_confirmed: bool,
    has_joined: bool,
}

impl<H: Host, F: FnOnce()> Lan<'_, H, F> {
    fn report_ready(&mut self) {
        if let Some(ready) = self.ready.take() {
            ready();
        }
    }

    /// Whether gossip lacks servers that this agent needs: a client agent needs any one, and a server all voters.
    fn lacks_servers(&self) -> bool {
        let local = self.host.local();
        let view = self.host.view();
        let live = || local.members.iter().filter(|member| member.is_live() && member.is_server());
        if !self.host.facts().config.server {
            return live().next().is_none();
        }
        let mut voters = view.servers.iter().filter(|server| server.voter);
        view.servers.is_empty() || voters.any(|voter| !live().any(|member| member.id == voter.id))
    }

    async fn try_configured(&self) -> Option<Result<usize, JoinError>> {
        let Self { host, names, .. } = self;
        if names.is_empty() || (self.is_confirmed && !self.lacks_servers()) {
            return None;
        }
        let result = request(*host, AgentAction::JoinConfigured(names.clone())).await;
        while self.attempts == 0 && !perform(*host, AgentAction::EndSearch, ATTEMPT_TIMEOUT).await {
            sleep(*host, FIRST_DELAY).await;
        }
        Some(result)
    }

    /// The remembered addresses at which no member is alive, in random order.
    fn missing(&self) -> Vec<SocketAddr> {
        let members = &self.host.local().members;
        let live: BTreeSet<_> = members.iter().filter(|member| member.is_live()).map(|member| member.address).collect();
        let mut missing: Vec<_> = self.remembered.iter().copied().filter(|address| !live.contains(address)).collect();
        self.host.rng().shuffle(&mut missing);
        missing
    }

    fn knows_most(&self) -> bool {
        2 * self.missing().len() < self.remembered.len()
    }

    /// The addresses of the servers that a client agent knew last.
    fn last_servers(&self) -> Vec<SocketAddr> {
        self.host.state().servers().history().server_addresses().collect()
    }

    /// Joins through addresses known from earlier. A failure is only logged, with `description` naming them.
    async fn rejoin(&self, addresses: Vec<SocketAddr>, description: &str) {
        if !addresses.is_empty()
            && let Err(problem) = request(self.host, AgentAction::Rejoin(addresses)).await
        {
            tracing::debug!("{description} were not joined: {problem}");
        }
    }

    /// Joins through the members of the last run, starting with a few, since those usually know the others. Returns the
    /// addresses that were tried last.
    async fn try_remembered(&self) -> Vec<SocketAddr> {
        let mut tried = Vec::new();
        for sample in REMEMBERED_SAMPLES {
            tried = self.missing();
            let are_few = tried.len() <= REMEMBERED_FEW;
            tried.truncate(if are_few { REMEMBERED_FEW } else { sample });
            self.rejoin(tried.clone(), "remembered members").await;
            if are_few || self.knows_most() {
                break;
            }
        }
        tried
    }
}

impl<H: Host, F: FnOnce() + Send + Sync> Pool for Lan<'_, H, F> {
    const PREFIX: &'static str = "";

    fn needs_attempt(&self) -> bool {
        let has_left = |member: &Member| member.id == self.host.facts().node_id && !member.is_live();
        let has_addresses = || !self.names.is_empty() || !self.last_servers().is_empty();
        let is_needed = !self.is_confirmed || !self.remembered.is_empty() || (self.lacks_servers() && has_addresses());
        is_needed && !self.host.local().members.iter().any(has_left)
    }

    fn size(&self) -> usize {
        self.host.local().members.iter().filter(|member| member.is_live()).count().max(self.remembered.len())
    }

    fn has_joined(&self) -> bool {
        self.has_joined
    }

    async fn attempt(&mut self) -> Result<(), JoinError> {
        let host = self.host;
        let had_servers = !self.lacks_servers();

        let configured = Notify::new();
        let first = async {
            let result = self.try_configured().await;
            configured.notify_one();
            result
        };
        let (result, ()) = join(first, async {
            // An agent that is moved to another cluster should not return to its old one first.
            let may_change = host.cluster().is_none();
            with_timeout(host, if may_change { REMEMBERED_DELAY } else { Duration::ZERO }, configured.notified()).await;
            let needs_members = host.facts().config.server || self.lacks_servers();
            let tried = if needs_members { self.try_remembered().await } else { Vec::new() };
            // Finds servers that were rebuilt and restored, however this agent had joined. Gossip must try them together.
            let servers = self.last_servers();
            if self.lacks_servers() && !servers.iter().all(|server| tried.contains(server)) {
                self.rejoin(servers, "the last servers").await;
            }
        })
        .await;

        self.attempts = self.attempts.saturating_add(1);
        let has_servers = !self.lacks_servers();
        if has_servers && (!host.facts().config.server || self.knows_most() || self.attempts >= REMEMBERED_ATTEMPTS) {
            self.remembered.clear();
        }

        // A single server may list only itself.
        self.has_joined |= host.local().members.len() > 1 || (has_servers && result == Some(Ok(0)));
        if self.has_joined || matches!(result, Some(Ok(_))) {
            self.report_ready();
        }

        match result.transpose()? {
            None => return Ok(()),
            Some(0) if !has_servers || host.cluster().is_none() => {
                return Err(JoinError::Alone);
            }
            Some(count @ 1..) if !self.is_confirmed || (has_servers && !had_servers) => {
                log_success("cluster", count, &self.names)
            }
            Some(_) => {}
        }
        self.is_confirmed = true;
        Ok(())
    }
}

/// Keeps a server in the WAN pool. If `retry_max` ends the attempts, the server goes on serving its own datacenter.
pub async fn run_wan<H: Host>(host: &H, config: &WanConfig) {
    let pool = Wan { host, names: &config.join, has_joined: false };
    let problem = maintain(host, pool, config.retry_interval, config.retry_max).await;
    tracing::error!("the WAN is not joined, after {} tries: {problem}", config.retry_max);
}

struct Wan<'a, H> {
    host: &'a H,
    names: &'a [String],
    has_joined: bool,
}

impl<H: Host> Pool for Wan<'_, H> {
    const PREFIX: &'static str = "WAN ";

    fn needs_attempt(&self) -> bool {
        let view = self.host.state().federation().status(self.host.now()).view;
        let datacenter = &self.host.facts().config.datacenter;
        let servers = || view.remote_servers(datacenter);
        let live: BTreeSet<_> =
            servers().filter(|server| server.is_live()).map(|server| server.tags.get("dc")).collect();
        !self.has_joined || live.is_empty() || servers().any(|server| !live.contains(&server.tags.get("dc")))
    }

    fn size(&self) -> usize {
        self.host.state().federation().status(self.host.now()).view.members.len()
    }

    fn has_joined(&self) -> bool {
        self.has_joined
    }

    async fn attempt(&mut self) -> Result<(), JoinError> {
        let count = request(self.host, AgentAction::JoinWan { names: self.names.to_vec(), configured: true }).await?;
        if !std::mem::replace(&mut self.has_joined, true) {
            log_success("WAN", count, self.names);
        }
        Ok(())
    }
}

/// The addresses to remember for the next start: the servers, also failed ones, and then the other live members.
pub fn peers(members: &[Member], own_id: uuid::Uuid) -> Vec<SocketAddr> {
    let is_peer = |member: &&Member| member.is_live() || (member.status == MemberStatus::Dead && member.is_server());
    let mut peers: Vec<_> =
        members.iter().filter(|member| member.id != own_id && !member.is_foreign()).filter(is_peer).collect();
    if !peers.iter().any(|member| member.is_live()) {
        return Vec::new();
    }
    peers.sort_by_cached_key(|member| (!member.is_server(), member.address));
    peers.iter().take(PEERS_MAX).map(|member| member.address).collect()
}

/// Notes the agent's cluster, and drops what it has cached from one that it has left. Returns whether it had another
/// one.
pub fn set_cluster<H: Host>(host: &H, lineage: Lineage) -> bool {
    let state = host.state();
    let has_changed = state.servers().lock().set_lineage(lineage);
    let history = state.servers().history().clone();
    state.cache().lock().set_cluster(lineage, has_changed, &history);
    if has_changed {
        host.resolver().invalidate(host.now());
    }
    has_changed
}
