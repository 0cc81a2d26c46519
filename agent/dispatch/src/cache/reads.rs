//! `?cached` and `?stale` at a client agent.
//!
//! A read of one service is evaluated on its view, if the cache has one for the same permissions. Any other read has
//! its last response cached under its token. For `?cached`, a blocking query keeps that current (`cache::refresh`).

use super::lookup::validity;
use super::state::fetches::Fetch;
use super::state::responses::{CachedResponse, ReadKey, Refresh};
use super::state::{CachedRows, Entries, ROW_BYTES, STALE, row_count};
use crate::authorize;
use crate::forward::{RequestContext, Wait};
use crate::host::Host;
use lictor_api::acl::Permissions;
use lictor_api::call::{Consistency, Method, Params, Plan, Read, Reply, Subject};
use lictor_api::http::answer::{self, Freshness};
use lictor_api::http::meta::{KNOWN_LEADER, LAST_CONTACT, ResponseKind, ResponseMeta};
use lictor_api::http::options;
use lictor_api::http::properties::Property;
use lictor_api::http::staleness::AgeLimits;
use lictor_api::http::wan::MISSING;
use lictor_api::http::wire::buckets;
use lictor_api::hub;
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use lictor_catalog::query::{EndpointQuery, Origin};
use lictor_catalog::{MeshQuery, Query, Scope};
use lictor_core::view::View;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

const EXECUTE: &str = "/v1/query/{id}/execute";
/// The query parameters that are part of a cached response's key. Others, such as a client's timestamp, are ignored.
const SELECTORS: [&str; 19] = [
    "by",
    "compile-dc",
    "connect",
    "datacenter",
    "dc",
    "filter",
    "lictor-marked",
    "limit",
    options::MERGE_CENTRAL_CONFIG,
    "name",
    "near",
    "node-meta",
    "passing",
    "peer",
    "pem",
    "pretty",
    "sg",
    "tag",
    buckets::PARAMETER,
];
/// Maximum length of the name of a view, in bytes. DNS has no longer ones.
const NAME_MAX: usize = 255;
const REFRESH_WAIT_MIN: Duration = Duration::from_secs(1);
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(10);
const CACHE_HEADERS: [&str; 2] = ["x-cache", "age"];

/// How long the query of a refresh blocks. Each response confirms the rows, and applies changed permissions.
pub(crate) fn refresh_wait<H: Host>(host: &H) -> Duration {
    let acl = host.resolver().config();
    if acl.enabled { (acl.ttl / 2).clamp(REFRESH_WAIT_MIN, REFRESH_WAIT_MAX) } else { REFRESH_WAIT_MAX }
}

/// Drops the responses for a token that a server has rejected.
pub(crate) fn check_token<H: Host>(host: &H, token: &str, reply: &Reply) {
    if ResponseKind::of(reply) == ResponseKind::TokenError
        && !ResponseMeta::of(reply).is_outdated()
        && cached_permissions(host, token).is_some()
    {
        entries(host).remove_responses(|other| other == token);
    }
}

/// Drops the tokens that have expired, with their responses.
pub(crate) fn remove_expired<H: Host>(host: &H) {
    let expired = host.resolver().remove_expired(host.unix_ms());
    if !expired.is_empty() {
        entries(host).remove_responses(|token| expired.contains(token));
    }
}

fn entries<H: Host>(host: &H) -> MutexGuard<'_, Entries> {
    host.state().cache().lock()
}

/// A token's last known permissions, unless it has expired or is known to be deleted.
fn cached_permissions<H: Host>(host: &H, token: &str) -> Option<Permissions> {
    if !host.resolver().enabled() {
        return Some(Permissions::default());
    }
    let (caller, _) = host.resolver().told(token, host.now(), host.unix_ms())?;
    caller.expires_ms.is_none_or(|expiry| host.unix_ms() < expiry).then(|| caller.may.clone())
}

/// Whether a cached response is better than that of a partitioned server: it has a higher index, or it comes from a
/// failover datacenter that the server could not reach.
fn supersedes(cached: &Reply, reply: &Reply) -> bool {
    let is_from = |datacenters: &str| {
        let result = serde_json::from_slice::<serde_json::Value>(&cached.body);
        result.is_ok_and(|result| datacenters.split(',').any(|name| result["Datacenter"] == name.trim()))
    };
    (ResponseMeta::of(reply).is_outdated() && cached.index() > reply.index())
        || reply.header(MISSING).is_some_and(is_from)
}

/// A read that the cache may serve, or whose response updates the cache.
pub(crate) struct CacheableRead<'a, H> {
    host: &'a H,
    request: &'a RequestContext<'a>,
    key: ReadKey,
    pub(crate) limits: AgeLimits,
}

impl<'a, H: Host> CacheableRead<'a, H> {
    pub(crate) fn of(host: &'a H, request: &'a RequestContext<'a>) -> Option<Self> {
        let call = request.call;
        let route = request.route;
        let is_cacheable =
            route.has(Property::ClientCache) || (route.has(Property::MeshCache) && call.params.has("cached"));
        if call.method != Method::Get || !is_cacheable || options::blocking(host.facts(), call).is_err() {
            return None;
        }

        let is_near_client = route.pattern.template() == EXECUTE || call.params.get("near") == Some("_ip");
        let selects = |name: &str| SELECTORS.contains(&name) || (is_near_client && name == Params::FORWARDED_FOR);
        let params = call.params.iter().filter(|(name, _)| selects(name));
        let params = params.map(|(name, value)| (name, if name == buckets::PARAMETER { "" } else { value }));
        let key = ReadKey {
            token: if host.resolver().enabled() { request.secret.clone() } else { String::new() },
            path: call.path.clone(),
            params: params.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            gzip: call.gzip,
            source: if is_near_client { call.source } else { None },
        };

        let limits = AgeLimits::of(call).ok()?;
        // Uncached reads update an existing entry too, so that a later stale read never shows an older state than they
        // did.
        (limits.allows_cache() || entries(host).has_response(&key)).then_some(Self { host, request, key, limits })
    }

    /// The cached response, if it is current enough to be served without contacting a server.
    pub(crate) fn current(&self) -> Option<Reply> {
        let Self { host, limits, .. } = self;
        let acl = host.resolver().config();

        if let Some((scope, read)) = self.exact_view_read() {
            let rows = host.state().cache().live_rows(*host, &scope);
            if rows.is_none() && limits.is_cached && self.may_subscribe(&scope) {
                host.state().cache().subscribe(scope, host.now());
            }
            let rows = rows.filter(|rows| rows.age < limits.normal())?;
            return Some(self.evaluate(read, &rows, true));
        }

        if !limits.is_cached {
            return None;
        }

        let (reply, age) = self.response()?;
        let refresh = entries(*host).refresh(&self.key);
        let own_write = entries(*host).recent_write(host.now());
        let max_age = match refresh {
            Some(Refresh::Failing) if limits.max_age.is_none() => return self.last(),
            Some(Refresh::Waiting) => limits.normal().min(refresh_wait(*host) + STALE),
            _ => limits.max_age?.min(limits.normal()),
        };

        let lacks_write = own_write.is_some_and(|written| age >= host.now().since(written));
        let is_current = age < max_age && !lacks_write && !(acl.enabled && age >= acl.ttl);
        is_current.then(|| self.with_age(reply, age, refresh != Some(Refresh::Failing)))
    }

    /// Whether to subscribe to this scope. Names that are seen for the first time are rate limited: they may be random,
    /// and too many of those would restart the subscription of the real ones.
    fn may_subscribe(&self, scope: &Scope) -> bool {
        let mut entries = entries(self.host);
        entries.has_response(&self.key)
            || entries.fetches.charge(&Fetch::View(scope.clone()), self.host.now(), Duration::ZERO).is_some()
    }

    /// The newest response that may be served during an outage.
    pub(crate) fn last(&self) -> Option<Reply> {
        let response = self.last_response().map(|(reply, age)| (self.with_age(reply, age, false), age));
        let from_view = self.last_view().and_then(|(read, rows)| {
            let reply = self.evaluate(read, &rows, false);
            let is_newer = response.as_ref().is_none_or(|(response, _)| reply.index() > response.index());
            (is_newer || !rows.store.has_hidden_definitions()).then_some((reply, rows.age))
        });
        let newest = from_view.into_iter().chain(response).max_by_key(|(reply, age)| (reply.index(), Reverse(*age)));
        newest.map(|(reply, _)| reply)
    }

    /// The size of the last response, if it may be served during an outage.
    pub(crate) fn fallback_size(&self) -> Option<usize> {
        self.last_response()
            .map(|(reply, _)| reply.body.len())
            .or_else(|| Some(row_count(&self.last_view()?.1.store) * ROW_BYTES))
    }

    /// Chooses between a server's response and the cached one, which may be newer if that server is cut off.
    pub(crate) fn newest(&self, reply: Reply) -> Reply {
        let meta = ResponseMeta::of(&reply);
        if meta.kind != ResponseKind::Success {
            return reply;
        }
        let blocks = !self.request.route.has(Property::NoRefresh);
        let needs_refresh = self.limits.is_cached && blocks && self.exact_view_read().is_none();
        if needs_refresh {
            entries(self.host).start_refresh(&self.key, self.host.now());
        }
        let is_cut_off = meta.is_outdated() || (reply.header(MISSING).is_some() && self.limits.allows_cache());
        let last = if is_cut_off { self.last() } else { None };
        match last.filter(|last| supersedes(last, &reply)) {
            Some(last) => last,
            None if !self.limits.is_cached => reply,
            None if meta.is_outdated() => self.with_age(reply, meta.age, true),
            None => reply.without(&CACHE_HEADERS).with("x-cache", "MISS"),
        }
    }

    /// Updates the cache with the response to a request that was sent at this time.
    pub(crate) async fn admit(&self, reply: &Reply, sent: Instant) {
        let Self { host, request, .. } = *self;
        let meta = ResponseMeta::of(reply);
        // A blocking query is evaluated at its end.
        let evaluated = Wait::of(host, request).map_or(sent, |wait| host.now().min(wait.until).max(sent));

        let response = match meta.kind {
            ResponseKind::ClientError => return,
            ResponseKind::NotFound | ResponseKind::TokenError | ResponseKind::Denial => None,
            ResponseKind::Success | ResponseKind::ServerError => {
                // Resolve the token also after a server error, such as another datacenter's: it may have been deleted.
                if meta.kind == ResponseKind::ServerError || !self.has_recent_permissions() {
                    let _ = Box::pin(authorize::resolve(host, &host.view(), &request.secret)).await;
                }
                // An empty result of a failover says nothing about the datacenters that did not respond.
                let is_incomplete = reply.header(MISSING).is_some();
                let may_still_hold = || self.response().is_some_and(|(last, _)| supersedes(&last, reply));
                if meta.kind == ResponseKind::ServerError || (is_incomplete && may_still_hold()) {
                    return;
                }
                let permissions = if is_incomplete { None } else { cached_permissions(host, &request.secret) };
                permissions.and_then(|permissions| {
                    let merged = self.merged_reply(reply, &permissions)?;
                    CachedResponse::new(&merged, permissions, sent..=evaluated, host.now())
                })
            }
        };

        if response.is_some() || !meta.is_outdated() {
            entries(host).admit_response(&self.key, response);
        }
    }

    /// Whether the read requests only changes. They are merged into the whole cached response, with which a sidecar can
    /// start during an outage.
    fn wants_changes(&self) -> bool {
        self.request.call.params.get(buckets::PARAMETER).is_some_and(|tags| !tags.is_empty())
    }

    fn merged_reply<'r>(&self, reply: &'r Reply, permissions: &Permissions) -> Option<Cow<'r, Reply>> {
        if !self.wants_changes() {
            return Some(Cow::Borrowed(reply));
        }
        let (cached, _) = entries(self.host).response(&self.key, permissions, self.host.now())?;
        Some(Cow::Owned(Reply { body: buckets::merge(&cached.body, &reply.body)?.into(), ..reply.clone() }))
    }

    /// Whether the token was confirmed within `acl.token_ttl`. The TTL of roles is ignored: at 0, it would cost every
    /// read a second request.
    fn has_recent_permissions(&self) -> bool {
        let resolver = self.host.resolver();
        let confirmed = resolver.confirmed(&self.request.secret);
        !resolver.enabled() || confirmed.is_some_and(|at| self.host.now().since(at) < resolver.config().ttl)
    }

    fn response(&self) -> Option<(Reply, Duration)> {
        if self.wants_changes() {
            return None;
        }
        let permissions = cached_permissions(self.host, &self.request.secret)?;
        entries(self.host).response(&self.key, &permissions, self.host.now())
    }

    fn last_response(&self) -> Option<(Reply, Duration)> {
        let validity = validity(self.host);
        self.response().filter(|(_, age)| *age < self.limits.in_outage() && validity.allows(*age, validity.token_ttl))
    }

    fn last_view(&self) -> Option<(Read, CachedRows)> {
        let resolver = self.host.resolver();
        if resolver.enabled() && self.request.secret != resolver.secret_for_dns() {
            return None;
        }
        let (scope, read) = self.view_read()?;
        Some((
            read,
            self.host.state().cache().last_rows(self.host, &scope).filter(|rows| rows.age < self.limits.in_outage())?,
        ))
    }

    /// As [`Self::view_read`], but only if the view gives the same result as a server. Views lack check definitions.
    fn exact_view_read(&self) -> Option<(Scope, Read)> {
        if self.host.resolver().enabled() {
            return None;
        }
        let lacks_definitions = |scope| {
            self.host
                .state()
                .cache()
                .last_rows(self.host, scope)
                .is_some_and(|rows| rows.store.has_hidden_definitions())
        };
        let (scope, read) = self.view_read()?;
        (!lacks_definitions(&scope)).then_some((scope, read))
    }

    /// The scope of a view that has all rows of this read, and the parsed read; `None` if no view has them.
    fn view_read(&self) -> Option<(Scope, Read)> {
        let Self { host, request, .. } = *self;

        let Plan::Read(read) = request.plan(host, &host.view(), &host.resolver().anyone()) else { return None };

        let (name, scope): (_, fn(String) -> Scope) = match &read.subject {
            Subject::Catalog(Query::HealthService { name, .. } | Query::ServiceNodes { name, .. }) => {
                (name, Scope::Service)
            }
            Subject::Catalog(Query::Mesh(MeshQuery::Endpoints(EndpointQuery {
                service,
                origin: Origin::Mesh,
                ..
            }))) => (service, Scope::Connect),
            _ => return None,
        };

        // A view lacks the coordinates of other nodes, which `?near` needs.
        if request.call.params.has("near") || name.len() > NAME_MAX {
            return None;
        }
        Some((scope(folded(name).into_owned()), read))
    }

    fn evaluate(&self, read: Read, rows: &CachedRows, known_leader: bool) -> Reply {
        let view = Arc::new(View { store: (*rows.store).clone(), ..View::default() });
        let datacenter = &self.host.facts().config.datacenter;
        let found =
            hub::find(&view, &self.host.local(), &read.subject, &read.encoding, &Permissions::default(), datacenter);
        let read = Read { consistency: Consistency::Stale, ..read };
        let reply = answer::read_reply(
            &read,
            found.index,
            &found.encoded,
            Freshness { known_leader, last_contact: rows.age },
            false,
        );
        if self.limits.is_cached { answer::cached(reply, &read.subject, Some(rows.age)) } else { reply }
    }

    fn with_age(&self, mut reply: Reply, age: Duration, reaches_servers: bool) -> Reply {
        for (name, value) in &mut reply.headers {
            match &**name {
                LAST_CONTACT => *value = age.as_millis().to_string().into(),
                KNOWN_LEADER if !reaches_servers => *value = "false".into(),
                "x-consul-effective-consistency" => *value = Consistency::Stale.word().into(),
                _ => {}
            }
        }
        let reply = reply.without(&CACHE_HEADERS);
        if self.limits.is_cached { reply.with("x-cache", "HIT").with("age", age.as_secs().to_string()) } else { reply }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_failover_yields_to_a_newer_result_and_to_one_from_the_missing_datacenter() {
        let result = |datacenter: &str, index: &'static str| {
            Reply::text(200, format!("{{\"Datacenter\": {datacenter:?}}}")).with("x-consul-index", index)
        };
        for (datacenter, index, age_ms, expected) in [
            ("dc2", "1", "0", true),
            ("dc1", "9", "0", false),
            ("dc1", "9", "60000", true),
            ("dc1", "1", "60000", false),
        ] {
            let reply = result("dc1", "5").with(MISSING, "dc3, dc2").with(LAST_CONTACT, age_ms);
            assert_eq!(supersedes(&result(datacenter, index), &reply), expected, "{datacenter} {index} {age_ms}");
        }
    }

    #[test]
    fn every_documented_parameter_selects_rows_or_is_a_mode() {
        let modes = ["cached", "caller", "consistent", "index", "max_stale", "stale", "wait"];
        let routes = lictor_api::http::routes::ROUTES.iter();
        let routes = routes.filter(|route| route.has(Property::ClientCache) || route.has(Property::MeshCache));
        for param in routes.flat_map(|route| route.doc.params.concat()) {
            assert!(SELECTORS.contains(&param.name) || modes.contains(&param.name), "{}", param.name);
        }
    }
}
