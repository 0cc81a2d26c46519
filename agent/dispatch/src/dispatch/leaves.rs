//! Reads of a service's certificate. Its private key is generated here, and leaves the agent only in the response.
//!
//! A certificate is cached until two thirds of its lifetime have passed, by the boot clock or by its dates, or until
//! the CA changes. One watch of the roots serves all certificates, since any token may read the roots.

use super::serve;
use crate::host::{Host, sleep, unless, with_timeout};
use crate::state::State;
use crate::state::leaves::{CachedLeaf, Hosts, RootsVersion};
use futures_util::future::BoxFuture;
use lictor_api::call::{Call, LeafRead, Method, Params, Reply};
use lictor_api::http::connect::{read_signed, signing_request};
use lictor_api::http::meta::ResponseKind;
use lictor_api::http::{answer, wire};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_catalog::mesh::IngressGateway;
use lictor_catalog::model::ServiceKind;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;
use std::time::Duration;

const ROOTS: &str = "/v1/connect/ca/roots";
const WAIT: &str = "50s";
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));
/// The renewals after a write to the CA are spread over this time, so that they do not all reach the leader at once.
const RENEWAL_SPREAD: Duration = Duration::from_secs(5);
/// How often a waiting read checks the wall clock, which can jump.
const DATE_INTERVAL: Duration = Duration::from_secs(3);
/// How long to wait for a gateway's config entry. Short, because its cached certificate must be served without servers
/// too.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(1);

/// Responds once the certificate's index is above the client's, or the client's wait is over. Boxed, since it makes
/// requests of its own.
pub(super) fn read<'a, H: Host>(host: &'a H, read: &'a LeafRead) -> BoxFuture<'a, Reply> {
    Box::pin(read_or_wait(host, host.state(), read))
}

async fn read_or_wait<H: Host>(host: &H, state: &State, read: &LeafRead) -> Reply {
    let min_index = read.blocking.map_or(0, |blocking| blocking.min_index.0);
    let until = host.now() + read.blocking.map_or(Duration::ZERO, |blocking| blocking.wait);
    let mut is_hit = true;
    let mut gateway = GatewayWatch::start(host, read).await;

    loop {
        let (roots, new_roots) = state.leaves.roots();
        let cached = state.leaves.current(&read.service, roots, host.now(), host.unix_ms());
        let cached = cached.filter(|cached| gateway.hosts == Hosts::Unknown || cached.hosts == gateway.hosts);
        is_hit &= cached.is_some();
        let current = match cached {
            Some(cached) => cached,
            None => match issue(host, read, gateway.hosts.clone()).await {
                Ok(issued) => {
                    state.leaves.set_roots(issued.roots);
                    state.leaves.insert(issued, host.unix_ms(), &mut host.rng())
                }
                // During an outage, serve the cached certificate although it is due for renewal.
                Err(refusal) => {
                    let cause = String::from_utf8_lossy(&refusal.body).into();
                    let is_outage = ResponseKind::of(&refusal) == ResponseKind::ServerError;
                    match state.leaves.failed(&read.service, cause, host.now(), host.unix_ms()) {
                        Some(cached) if is_outage && min_index == 0 => cached,
                        _ => return refusal,
                    }
                }
            },
        };

        let now = host.now();
        if current.leaf.modify_index > min_index || now >= until {
            return response(&current, is_hit, now, read.pretty);
        }

        let is_current = || {
            let cached = state.leaves.current(&read.service, roots, host.now(), host.unix_ms());
            cached.is_some_and(|cached| Arc::ptr_eq(&cached, &current))
        };
        let due = async {
            while host.now() < until && is_current() {
                sleep(host, current.due(roots).min(until).since(host.now()).min(DATE_INTERVAL)).await;
            }
        };
        unless(due, unless(new_roots, gateway.next(host, read))).await;
    }
}

/// Generates a key and has the leader sign it.
async fn issue<H: Host>(host: &H, read: &LeafRead, hosts: Hosts) -> Result<CachedLeaf, Reply> {
    let seen = host.now();
    let reply = next_response(host, ROOTS, "", &mut Cursor::new(RETRY)).await;
    let index = if reply.status == 200 { reply.index() } else { None };
    let roots = RootsVersion { index: index.ok_or(reply)?, seen };

    let key = host.generate_key().map_err(|error| Reply::text(500, error.to_string()))?;
    let request = signing_request(&read.service, &key.public, read.token.reveal());
    let (leaf, life) = read_signed(serve(host, &request).await.0)?;

    let issued = host.now();
    // Renewal is up to an eighth earlier, at random, so that agents that started together do not all renew at once.
    let renew_at = issued + life / 3 * 2 - host.rng().span(life / 12);
    let delay = host.rng().span(RENEWAL_SPREAD);

    let date = |text| wire::read_rfc3339(text).ok_or_else(|| Reply::text(500, "the leader's certificate has no dates"));
    let dates = date(&leaf.valid_after)?..date(&leaf.valid_before)?;
    let leaf = leaf.with_key(&key.private);
    Ok(CachedLeaf { leaf, dates, roots, hosts, issued, renew_at, expires: issued + life, delay })
}

/// Watches the CA roots, once the first certificate has been requested. Never returns.
pub async fn watch_roots<H: Host>(host: &H, state: &State) {
    if let (RootsVersion { index: 0, .. }, first_roots) = state.leaves.roots() {
        first_roots.await;
    }
    let mut cursor = Cursor::new(RETRY);
    loop {
        next_response(host, ROOTS, "", &mut cursor).await;
        if let Some(index) = cursor.index() {
            state.leaves.set_roots(RootsVersion { index, seen: host.now() });
        }
    }
}

async fn next_response<H: Host>(host: &H, path: &str, token: &str, cursor: &mut Cursor) -> Reply {
    sleep(host, cursor.delay()).await;
    let mut call = Call { token: token.to_owned(), ..Call::new(Method::Get, path, Params::default()) };
    if let Some(index) = cursor.index() {
        call.params.push("index", index.to_string());
        call.params.push("wait", WAIT);
    }
    let (reply, _) = serve(host, &call).await;
    match reply.status {
        200 | 404 => _ = cursor.advance(reply.index()),
        _ => cursor.fail(&mut host.rng()),
    }
    reply
}

/// Watches the config entry of an ingress gateway, whose certificate names its hosts.
struct GatewayWatch {
    /// The state of the blocking query; `None` if the service is not an ingress gateway.
    cursor: Option<Cursor>,
    hosts: Hosts,
}

impl GatewayWatch {
    async fn start<H: Host>(host: &H, read: &LeafRead) -> Self {
        let is_gateway = (host.local().services.values())
            .any(|service| service.kind == ServiceKind::IngressGateway && *service.name == *read.service);
        let mut watch = Self { cursor: is_gateway.then(|| Cursor::new(RETRY)), hosts: Hosts::Unknown };
        if is_gateway {
            with_timeout(host, ENTRY_TIMEOUT, watch.next(host, read)).await;
        }
        watch
    }

    /// Returns when the entry may have changed.
    async fn next<H: Host>(&mut self, host: &H, read: &LeafRead) {
        let Some(cursor) = &mut self.cursor else { return std::future::pending().await };
        let path = format!("/v1/config/ingress-gateway/{}", utf8_percent_encode(&read.service, NON_ALPHANUMERIC));
        let reply = next_response(host, &path, read.token.reveal(), cursor).await;
        let entry = match reply.status {
            200 => serde_json::from_slice(&reply.body).ok(),
            404 => Some(IngressGateway::default()),
            _ => None,
        };
        if let Some(entry) = entry {
            self.hosts = entry.certificate_hosts().map_or(Hosts::WithoutTls, Hosts::Names);
        }
    }
}

fn response(cached: &CachedLeaf, hit: bool, now: Instant, pretty: bool) -> Reply {
    // Report a known leader and an age of 0, however long the certificate was cached: it never changes once signed.
    let reply =
        answer::read_headers(Reply::json(wire::shown(&cached.leaf, pretty)), Index(cached.leaf.modify_index), true, 0);
    let reply = reply.with("x-cache", if hit { "HIT" } else { "MISS" });
    if hit { reply.with("age", now.since(cached.issued).as_secs().to_string()) } else { reply }
}
