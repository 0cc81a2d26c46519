//! Released functions that the agent itself no longer calls.

use crate::dispatch;
use crate::host::{Host, sleep};
use crate::sync::rows::{self, of_own_node, visible_rows};
use crate::tasks::join::{FIRST_DELAY, gave_up, request};
use lictor_api::acl::{Permissions, TokenError};
use lictor_api::ca::authority;
use lictor_api::ca::identity::AgentIdentity;
use lictor_api::call::{Encoding, Subject};
use lictor_api::hub::{self, Found};
use lictor_api::rpc::{Answered, AskedPart, Forwarded, Malformed, News, decode_with_rows};
use lictor_base::backoff::Backoff;
use lictor_catalog::model::{Secret, folded};
use lictor_catalog::{Authority, Scope, Store};
use lictor_core::act::AgentAction;
use lictor_core::view::{LocalView, View};
use lictor_local::checks::Outcome;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Responds to a request that another agent forwarded.
pub async fn serve_forwarded<H: Host>(host: &H, forwarded: Forwarded) -> Answered {
    dispatch::serve_forwarded(host, forwarded, false).await
}

/// Evaluates and encodes a read at once.
pub fn find(view: &Arc<View>, local: &LocalView, read: (&Subject, &Encoding, &Permissions), datacenter: &str) -> Found {
    let (subject, encoding, permissions) = read;
    hub::find(view, local, subject, encoding, permissions, datacenter)
}

/// The outcome of an alias check of a node and a service.
pub async fn alias_status<H: Host>(host: &H, target: (&str, &str), token: Secret) -> Outcome {
    let (node, service) = target;
    rows::alias_status(host, node, service, token).await
}

/// Joins through `names` until it works once. Gives up after `tries` (0: never).
///
/// # Errors
/// The error of the last attempt.
pub async fn join<H: Host>(host: &H, names: &[String], interval: Duration, tries: u32) -> Result<(), String> {
    let mut backoff = Backoff::new(FIRST_DELAY.min(interval), interval);
    let mut tried = 0_u32;
    while let Err(problem) = request(host, AgentAction::JoinConfigured(names.to_vec())).await {
        tried = tried.saturating_add(1);
        if tried == tries {
            return Err(gave_up(tries, &problem));
        }
        sleep(host, backoff.delay(&mut host.rng())).await;
    }
    Ok(())
}

/// The rows that another agent has requested. It may see all rows of its own node, `caller`, whatever its token.
pub fn seen_by_agent<H: Host>(host: &H, view: &View, caller: &str, request: &AskedPart) -> Result<Store, TokenError> {
    match &request.scope {
        Scope::Node(node) if folded(node) == folded(caller) => Ok(of_own_node(view, node).into_inner()),
        scope => visible_rows(host, view, scope, &request.token),
    }
}

/// Signs a certificate, in DER, for a client agent with this public key. Beside its own machine it is valid for these
/// names and addresses.
///
/// # Errors
/// When a name cannot stand in a certificate.
pub fn certify_agent(
    authority: &Authority,
    datacenter: &str,
    node: &str,
    valid_for: (&[String], &[IpAddr]),
    key: &[u8],
    unix_s: u64,
) -> Result<Vec<u8>, rcgen::Error> {
    let identity = AgentIdentity { node: node.to_owned(), token: None };
    let (names, addresses) = valid_for;
    authority::certify_agent(authority, datacenter, &identity, names, addresses, key, unix_s)
}

/// The reverse of [`write_news`](lictor_api::rpc::write_news).
pub fn read_news(bytes: &[u8]) -> Result<(News, Store), Malformed> {
    decode_with_rows(bytes)
}

/// Whether the live servers differ between two views.
pub fn servers_differ(old: &LocalView, new: &LocalView, datacenter: &str) -> bool {
    let servers = |local: &LocalView| lictor_core::server::rpc_addresses(&local.members, datacenter);
    !Arc::ptr_eq(&old.members, &new.members) && servers(old) != servers(new)
}
