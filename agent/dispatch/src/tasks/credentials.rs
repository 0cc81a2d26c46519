//! Keeps this agent's credentials for the server port in use: a new server's token, and the gossip keys of an agent
//! without gossip.

use crate::forward::{self, CALL_TIMEOUT};
use crate::host::{Host, sleep};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Link, Policy, Traffic, Urgency, Verdict};
use futures_util::future::join_all;
use lictor_api::call::AgentAction;
use lictor_api::rpc::credentials::{AdmissionRequest, KEYS_WAIT, KeysRequest};
use lictor_api::rpc::transport::RpcError;
use lictor_base::backoff::Backoff;
use lictor_core::server::tags::ServerTags;
use lictor_gossip::Key;
use std::time::Duration;

const ADMISSION_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
const KEYS_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(4));
/// How long a server with a leader waits before it checks again. A change of leadership ends the wait early.
const IDLE: Duration = Duration::from_secs(60);

/// Asks the leader to add this server whenever it knows no leader, since it may have been removed.
pub async fn request_admission<H: Host>(host: &H) {
    let mut backoff = ADMISSION_BACKOFF;
    let mut logged = None;
    loop {
        let leadership = host.leadership();
        if host.view().leader.is_some() {
            backoff = ADMISSION_BACKOFF;
            logged = None;
            host.pause(IDLE, leadership).await;
            continue;
        }

        let refusal = send_admission(host).await;
        if let Some(reason) = &refusal
            && refusal != logged
        {
            tracing::warn!("the leader does not add this server: {reason}");
            logged = refusal;
        }
        host.pause(backoff.delay(&mut host.rng()), leadership).await;
    }
}

/// Sends the request to each server that has a cluster, since any may lead. Returns the reason for a refusal.
async fn send_admission<H: Host>(host: &H) -> Option<String> {
    let local = host.local();
    let (own, others): (Vec<_>, Vec<_>) =
        servers::gossip::server_members(&local).partition(|member| member.id == host.facts().node_id);
    let token = host.resolver().tokens().for_agent().clone();
    let request = AdmissionRequest::new(own.first()?, &[&token, &host.resolver().config().initial_management]);

    let established = others.into_iter().filter_map(ServerTags::of).filter(|tags| tags.cluster.is_some());
    let links = Vec::from_iter(established.map(|tags| Link::background(host, tags.rpc)));
    let responses = join_all(links.iter().map(|link| link.send(&request, READ_TIMEOUT))).await;
    responses.into_iter().find_map(|response| match response {
        Err(RpcError::Denied(reason)) => Some(reason),
        _ => None,
    })
}

/// Takes each change of the servers' gossip keys at once, so that a rotation can go on.
pub async fn follow_keys<H: Host>(host: &H) {
    // Check the keys in use, not the configuration: the key may have come from the servers' settings.
    if host.state().gossip_keys.borrow().is_empty() {
        return;
    }

    let mut backoff = KEYS_BACKOFF;
    let mut is_refused = false;
    loop {
        match changed_keys(host).await {
            Ok(keys) => {
                backoff = KEYS_BACKOFF;
                is_refused = false;
                let Some(keys) = keys else { continue };
                host.act(AgentAction::AdoptKeys(keys), host.now() + CALL_TIMEOUT).await;
                tracing::info!("the gossip keys have changed, and this agent has taken the servers'");
            }
            Err(RpcError::Denied(reason)) if !is_refused => {
                is_refused = true;
                tracing::warn!("the gossip keys are not followed: {reason}");
            }
            Err(error) => tracing::debug!("the gossip keys are not followed: {error}"),
        }
        sleep(host, forward::retry_delay(host, backoff.delay(&mut host.rng()))).await;
    }
}

async fn changed_keys<H: Host>(host: &H) -> Result<Option<Vec<Key>>, RpcError> {
    let own = host.state().gossip_keys.borrow().clone();
    let id = host.secret();
    let fingerprints = own.iter().map(Key::fingerprint).collect();
    let request = KeysRequest { id, fingerprints };

    let policy = Policy { traffic: Traffic::Blocking, ..Policy::read(Urgency::Background) };
    let response = servers::request(host, policy, &request, KEYS_WAIT + CALL_TIMEOUT, Verdict::Accept).await?;
    let Some(sealed) = response else { return Ok(None) };
    own.iter().find_map(|key| key.open(&sealed, id)).map(Some).ok_or(RpcError::Lost)
}
