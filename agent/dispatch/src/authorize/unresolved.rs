//! Identifies the caller of a request at a client agent after the lookup of its token has failed.
//!
//! The servers may only be slow, and clients take a 403 or a filtered list as final. So a token that the agent has never
//! resolved waits for them, as a forwarded request does, before `down_policy` decides.

use super::{by_down_policy, refresh};
use crate::forward::{CALL_TIMEOUT, RequestContext, with_retries};
use crate::host::{Attempt, Host, Operation, with_timeout};
use crate::servers::Urgency;
use crate::servers::state::READ_TIMEOUT;
use lictor_api::acl::{self, Caller, TokenError};
use lictor_api::call::{AgentAction, Plan};
use lictor_api::http::properties::Property;
use lictor_config::DownPolicy;
use lictor_core::effect::Answer;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use lictor_local::{Change, Drain};
use std::sync::Arc;

type Identity = Result<Arc<Caller>, TokenError>;

pub(super) async fn identify<H: Host>(host: &H, view: &View, request: &RequestContext<'_>) -> Identity {
    let resolver = host.resolver();
    if !request.secret.is_empty() && !resolver.knows(&request.secret) {
        // A restart empties the token cache, which must not stop local instances from updating their health.
        if resolver.config().down != DownPolicy::Deny && is_of_own_registration(host, view, request).await {
            return Ok(resolver.anyone());
        }
        if let Some(identity) = wait_for_servers(host, request).await {
            return identity;
        }
    }
    Ok(by_down_policy(host, &request.secret))
}

async fn wait_for_servers<H: Host>(host: &H, request: &RequestContext<'_>) -> Option<Identity> {
    // The agent has been looking up its default token since its start.
    let since = if request.call.secret().is_empty() { host.state().mark_start(host.now()) } else { request.begun };
    let remaining = host.facts().config.rpc_hold_timeout.checked_sub(host.now().since(since))?;
    let attempt = async || {
        // A busy server may need longer than the first timeout for every lookup.
        let timeout = READ_TIMEOUT + host.now().since(request.begun);
        let identity = refresh(host, &request.secret, Urgency::Caller, timeout).await;
        identity.map_or(Attempt::Unserved(Unserved::Unreachable), Attempt::Done)
    };
    with_timeout(host, remaining, with_retries(host, 0, Operation::Read, attempt)).await?.ok()?
}

/// Whether a request only updates a TTL check, withdraws an instance or reads its health, and carries the token with
/// which that check or instance was registered.
async fn is_of_own_registration<H: Host>(host: &H, view: &View, request: &RequestContext<'_>) -> bool {
    let Some(action) = list_credentials(host, view, request) else { return false };
    let Answer::Credentials(credentials) = host.act(action, host.now() + CALL_TIMEOUT).await else { return false };
    let digest = acl::digest(&request.secret);
    credentials.iter().any(|credential| acl::digest(&host.resolver().credential(credential)) == digest)
}

/// The action that lists the tokens which may send this request without a server, if any may.
fn list_credentials<H: Host>(host: &H, view: &View, request: &RequestContext<'_>) -> Option<AgentAction> {
    if request.route.only_reads() {
        let is_instance_health = request.route.has(Property::InstanceHealth);
        return is_instance_health.then(|| AgentAction::ListServiceCredentials((*request.rest).into()));
    }
    let actions = match request.plan(host, view, &host.resolver().anyone()) {
        Plan::Act(action) => vec![action],
        Plan::Acts(actions) => actions,
        _ => return None,
    };
    let [AgentAction::Local(change)] = &actions[..] else { return None };
    match &**change {
        Change::UpdateCheck { id, .. } => Some(AgentAction::ListCredentials(id.clone())),
        // The token may have been deleted, so it must not end an operator's maintenance, even by a timed drain.
        Change::DeregisterService(id)
        | Change::ServiceMaintenance(id, Some(_))
        | Change::Drain(Drain { service_id: id, duration: None, .. }) => {
            Some(AgentAction::ListServiceCredentials(id.clone()))
        }
        _ => None,
    }
}
