//! Released functions that the agent itself no longer calls, or calls with another kind of host.

mod host;

pub use host::Host;

use crate::cache::views;
use crate::host::sleep;
use crate::port::enrol::{self, EnrolmentError};
use crate::sync::rows::{self, of_own_node};
use crate::sync::{self, Submitter};
use crate::tasks::join::{FIRST_DELAY, gave_up, request};
use crate::{authorize, dispatch, forward};
use bytes::Bytes;
use host::Adapter;
use lictor_api::acl::{Caller, Permissions, TokenError};
use lictor_api::ca::authority;
use lictor_api::ca::identity::AgentIdentity;
use lictor_api::call::{Call, Encoding, Reply, Subject};
use lictor_api::http::route::Route;
use lictor_api::hub::{self, Found};
use lictor_api::rpc::{
    Answered, AskedCertificate, AskedPart, AskedSettings, AskedToFollow, Forwarded, Malformed, News, Submission,
    Submitted, decode_with_rows,
};
use lictor_base::backoff::Backoff;
use lictor_base::time::Instant;
use lictor_catalog::model::{Secret, folded};
use lictor_catalog::{Authority, Command, Scope, Store};
use lictor_core::act::AgentAction;
use lictor_core::effect::PushResult;
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use lictor_gossip::Key;
use lictor_local::FetchResult;
use lictor_local::checks::Outcome;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Responds to a request that another agent forwarded.
pub async fn serve_forwarded<H: Host>(host: &H, forwarded: Forwarded) -> Answered {
    dispatch::serve_forwarded(&Adapter::new(host), forwarded, false).await
}

/// Evaluates and encodes a read at once.
pub fn find(view: &Arc<View>, local: &LocalView, read: (&Subject, &Encoding, &Permissions), datacenter: &str) -> Found {
    let (subject, encoding, permissions) = read;
    hub::find(view, local, subject, encoding, permissions, datacenter)
}

/// The outcome of an alias check of a node and a service.
pub async fn alias_status<H: Host>(host: &H, target: (&str, &str), token: Secret) -> Outcome {
    let (node, service) = target;
    rows::alias_status(&Adapter::new(host), node, service, token).await
}

/// Joins through `names` until it works once. Gives up after `tries` (0: never).
///
/// # Errors
/// The error of the last attempt.
pub async fn join<H: Host>(host: &H, names: &[String], interval: Duration, tries: u32) -> Result<(), String> {
    let mut backoff = Backoff::new(FIRST_DELAY.min(interval), interval);
    let mut tried = 0_u32;
    while let Err(problem) = request(&Adapter::new(host), AgentAction::JoinConfigured(names.to_vec())).await {
        tried = tried.saturating_add(1);
        if tried == tries {
            return Err(gave_up(tries, &problem));
        }
        sleep(&Adapter::new(host), backoff.delay(&mut host.rng())).await;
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

/// Checks in this server's state that a token may save a backup. That needs `acl:write`, since a backup holds all
/// secrets.
pub fn authorize_backup<H: Host>(host: &H, view: &View, secret: &str) -> Result<(), String> {
    authorize::authorize_backup(&Adapter::new(host), view, secret).map_err(|error| error.to_string())
}

/// Resolves a token from this server's state, the agent's cache or a server. If all fail, `down_policy` decides.
pub async fn identify<H: Host>(host: &H, view: &View, secret: &str) -> Result<Arc<Caller>, TokenError> {
    authorize::identify(&Adapter::new(host), view, secret).await
}

/// Resolves a token from this server's own state.
pub fn identify_locally<H: Host>(host: &H, view: &View, secret: &str) -> Result<Arc<Caller>, TokenError> {
    authorize::identify_locally(&Adapter::new(host), view, secret)
}

/// Applies a command through the leader, wherever it is. It may be applied twice, which is safe for the commands of
/// anti-entropy. `on_retry` is called once if the first attempt fails.
pub async fn submit<H: Host>(
    host: &H,
    command: Command,
    submitter: Submitter<'_>,
    on_retry: impl Fn() + Sync,
) -> PushResult {
    sync::submit(&Adapter::new(host), command, submitter, on_retry).await
}

/// Applies a command that another agent forwarded. It is proposed at most once: the origin repeats it.
pub async fn submit_forwarded<H: Host>(host: &H, submission: Submission) -> Submitted {
    sync::submit_forwarded(&Adapter::new(host), submission).await
}

/// This node's rows in the catalog. They never come from a cache or a lagging server, since anti-entropy would take an
/// old state for the current one. `on_retry` is called before each retry.
pub async fn fetch_own_rows<H: Host>(host: &H, known: Option<u64>, on_retry: impl Fn() + Sync) -> Option<FetchResult> {
    rows::fetch_own_rows(&Adapter::new(host), known, on_retry).await
}

/// The rows of a scope that a token may see, from this server's view or from a server; `None` if none can send them
/// now. With `current`, the remote server first confirms its state with a quorum.
pub async fn fetch_rows<H: Host>(host: &H, scope: &Scope, token: &str, current: bool) -> Option<Store> {
    rows::fetch_rows(&Adapter::new(host), scope, token, current).await
}

/// The rows of a scope in this server's view that a token may see.
pub fn visible_rows<H: Host>(host: &H, view: &View, scope: &Scope, token: &str) -> Result<Store, TokenError> {
    rows::visible_rows(&Adapter::new(host), view, scope, token)
}

/// Waits until a view differs from what an agent has of it, and returns the message of `/follow` that reports it.
/// `None`: this server cannot serve it.
pub async fn next_follow_message<H: Host>(host: &H, watch: &AskedToFollow, token: &str) -> Option<Bytes> {
    views::next_follow_message(&Adapter::new(host), watch, token).await
}

/// Whether the client of a request is authorized for its route now.
pub async fn is_route_authorized<H: Host>(host: &H, call: &Call) -> bool {
    dispatch::is_route_authorized(&Adapter::new(host), call).await
}

/// Responds to a request from a client of this agent, and returns its route.
pub async fn serve<H: Host>(host: &H, call: &Call) -> (Reply, Option<&'static Route>) {
    dispatch::serve(&Adapter::new(host), call).await
}

/// This server's view, once it has applied everything that was committed before this call (Raft's ReadIndex).
///
/// # Errors
/// [`Unserved`] if no majority responds in time.
pub async fn confirmed_view<H: Host>(host: &H, deadline: Instant) -> Result<Arc<View>, Unserved> {
    forward::confirmed_view(&Adapter::new(host), deadline).await
}

/// The live servers of this datacenter, in random order. Those that have lately served nothing come last.
pub fn servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    crate::servers::addresses(&Adapter::new(host))
}

/// A certificate for a client agent in DER, signed by the cluster's own CA.
pub fn certificate<H: Host>(host: &H, request: &AskedCertificate) -> Result<Vec<u8>, EnrolmentError> {
    enrol::certificate(&Adapter::new(host), request)
}

/// The settings for an agent with a valid introduction token, as a configuration in JSON. Only the leader serves them.
/// `key` is the primary gossip key.
pub async fn settings<H: Host>(host: &H, request: &AskedSettings, key: Option<&Key>) -> Result<String, EnrolmentError> {
    enrol::settings_for(&Adapter::new(host), request, None, key).await
}
