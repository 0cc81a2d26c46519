//! Fetches rows of the catalog for the agent's own use, without the client cache: for anti-entropy and alias checks.

use crate::acl::{May, Stranger};
use crate::authorize::{self, Filtered};
use crate::forward::{current, follows_log, servers_from_subscription};
use crate::host::Host;
use crate::rpc::AskedPart;
use lictor_catalog::model::{Secret, folded};
use lictor_catalog::store::Scope;
use lictor_catalog::{Status, Store};
use lictor_core::view::View;
use lictor_local::checks::{Outcome, alias};
use lictor_local::{Credential, Fetched};
use std::time::Duration;

/// How long a server may take to send a part before the next one is asked.
pub(crate) const PART_TIMEOUT: Duration = Duration::from_millis(900);
/// Maximum number of servers asked for one part.
const SERVERS_MAX: usize = 3;
/// The backoff between the attempts of one fetch. Servers that have just started need a moment.
const PAUSES_MS: [u64; 6] = [50, 100, 200, 400, 800, 1600];

/// The rows of a scope that a token may see, from this server's view or from a server; `None` if none can send them
/// now. With `current`, the remote server first confirms its state with a quorum.
pub async fn part<H: Host>(host: &H, scope: &Scope, token: &str, current: bool) -> Option<Store> {
    let asked = AskedPart { scope: scope.clone(), known: None, token: token.to_owned(), current };
    if host.facts().config.server {
        let view = host.view();
        return if view.caught_up { seen(host, &view, scope, token).ok() } else { None };
    }
    fetched(host, &asked).await.flatten()
}

/// The rows of a scope in this server's view that a token may see.
pub fn seen<H: Host>(host: &H, view: &View, scope: &Scope, token: &str) -> Result<Store, Stranger> {
    filtered(host, view, scope, token).map(Filtered::into_inner)
}

pub(crate) fn filtered<H: Host>(
    host: &H,
    view: &View,
    scope: &Scope,
    token: &str,
) -> Result<Filtered<Store>, Stranger> {
    Ok(Filtered::rows(&view.store, scope, &authorize::reader(host, view, scope, token)?))
}

/// All rows of a node, for its own agent.
pub(crate) fn of_own_node(view: &View, node: &str) -> Filtered<Store> {
    // The rows of a missing node can include another one, whose name lies below it.
    let may = if view.store.node(node).is_some() { May::default() } else { May::nothing() };
    Filtered::rows(&view.store, &Scope::Node(node.to_owned()), &may)
}

/// Requests rows from the servers. `Some(None)`: they still have the known fingerprint.
async fn fetched<H: Host>(host: &H, asked: &AskedPart) -> Option<Option<Store>> {
    for server in servers_from_subscription(host).into_iter().take(SERVERS_MAX) {
        if let Ok(part) = host.fetch(server, asked, PART_TIMEOUT).await {
            return Some(part);
        }
    }
    None
}

/// One attempt to get this node's rows in the catalog, or to confirm that they are unchanged.
async fn changed<H: Host>(host: &H, asked: &AskedPart) -> Option<Fetched> {
    if follows_log(host) {
        let view = current(host, host.now() + PART_TIMEOUT).await.ok()?;
        return view.caught_up.then(|| Fetched::Rows(Box::new(view.store.clone())));
    }
    let part = fetched(host, asked).await?;
    Some(part.map_or(Fetched::Unchanged, |part| Fetched::Rows(Box::new(part))))
}

/// This node's rows in the catalog. They never come from a cache or a lagging server, since anti-entropy would take an
/// old state for the current one. `on_retry` is called before each retry.
pub async fn own_rows<H: Host>(host: &H, known: Option<u64>, held: impl Fn() + Sync) -> Option<Fetched> {
    let scope = Scope::Node(host.facts().node_name.to_string());
    let asked = AskedPart { scope, known, token: host.speakers().credential(&Credential::Agent), current: true };
    for pause in PAUSES_MS {
        let seen = host.leadership();
        let found = changed(host, &asked).await;
        if found.is_some() {
            return found;
        }
        held();
        host.pause(Duration::from_millis(pause), seen).await;
    }
    changed(host, &asked).await
}

/// The status of an alias check of a node, or of a service on it, as far as the check's token may see them.
pub async fn aliased<H: Host>(host: &H, (node, service): (&str, &str), token: Secret) -> Outcome {
    let token = host.speakers().credential(&Credential::Given(token));
    let Some(part) = part(host, &Scope::Node(node.to_owned()), &token, false).await else {
        return Outcome::Lacking(format!("no server could be asked about node {node}"));
    };
    let lost = |output| Outcome::Followed { status: Status::Critical, output };
    if part.node(node).is_none() {
        return lost(format!("Node {node} could not be found"));
    }
    if !service.is_empty() && part.service(node, service).is_none() {
        return lost(format!("Service {service} could not be found on node {node}"));
    }
    // Other alias checks are ignored: they have no status of their own, and could form a cycle with this one.
    let of_it = |of: &str| of.is_empty() || folded(of) == folded(service);
    let followed = part
        .checks_of(node)
        .filter(|check| of_it(&check.service_id) && check.kind != alias::KIND && !check.is_reachability());
    let (status, output) = alias::follow(followed.map(|check| &**check));
    Outcome::Followed { status, output }
}
