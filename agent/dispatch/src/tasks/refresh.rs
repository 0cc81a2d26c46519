//! Catches up on gossip keys and CAs that have changed while the agent was away.

use super::enrol::{ServerFailures, first_response};
use super::join;
use crate::forward::{self, CALL_TIMEOUT};
use crate::host::{Host, sleep, with_timeout};
use crate::servers::{self, gossip};
use lictor_api::call::AgentAction;
use lictor_api::rpc::Failed;
use lictor_api::rpc::refresh::{RefreshRequest, RefreshResponse};
use lictor_base::backoff::Backoff;
use lictor_config::Resolved;
use std::net::SocketAddr;
use std::time::Duration;

/// The longest time between two requests of a client agent for the CAs. If one fails, it still has them within an hour.
const INTERVAL: Duration = Duration::from_secs(1800);
/// Maximum backoff between two attempts: less than the minute that the leader gives agents after a restore.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// The backoff between attempts. Its first delay gives an agent that has the right key time to join.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), DELAY_MAX);

/// The network and the files behind a refresh.
pub trait RefreshClient: Sync {
    /// The server ports at which the configuration suggests servers.
    fn configured_servers(&self) -> impl Future<Output = Vec<SocketAddr>> + Send;

    /// Sends the request over verified TLS.
    fn refresh(
        &self,
        server: SocketAddr,
        request: &RefreshRequest,
    ) -> impl Future<Output = Result<RefreshResponse, Failed>> + Send;

    /// Verifies servers with these CAs from now on, if the agent follows the servers' CAs.
    fn trust(&self, authorities: Vec<Vec<u8>>);
}

/// Whether an agent has a credential for the request, and can verify the response.
pub(super) const fn applies_to(config: &Resolved) -> bool {
    if config.server { config.tls.server_name.is_some() } else { config.auto_config.introduction.is_some() }
}

pub async fn run<H: Host>(host: &H, client: &impl RefreshClient) {
    let mut backoff = BACKOFF;
    let mut due = host.now();
    loop {
        let spread = servers::timing(host).refresh_spread();
        let delay = backoff.delay(&mut host.rng()) + host.rng().span(spread);
        sleep(host, forward::retry_delay(host, delay)).await;
        if gossip::is_isolated(host) || host.now() >= due {
            let result = attempt(host, client).await;
            if result.is_ok() || !gossip::is_isolated(host) {
                due = host.now() + (INTERVAL - host.rng().span(INTERVAL / 4));
            }
            // Only at debug level: the task that joins gossip already reports the failures of these servers.
            if let Err(problem) = result {
                tracing::debug!("the gossip keys and the servers' CAs are not refreshed: {problem}");
            }
        } else {
            backoff = BACKOFF;
            with_timeout(host, due.since(host.now()), join::until(host, DELAY_MAX, || gossip::is_isolated(host))).await;
        }
    }
}

async fn attempt<H: Host>(host: &H, client: &impl RefreshClient) -> Result<(), ServerFailures> {
    let config = &host.facts().config;
    // An agent without a key is being moved to or from encryption by its operator.
    let has_key = config.encrypt.is_some();
    let request = match config.server {
        true if !has_key || !gossip::is_isolated(host) => return Ok(()),
        true => RefreshRequest::Server { cluster: host.cluster() },
        false => RefreshRequest::Agent { token: host.resolver().tokens().for_agent().clone() },
    };
    let response = first_response(candidates(host, client).await, |server| client.refresh(server, &request)).await?;
    client.trust(response.authorities);
    // An agent that gossips with these servers takes part in their key rotations, so its keys may be newer than these.
    let is_member = gossip::live_servers(host).iter().any(|server| response.servers.contains(server));
    if has_key && !is_member && gossip::adopt_keys(host, response.keys).await {
        tracing::warn!("the cluster uses another gossip key: this agent has taken the servers' keys");
        host.act(AgentAction::Rejoin(response.servers), host.now() + CALL_TIMEOUT).await;
    }
    Ok(())
}

/// The servers to ask: the live ones in gossip, then all others known, as the live ones may have missed a rotation too.
async fn candidates<H: Host>(host: &H, client: &impl RefreshClient) -> Vec<SocketAddr> {
    let port = host.facts().config.ports.server;
    let mut servers = client.configured_servers().await;
    servers.extend(host.view().servers.iter().filter_map(|server| server.address.parse::<SocketAddr>().ok()));
    if host.facts().config.gossips {
        servers.extend(
            host.state().servers().history().server_addresses().map(|gossip| SocketAddr::new(gossip.ip(), port)),
        );
    }
    servers.sort_unstable();
    servers.dedup();
    let live = servers::addresses(host);
    servers.retain(|server| !live.contains(server));
    host.rng().shuffle(&mut servers);
    [live, servers].concat()
}
