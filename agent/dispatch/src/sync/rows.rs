//! Fetches rows of the catalog for the agent's own use, without the client cache: for anti-entropy and alias checks.

use crate::authorize::{self, Filtered};
use crate::forward::{confirmed_view, follows_log, retry_delay};
use crate::host::Host;
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Policy, Urgency, Verdict};
use lictor_api::acl::{Permissions, TokenError};
use lictor_api::rpc::RowsRequest;
use lictor_base::backoff::Backoff;
use lictor_catalog::model::{Secret, folded};
use lictor_catalog::store::Scope;
use lictor_catalog::{Status, Store};
use lictor_core::view::View;
use lictor_local::checks::{Outcome, alias};
use lictor_local::{Credential, FetchResult};
use std::time::Duration;

/// The backoff between the attempts of one fetch. Servers that have just started need a moment.
const RETRY: Backoff = Backoff::new(Duration::from_millis(70), Duration::from_secs(2));
const RETRIES_MAX: usize = 6;

/// The rows of a scope that a token may see, from this server's view or from a server; `None` if none can send them
/// now.
async fn fetch_rows<H: Host>(host: &H, scope: &Scope, token: &str) -> Option<Store> {
    let request = RowsRequest { scope: scope.clone(), known: None, token: token.to_owned(), current: false };
    if host.facts().config.server {
        let view = host.view();
        return if view.caught_up { visible_rows(host, &view, scope, token).ok() } else { None };
    }
    request_from_servers(host, &request).await.flatten()
}

/// The rows of a scope in this server's view that a token may see.
pub(crate) fn visible_rows<H: Host>(host: &H, view: &View, scope: &Scope, token: &str) -> Result<Store, TokenError> {
    filtered(host, view, scope, token).map(Filtered::into_inner)
}

pub(crate) fn filtered<H: Host>(
    host: &H,
    view: &View,
    scope: &Scope,
    token: &str,
) -> Result<Filtered<Store>, TokenError> {
    Ok(Filtered::rows(&view.store, scope, &authorize::permissions_for_scope(host, view, scope, token)?))
}

/// All rows of a node, for its own agent.
pub(crate) fn of_own_node(view: &View, node: &str) -> Filtered<Store> {
    // If the node is missing, show nothing: the scope can include another node, whose name lies below it.
    let permissions = if view.store.node(node).is_some() { Permissions::default() } else { Permissions::nothing() };
    Filtered::rows(&view.store, &Scope::Node(node.to_owned()), &permissions)
}

/// Requests rows from the servers. `Some(None)`: they still have the known fingerprint.
async fn request_from_servers<H: Host>(host: &H, request: &RowsRequest) -> Option<Option<Store>> {
    servers::request(host, Policy::read(Urgency::Background), request, READ_TIMEOUT, Verdict::Accept).await.ok()
}

/// One attempt to get this node's rows in the catalog, or to confirm that they are unchanged.
async fn try_own_rows<H: Host>(host: &H, request: &RowsRequest) -> Option<FetchResult> {
    if follows_log(host) {
        let view = confirmed_view(host, host.now() + READ_TIMEOUT).await.ok()?;
        return view.caught_up.then(|| FetchResult::Rows(Box::new(view.store.clone())));
    }
    let rows = request_from_servers(host, request).await?;
    Some(rows.map_or(FetchResult::Unchanged, |rows| FetchResult::Rows(Box::new(rows))))
}

/// This node's rows in the catalog. They never come from a cache or a lagging server, since anti-entropy would take an
/// old state for the current one. `on_retry` is called before each retry.
pub async fn fetch_own_rows<H: Host>(host: &H, known: Option<u64>, on_retry: impl Fn() + Sync) -> Option<FetchResult> {
    let scope = Scope::Node(host.facts().node_name.to_string());
    let request = RowsRequest { scope, known, token: host.resolver().credential(&Credential::Agent), current: true };
    let mut backoff = RETRY;
    for _ in 0..RETRIES_MAX {
        let leadership = host.leadership();
        let found = try_own_rows(host, &request).await;
        if found.is_some() {
            return found;
        }
        on_retry();
        host.pause(retry_delay(host, backoff.delay(&mut host.rng())), leadership).await;
    }
    try_own_rows(host, &request).await
}

/// The status of an alias check of a node, or of a service on it, as far as the check's token may see them.
pub async fn alias_status<H: Host>(host: &H, node: &str, service: &str, token: Secret) -> Outcome {
    let token = host.resolver().credential(&Credential::Given(token));
    let Some(rows) = fetch_rows(host, &Scope::Node(node.to_owned()), &token).await else {
        return Outcome::Lacking(format!("no server could be asked about node {node}"));
    };
    let critical = |output| Outcome::Followed { status: Status::Critical, output };
    if rows.node(node).is_none() {
        return critical(format!("Node {node} could not be found"));
    }
    if !service.is_empty() && rows.service(node, service).is_none() {
        return critical(format!("Service {service} could not be found on node {node}"));
    }
    // Other alias checks are ignored: they have no status of their own, and could form a cycle with this one.
    let is_relevant = |of: &str| of.is_empty() || folded(of) == folded(service);
    let followed = rows
        .checks_of(node)
        .filter(|check| is_relevant(&check.service_id) && check.kind != alias::KIND && !check.is_verdict());
    let (status, output) = alias::follow(followed.map(|check| &**check));
    Outcome::Followed { status, output }
}
