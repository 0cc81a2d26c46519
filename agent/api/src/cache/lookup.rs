//! How a client agent gets a view: from its cache, or from the first server whose state is fresh enough.

use super::rows::PART_TIMEOUT;
use crate::authorize;
use crate::forward::servers;
use crate::host::{Host, sleep, unless};
use crate::rpc::views::{Content, Update, VIEW, ViewRequest};
use crate::rpc::{self, AskedPart, Failed, Submitted};
use crate::state::cache::{CachedRows, ClientCache, Entries, STALE, row_count};
use lictor_base::time::Instant;
use lictor_catalog::command::MESH_LEVEL;
use lictor_catalog::{Command, NodeCoordinate, Outcome, Scope, Store};
use lictor_config::{DnsConfig, DownPolicy};
use lictor_core::view::OUTDATED_AFTER;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum time for a fetch from all servers together. It leaves time to answer from the cache before a resolver gives up.
const FETCH_TIMEOUT: Duration = Duration::from_millis(3500);
/// How long a server reuses the rows that it has fetched from the leader.
const LEADER_ROWS_TTL: Duration = Duration::from_millis(250);
/// Assumed for a server that has no quorum and reports no age. Only a `max_stale` that is meant as unlimited allows it.
const UNKNOWN_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Allowed age of the rows behind an answer.
#[derive(Clone, Copy, Debug)]
pub struct Staleness {
    /// `dns_config.allow_stale`
    pub allowed: bool,
    /// `dns_config.max_stale`
    pub max: Duration,
}

impl Staleness {
    #[must_use]
    pub const fn of(config: &DnsConfig) -> Self {
        Self { allowed: config.allow_stale, max: config.max_stale }
    }

    #[doc(hidden)]
    pub const fn max_age(self) -> Duration {
        if self.allowed { self.max } else { Duration::ZERO }
    }
}

impl ClientCache {
    /// Switches the cache to the current DNS token. It is read under the lock, so that a newer one is never undone.
    pub(crate) fn token<H: Host>(&self, host: &H) -> String {
        let mut parts = self.lock();
        let token = host.speakers().secret_for_dns();
        parts.heed(&token);
        token
    }

    /// A view that is at most this old, if it needs no fetch.
    #[doc(hidden)]
    pub fn cached<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        let substitute = self.substitute(scope, host.now());
        let mut parts = self.lock();
        let held = parts.get(substitute.as_ref().unwrap_or(scope), host.now());
        held.filter(|held| held.age <= max_age && held.store.covers(scope) && is_authorized(host, &parts, held, STALE))
    }

    /// The scope to use instead of one of the mesh, until the servers are known to understand that. An earlier release
    /// would end the whole subscription.
    fn substitute(&self, scope: &Scope, now: Instant) -> Option<Scope> {
        let service = scope.mesh_service()?;
        let is_known = self.lock().has_mesh || self.lock().peek(scope, now).is_some();
        (!is_known).then(|| Scope::Service(service.to_owned()))
    }

    /// See [`Host::held`].
    #[doc(hidden)]
    pub fn held<H: Host>(&self, host: &H, scope: &Scope, late: bool) -> Option<CachedRows> {
        if !late {
            return self.cached(host, scope, STALE);
        }
        let substitute = self.substitute(scope, host.now());
        let mut parts = self.lock();
        let held = parts.last(substitute.as_ref().unwrap_or(scope), host.now());
        held.filter(|held| held.store.covers(scope) && is_authorized(host, &parts, held, Duration::ZERO))
    }

    /// See [`Host::want`].
    #[doc(hidden)]
    pub fn subscribe(&self, scope: Scope, now: Instant) {
        let scope = self.substitute(&scope, now).unwrap_or(scope);
        self.want(|parts| parts.want(scope, now));
    }

    /// Fetches a view that is at most this old, and subscribes to it. Falls back to the cache.
    #[doc(hidden)]
    pub async fn fetch<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        if let Some(substitute) = self.substitute(scope, host.now()) {
            let held = Box::pin(self.fetch_scope(host, &substitute, max_age)).await?;
            if held.store.covers(scope) {
                return Some(held);
            }
        }
        self.fetch_scope(host, scope, max_age).await
    }

    async fn fetch_scope<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        let mut fetched = None;
        unless(sleep(host, FETCH_TIMEOUT), self.try_servers(host, scope, max_age, &mut fetched)).await;
        let cached = self.lock().last(scope, host.now());
        let (wanted, ttl) = match &fetched {
            Some(held) => (cached.is_some() || row_count(&held.store) > 0, host.speakers().config().ttl.max(STALE)),
            None => (cached.is_some(), STALE),
        };
        if wanted && !max_age.is_zero() {
            self.want(|parts| parts.want(scope.clone(), host.now()));
        }
        fetched.or(cached).filter(|held| held.age <= max_age && is_authorized(host, &self.lock(), held, ttl))
    }

    /// Requests a view from one server after the other, until `newest` is fresh.
    async fn try_servers<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration, newest: &mut Option<CachedRows>) {
        let token = self.token(host);
        let own_write = self.lock().recent_write(host.now()).is_some();
        let max_age = if own_write { Duration::ZERO } else { max_age.min(OUTDATED_AFTER) };
        let (subscribed, mut servers) = (self.lock().server, servers(host));
        servers.sort_by_key(|server| Some(*server) != subscribed);
        for server in servers {
            let sent = self.lock().next_request(host.now());
            let request = ViewRequest { sent, scope: scope.clone(), token: token.clone(), max_age };
            let Ok((update, rows)) = request_view(host, server, request).await else { continue };
            let denied = !matches!(update.content, Content::Rows { .. }) && update.stamp.age.is_zero();
            *newest = self.admit(host, &token, update, rows);
            if denied || newest.as_ref().is_some_and(|held| held.age <= max_age) {
                return;
            }
        }
    }

    /// Notes a command that this agent has submitted, so that its clients read their own writes.
    #[doc(hidden)]
    pub fn submitted(&self, command: &Command, response: &Submitted, now: Instant) {
        let is_visible = matches!(
            command,
            Command::Register(_) | Command::Deregister(_) | Command::Drain { .. } | Command::Restore(_)
        );
        if is_visible && *response == Submitted::Applied(Outcome::Done) {
            self.lock().wrote(now);
        }
    }

    /// Passes a response for `token` to [`Entries::admit`].
    pub(crate) fn admit<H: Host>(&self, host: &H, token: &str, update: Update, mut rows: Store) -> Option<CachedRows> {
        if matches!(update.content, Content::Rows { .. }) {
            self.lock().has_mesh = rows.feature_level() >= MESH_LEVEL;
        }
        own_coordinate(host).into_iter().for_each(|own| rows.place(own));
        let mut parts = self.lock();
        parts.is_for(token).then(|| parts.admit(update, rows, host.now()))?
    }
}

/// On a server that cannot keep up with the log, as with a full disk, DNS is served from the leader's state.
impl ClientCache {
    /// The result of a very recent [`ClientCache::fetch_from_leader`], so that the leader does not get this server's DNS load.
    #[doc(hidden)]
    pub fn recent<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        self.lock().peek(scope, host.now()).filter(|held| held.age <= max_age.min(LEADER_ROWS_TTL))
    }

    /// `None`: the rows are denied.
    #[doc(hidden)]
    pub async fn fetch_from_leader<H: Host>(&self, host: &H, scope: &Scope) -> Result<Option<CachedRows>, Failed> {
        let leader = host.view().leader_ahead(host.now()).ok_or(Failed::NotSent)?;
        let token = self.token(host);
        let request =
            ViewRequest { sent: host.now().0, scope: scope.clone(), token: token.clone(), max_age: Duration::ZERO };
        let (update, rows) = request_view(host, leader, request).await?;
        update.stamp.age.is_zero().then(|| self.admit(host, &token, update, rows)).ok_or(Failed::Lost)
    }
}

/// The coordinate of this agent's node, from which distances are measured. Few views include it.
pub fn own_coordinate<H: Host>(host: &H) -> Option<NodeCoordinate> {
    Some(NodeCoordinate { coordinate: host.local().coordinate?, node: host.facts().node_name.clone() })
}

/// Whether the permissions that a view was filtered with still apply. After `ttl`, `down_policy` decides.
fn is_authorized<H: Host>(host: &H, parts: &Entries, held: &CachedRows, ttl: Duration) -> bool {
    let config = host.speakers().config();
    let denied = config.enabled && held.age >= ttl && config.down == DownPolicy::Deny;
    !denied && parts.token_expires_ms().is_none_or(|expiry| host.unix_ms() < expiry)
}

async fn request_view<H: Host>(host: &H, server: SocketAddr, request: ViewRequest) -> Result<(Update, Store), Failed> {
    match host.request(server, VIEW, rpc::encode(&request), PART_TIMEOUT).await? {
        Some(response) => rpc::decode_with_rows(&response).or(Err(Failed::Lost)),
        None => Box::pin(request_part(host, server, request)).await,
    }
}

/// Fetches a view from a server of an earlier release. Its age is known only if a quorum confirms it.
async fn request_part<H: Host>(host: &H, server: SocketAddr, request: ViewRequest) -> Result<(Update, Store), Failed> {
    let ViewRequest { sent, scope, token, .. } = request;
    let Ok(caller) = authorize::identify(host, &host.view(), &token).await else {
        return Ok((Update::without_history(sent, None, Duration::ZERO, Content::Denied(scope)), Store::default()));
    };
    let mut request = AskedPart { scope, known: None, token, current: true };
    let mut response = host.fetch(server, &request, PART_TIMEOUT).await;
    if matches!(response, Err(Failed::Refused(_))) {
        request.current = false;
        response = host.fetch(server, &request, PART_TIMEOUT).await;
    }
    let mut rows = response?.ok_or(Failed::Lost)?;
    if matches!(request.scope, Scope::Node(_)) {
        // An agent is sent all rows of its own node, whatever its token.
        rows = rows.seen_by(&caller.may);
    }
    let age = if request.current { Duration::ZERO } else { UNKNOWN_AGE };
    let content =
        Content::Rows { scope: request.scope, whole: true, fingerprint: rows.fingerprint().unwrap_or_default() };
    let update = Update::without_history(sent, Some(rows.index()), age, content);
    Ok((Update { token_expires_ms: caller.expires_ms, ..update }, rows))
}
