//! The gossip keys of all datacenters.
//!
//! A change is atomic within a datacenter, but not across them. So it begins only if every member everywhere could
//! apply it: servers that encrypt with a key that others lack would split the WAN pool.

use crate::authorize;
use crate::forward::{CALL_TIMEOUT, RequestContext, forward_to_any};
use crate::host::{Attempt, Host};
use crate::wan::{federated, federated_servers, outgoing_token, request};
use futures_util::future::join_all;
use lictor_api::call::{AgentAction, Reply};
use lictor_api::http::keyring::{self, PoolResults};
use lictor_api::rpc::wan::{Keys, Request, WanError};
use lictor_catalog::Authorizer as _;
use lictor_catalog::acl::{Access, Resource};
use lictor_core::effect::{Answer, KeyringReport};
use lictor_core::unserved::Unserved;
use lictor_gossip::{KeyringError, KeyringOperation};

pub(super) async fn respond<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let facts = host.facts();
    let Some(federation) = federated(host) else {
        return forward_to_any(host, request, &federated_servers(host)).await;
    };
    let datacenters = [vec![facts.config.datacenter.clone()], federation.by_distance()].concat();
    let order = match keyring::parse_operation(request.call, &datacenters) {
        Ok(order) => order,
        Err(refusal) => return Attempt::Done(refusal),
    };
    let mut pools = run_everywhere(host, &datacenters, &KeyringOperation::List, &request.secret).await;
    if order != KeyringOperation::List {
        for holder in pools.iter_mut().flat_map(|pool| pool.holders.iter_mut().flatten()) {
            dry_run(&order, holder);
        }
        if pools.iter().all(PoolResults::is_complete) {
            pools = run_everywhere(host, &datacenters, &order, &request.secret).await;
        }
    }
    Attempt::Done(keyring::merged_response(&pools, order == KeyringOperation::List, facts, request.call))
}

/// If a member would refuse the operation, replaces its keys with the reason.
fn dry_run(order: &KeyringOperation, holder: &mut KeyringReport) {
    let refusal = match &holder.keys {
        Ok(keys) => order.check(keys).err(),
        Err(reason) => (*reason == KeyringError::Empty.to_string()).then_some(KeyringError::Off),
    };
    if let Some(refusal) = refusal {
        holder.keys = Err(refusal.to_string());
    }
}

/// Runs the operation in all of these datacenters concurrently. The results are in the same order.
async fn run_everywhere<H: Host>(
    host: &H,
    datacenters: &[String],
    order: &KeyringOperation,
    secret: &str,
) -> Vec<PoolResults<WanError>> {
    let pool = async |datacenter: &String| {
        let members = if *datacenter == host.facts().config.datacenter {
            run_locally(host, order.clone()).await
        } else {
            let keys = Request::Keys { order: order.clone(), token: outgoing_token(host, secret).into() };
            request(host, datacenter, keys, CALL_TIMEOUT).await
        };
        let holder = |Keys { name, is_server, keys }| KeyringReport { name: name.into(), is_server, keys };
        let holders = members.map(|members: Vec<Keys>| members.into_iter().map(holder).collect());
        PoolResults { datacenter: datacenter.clone(), holders }
    };
    join_all(datacenters.iter().map(pool)).await
}

async fn run_locally<H: Host>(host: &H, order: KeyringOperation) -> Result<Vec<Keys>, WanError> {
    let Answer::Keys { holders, .. } = host.act(AgentAction::Keys(order), host.now() + CALL_TIMEOUT).await else {
        return Err(Unserved::Busy.into());
    };
    Ok(holders
        .into_iter()
        .map(|KeyringReport { name, is_server, keys }| Keys { name: name.to_string(), is_server, keys })
        .collect())
}

/// Authorizes and runs a keyring operation that another datacenter has requested.
pub(crate) async fn serve<H: Host>(host: &H, order: KeyringOperation, token: &str) -> Result<Vec<Keys>, WanError> {
    let caller =
        authorize::identify(host, &host.view(), token).await.map_err(|error| WanError::Denied(error.to_string()))?;
    let access = if order == KeyringOperation::List { Access::Read } else { Access::Write };
    caller.may.ask(access, Resource::Keyring, "").map_err(|right| WanError::Denied(caller.lacks(&right)))?;
    run_locally(host, order).await
}
