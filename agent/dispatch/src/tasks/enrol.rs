//! When a client agent requests its settings and its certificate from the servers, and how it retries.

use super::reenrol::{AgentInvitation, Reenrolment};
use crate::host::{Host, sleep, unless};
use crate::servers::gossip;
use crate::state::leaves::RENEWAL_BACKOFF;
use crate::{forward, servers};
use lictor_api::acl::{PERMISSION_DENIED, TOKEN_NOT_FOUND};
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::{CertificateRequest, Failed};
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_catalog::model::Secret;
use lictor_config::facts::Facts;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_millis(1500));
/// The backoff after a refusal, which only an operator can end. It stays below the minute for which servers report one.
const RETRY_REFUSED: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Number of attempts from one log line to the next.
const LOG_EVERY: u32 = 30;
/// Minimum time between two renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// How often an enrolled agent looks for servers that have moved.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);

/// The certificate that a client agent presents to servers.
pub trait AgentCertificate: Sync {
    /// Generates a key, has `server` sign `request` with that key filled in, and presents the result from then on.
    fn request(
        &self,
        server: SocketAddr,
        request: CertificateRequest,
    ) -> impl Future<Output = Result<(), Failed>> + Send;

    /// The time until the certificate expires; zero if there is none, or if it is not valid yet.
    fn validity(&self) -> Duration;

    /// Completes when a server has rejected a connection since the last call.
    fn rejected(&self) -> impl Future<Output = ()> + Send;
}

/// The backoff and the logging for the retries of a request that an agent cannot work without.
pub struct Retry {
    /// The start of the log line.
    subject: &'static str,
    attempts: u32,
    backoff: Backoff,
    refusal_backoff: Backoff,
    rng: Rng,
}

impl Retry {
    pub const fn new(subject: &'static str, rng: Rng) -> Self {
        Self { subject, attempts: 0, backoff: RETRY, refusal_backoff: RETRY_REFUSED, rng }
    }

    /// Notes a failure, and returns the delay before the next attempt.
    pub fn failed(&mut self, problem: &str) -> Duration {
        if self.attempts.is_multiple_of(LOG_EVERY) {
            tracing::warn!("{}: {problem}", self.subject);
        }
        self.attempts = self.attempts.wrapping_add(1);
        self.backoff.delay(&mut self.rng)
    }

    /// As [`Self::failed`], if a server has refused the request.
    pub fn refused(&mut self, reason: &str) -> Duration {
        tracing::warn!("{}: {reason}", self.subject);
        self.refusal_backoff.delay(&mut self.rng)
    }
}

/// The failure at each server, in the order in which they were tried.
#[derive(Debug, thiserror::Error)]
pub struct ServerFailures(Vec<(SocketAddr, RpcError)>);

impl ServerFailures {
    /// Whether a server has refused the agent or its request.
    pub fn has_denial(&self) -> bool {
        self.0.iter().any(|(_, error)| matches!(error, RpcError::Denied(_)))
    }

    /// Whether a server finds the token unknown, or for another node. All releases send only a text.
    pub fn is_token_refused(&self) -> bool {
        let names_token = |reason: &str| reason == TOKEN_NOT_FOUND || reason.starts_with(PERMISSION_DENIED);
        self.0.iter().any(|(_, error)| matches!(error, RpcError::Denied(reason) if names_token(reason)))
    }
}

/// Shows the last refusal, which says more than a server that does not answer.
impl fmt::Display for ServerFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (server, error) in self.0.iter().rev() {
            if let Failed::Refused(reason) = error.clone().into() {
                return write!(f, "{server}: {reason}");
            }
        }
        match self.0.last() {
            Some((server, _)) => write!(f, "{server} does not answer"),
            None => f.write_str("no server is known: name some in retry_join"),
        }
    }
}

/// Sends a request to these servers in order, and returns the first success.
pub async fn first_response<T, E: Into<RpcError>, F: Future<Output = Result<T, E>>>(
    servers: Vec<SocketAddr>,
    request: impl Fn(SocketAddr) -> F,
) -> Result<T, ServerFailures> {
    let mut failures = Vec::new();
    for server in servers {
        match request(server).await {
            Ok(response) => return Ok(response),
            Err(error) => failures.push((server, error.into())),
        }
    }
    Err(ServerFailures(failures))
}

/// Requests a new certificate from one of these servers.
pub async fn obtain(
    certificate: &impl AgentCertificate,
    facts: &Facts,
    servers: Vec<SocketAddr>,
    token: &Secret,
) -> Result<(), ServerFailures> {
    let config = &facts.config.tls.auto_encrypt;
    let request = CertificateRequest {
        datacenter: facts.config.datacenter.clone(),
        node: facts.node_name.clone(),
        key: Vec::new(),
        names: config.names.clone(),
        addresses: config.addresses.clone(),
        token: token.reveal().to_owned(),
    };
    first_response(servers, |server| certificate.request(server, request.clone())).await
}

/// Replaces the certificate after two thirds of its life, and when a server rejects it: a restore can replace the CA.
pub async fn renew<H: Host>(host: &H, certificate: &impl AgentCertificate, invitation: &impl AgentInvitation) {
    let mut backoff = RENEWAL_BACKOFF;
    // The first attempt is immediate.
    let mut delay = Duration::ZERO;
    loop {
        let life = certificate.validity();
        if life.is_zero() {
            // A clock may be wrong, so the next certificate may be invalid too: back off.
            sleep(host, delay).await;
            delay = backoff.delay(&mut host.rng());
        } else {
            backoff = RENEWAL_BACKOFF;
            delay = Duration::ZERO;
            unless(certificate.rejected(), until_due(host, certificate, life)).await;
        }
        renew_now(host, certificate, invitation).await;
        sleep(host, RENEWAL_INTERVAL).await;
    }
}

/// Renews the certificate, retrying until a server has issued one.
async fn renew_now<H: Host>(host: &H, certificate: &impl AgentCertificate, invitation: &impl AgentInvitation) {
    let mut retry = Retry::new("the agent's certificate is not renewed", host.rng());
    let mut reenrolment = Reenrolment::new(host.now());
    let mut configured = if servers::addresses(host).is_empty() { invitation.servers().await } else { Vec::new() };
    loop {
        let mut servers = servers::addresses(host);
        configured.retain(|server| !servers.contains(server));
        servers.extend(&configured);
        let tokens = host.resolver().tokens();
        let Err(error) = obtain(certificate, host.facts(), servers.clone(), tokens.for_agent()).await else {
            return reenrolment.finish(host).await;
        };
        // A restarted agent may not have joined yet. If that lasts, it reports the condition `no-servers`.
        let is_joining = servers.is_empty();
        if error.is_token_refused() && invitation.is_usable() && reenrolment.attempt(host, invitation, servers).await {
            continue;
        }
        configured = invitation.servers().await;
        let delay = if is_joining { retry.backoff.delay(&mut retry.rng) } else { retry.failed(&error.to_string()) };
        host.pause(forward::retry_delay(host, delay), host.leadership()).await;
    }
}

/// Waits for two thirds of the certificate's remaining life, by the boot clock or by the date, which can jump.
async fn until_due<H: Host>(host: &H, certificate: &impl AgentCertificate, life: Duration) {
    let due = host.now() + life / 3 * 2;
    while host.now() < due && certificate.validity() > life / 3 {
        sleep(host, RENEWAL_INTERVAL).await;
    }
}

/// Passes the gossip addresses of the live servers to `save` when one is new.
pub async fn follow_servers<H: Host>(host: &H, save: impl Fn(&[SocketAddr])) {
    let mut saved = Vec::new();
    loop {
        host.pause(FOLLOW_INTERVAL, host.leadership()).await;
        let servers = gossip::live_servers(host);
        if servers.iter().any(|server| !saved.contains(server)) {
            save(&servers);
            saved = servers;
        }
    }
}
