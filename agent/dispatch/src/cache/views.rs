//! Serves the caches of client agents: versioned views (partial stores), subscriptions to them, and token look-ups.

use crate::authorize;
use crate::bridge::consul::await_token;
use crate::forward::recent_view;
use crate::host::{Host, unless};
use crate::sync::rows;
use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable, Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use lictor_api::acl::Permissions;
use lictor_api::call::{Blocking, Consistency, Encoding, Read, Subject};
use lictor_api::hub::{Found, Unheard};
use lictor_api::rpc::views::{Content, Duplex, History, Registration, Request, Stamp, Update, ViewRequest};
use lictor_api::rpc::{self, TokenResolution, WatchedView};
use lictor_catalog::{Index, Scope};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Minimum time before an unchanged watch is evaluated again. With ACLs and without heartbeats, the token TTL is used
/// instead, so that changed policies apply.
const REEVALUATE: Duration = Duration::from_secs(600);
/// Minimum time before a watch is evaluated again if the token TTL decides that, since the TTL may be 0.
const REEVALUATE_MIN: Duration = Duration::from_secs(1);
/// Maximum number of open requests of one subscriber: twice the number of views that it caches.
pub(crate) const WATCHES_MAX: usize = 8192;

fn stamp<H: Host>(host: &H, view: &View, age: Duration) -> Stamp {
    let history = host.cluster().map(|cluster| History { cluster, restore: view.store.last_restore() });
    Stamp { history, index: Some(view.store.index()), age }
}

/// An unencoded response to a fetch, watch or heartbeat, with the server state that it was read from.
struct Response {
    view: Arc<View>,
    content: Content,
    rows: Bytes,
}

impl Response {
    const fn without_rows(view: Arc<View>, content: Content) -> Self {
        Self { view, content, rows: Bytes::new() }
    }

    fn encode<H: Host>(self, host: &H, token: &str, request: u64, age: Duration) -> Bytes {
        let (content, rows, token_expires_ms) =
            match (authorize::identify_locally(host, &self.view, token), self.content) {
                (Ok(caller), content) => (content, self.rows, caller.expires_ms),
                (Err(_), Content::Home(mut status)) => {
                    status.is_token_known = false;
                    (Content::Home(status), Bytes::new(), None)
                }
                (Err(_), _) => (Content::UnknownToken, Bytes::new(), None),
            };
        rpc::encode_with_rows(
            &Update { request, stamp: stamp(host, &self.view, age), token_expires_ms, content },
            &rows,
        )
    }
}

pub(crate) async fn fetch<H: Host>(host: &H, request: ViewRequest) -> Result<Bytes, Unserved> {
    let ViewRequest { sent, scope, token, max_age } = request;
    let (view, age) = recent_view(host, max_age).await?;
    if scope.estimate_size(&view.store) >= host.state().thresholds.large {
        // Evaluate a large view in the blocking-query hub, which has this state or a later one, and shares the work.
        let watch = WatchedView { scope: scope.clone(), known: None };
        let response = next_change(host, &watch, token.reveal(), None).await;
        // If the hub is full, evaluate the view below: agents depend on fetches when their watches are refused.
        if let Some(response) = response.filter(|response| !matches!(response.content, Content::Overloaded(_))) {
            return Ok(response.encode(host, token.reveal(), sent, age));
        }
    }
    let response = match rows::filtered(host, &view, &scope, token.reveal()) {
        Ok(rows) => {
            let rows = rows.with_virtual_addresses(&view.store);
            let content = Content::Rows { scope, whole: true, fingerprint: rows.digest() };
            Response { view, content, rows: rows.encode(None) }
        }
        Err(_) => Response::without_rows(view, Content::Denied(scope)),
    };
    Ok(response.encode(host, token.reveal(), sent, age))
}

pub(crate) async fn identify<H: Host>(host: &H, secret: &str) -> Result<(TokenResolution, Duration), Unserved> {
    let (view, age) = recent_view(host, Duration::ZERO).await?;
    let look_up = |view: &View| host.resolver().look_up(view.store.acl(), secret, host.unix_ms());
    let found = look_up(&view);
    let is_new = found.is_err() && view.store.defers_to_consul() && Box::pin(await_token(host, secret)).await;
    Ok((if is_new { look_up(&host.view()) } else { found }, age))
}

pub(crate) fn registration<H: Host>(host: &H, node: Option<&str>) -> Result<Registration, Unserved> {
    let view = host.view();
    let node = node.and_then(|node| view.store.node(node)).map(|node| node.create_index);
    let stamp = stamp(host, &view, view.age(host.now()));
    view.caught_up.then_some(Registration { stamp, node }).ok_or(Unserved::NotCaughtUp)
}

/// What the watches of one subscription share with its heartbeats.
#[derive(Default)]
struct Watches {
    /// Whether a watch has begun to wait since the last heartbeat, so that the hub may not have evaluated it yet.
    has_new_waiter: AtomicBool,
    /// Notified when a heartbeat finds that the ACLs have changed.
    acl_change: Notify,
}

/// Serves a subscription, until the stream fails or this server cannot serve it. `heartbeat` builds the content of the
/// response to a heartbeat.
pub async fn subscription<H: Host>(
    host: &H,
    token: &str,
    heartbeat: impl Fn(&View) -> Content,
    mut stream: impl Duplex<Bytes, Request>,
) {
    let shared = &Watches::default();
    let mut acl_index = host.view().store.acl().index();
    let mut pending = FuturesUnordered::new();
    let mut watches: HashMap<Scope, AbortHandle> = HashMap::new();

    while pending.len().max(watches.len()) <= WATCHES_MAX {
        let event = match select(pending.next(), pin!(stream.receive())).await {
            Either::Left((Some(response), _)) => Either::Left(response),
            Either::Left((None, request)) => Either::Right(request.await),
            Either::Right((request, _)) => Either::Right(request),
        };

        match event {
            Either::Right(Err(_)) => return,
            Either::Right(Ok(request)) => {
                let (handle, registration) = AbortHandle::new_pair();
                let response = match request {
                    Request::Watch { sent, view, min_index } => {
                        if let Some(replaced) = watches.insert(view.scope.clone(), handle) {
                            replaced.abort();
                        }
                        Either::Left(async move {
                            if !host.reach(min_index, host.now() + REEVALUATE).await {
                                return None;
                            }
                            Some((sent, next_change(host, &view, token, Some(shared)).await?))
                        })
                    }
                    Request::Heartbeat { sent } => {
                        let view = host.view();
                        if view.store.acl().index() != acl_index {
                            acl_index = view.store.acl().index();
                            shared.acl_change.notify_waiters();
                        }
                        // Check this now, so that the watches that the hub has already woken run before this heartbeat.
                        let is_settled = host.state().has_hub_passed(view.applied);
                        Either::Right(async move { Some((sent, confirm(host, view, is_settled, shared).await?)) })
                    }
                };
                pending.push(Abortable::new(response, registration));
            }
            Either::Left(first) => {
                let ready = std::iter::once(first).chain(std::iter::from_fn(|| pending.next().now_or_never()?));
                let Some(mut ready) = ready.flatten().collect::<Option<Vec<(u64, Response)>>>() else { return };
                // A heartbeat confirms that the open watches are unchanged, so it must be sent after their updates.
                ready.sort_by_key(|(_, response)| response.content == Content::Unchanged);
                for (request, mut response) in ready {
                    if response.content == Content::Unchanged {
                        response.content = heartbeat(&response.view);
                    }
                    let age = response.view.age(host.now());
                    if stream.send(response.encode(host, token, request, age)).await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// The response to a heartbeat. `None`: this server cannot serve it.
async fn confirm<H: Host>(host: &H, view: Arc<View>, is_settled: bool, watches: &Watches) -> Option<Response> {
    if !view.caught_up {
        return None;
    }
    // A watch that began since the last heartbeat may not be evaluated yet, so wait for the hub. Clearing the flag
    // first is safe: a subscriber sends one heartbeat at a time, so no other heartbeat can skip this wait.
    if watches.has_new_waiter.swap(false, Ordering::Relaxed) || !is_settled {
        // When this returns, the hub has woken every watch that `view` changes.
        wait(host, Subject::Barrier, 0, Permissions::default(), Duration::ZERO).await.ok()?;
        host.state().note_hub_passed(view.applied);
    }
    Some(Response::without_rows(view, Content::Unchanged))
}

/// The content and rows of the hub's result for a watch.
fn decode_change(watch: &WatchedView, version: u64, body: &Bytes) -> Option<(Content, Bytes)> {
    let (nodes, rows) = postcard::take_from_bytes(body).ok()?;
    let scope = watch.scope.clone();
    let content = match nodes {
        Some(nodes) => Content::Delta { scope, version, nodes },
        None => Content::Rows { scope, whole: watch.known.is_none(), fingerprint: version },
    };
    Some((content, body.slice_ref(rows)))
}

/// Waits until a view differs from what the client has. `None`: this server cannot serve it.
async fn next_change<H: Host>(
    host: &H,
    watch: &WatchedView,
    token: &str,
    subscription: Option<&Watches>,
) -> Option<Response> {
    let WatchedView { scope, known } = watch;
    let acl = host.resolver().config();
    // Heartbeats notice changed ACLs, but not that the token of a prepared query has expired.
    let needs_ttl = acl.enabled && (subscription.is_none() || matches!(scope, Scope::Prepared(_)));
    // Add jitter, so that watches that began together do not all end together.
    let timeout = if needs_ttl { acl.ttl.max(REEVALUATE_MIN) } else { REEVALUATE + host.rng().span(REEVALUATE) };

    let current_permissions = || authorize::permissions_for_scope(host, &host.view(), scope, token);
    while host.view().caught_up {
        let Ok(permissions) = current_permissions() else {
            return Some(Response::without_rows(host.view(), Content::Denied(scope.clone())));
        };

        let permissions_change = async {
            let Some(watches) = subscription else { return std::future::pending().await };
            watches.has_new_waiter.store(true, Ordering::Relaxed);
            loop {
                watches.acl_change.notified().await;
                if current_permissions().as_ref() != Ok(&permissions) {
                    return;
                }
            }
        };

        let subject = Subject::View { scope: scope.clone(), known: *known };
        let found = wait(host, subject, known.unwrap_or_default().0, permissions.clone(), timeout);
        let found = match unless(permissions_change, found).await {
            Some(Ok(found)) => found,
            Some(Err(Unheard::Full(_))) => {
                return Some(Response::without_rows(host.view(), Content::Overloaded(scope.clone())));
            }
            Some(Err(_)) => return None,
            None => continue,
        };

        let view = found.view;
        let version = found.index.0;
        // The permissions may have changed during the wait.
        if known.is_none_or(|(known, _)| known != version)
            && authorize::permissions_for_scope(host, &view, scope, token) == Ok(permissions)
        {
            let (content, rows) = decode_change(watch, version, &found.encoded.body)?;
            return Some(Response { view, content, rows });
        }
    }
    None
}

async fn wait<H: Host>(
    host: &H,
    subject: Subject,
    version: u64,
    permissions: Permissions,
    timeout: Duration,
) -> Result<Found, Unheard> {
    let read = Read {
        subject,
        encoding: Encoding::default(),
        consistency: Consistency::Stale,
        blocking: Some(Blocking { min_index: Index(version), wait: timeout }),
        may: permissions,
    };
    host.wait(&read, host.now() + timeout).await
}
