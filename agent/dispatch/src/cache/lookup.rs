//! How a client agent gets a view: from its cache, or from the first server whose state is fresh enough.

use super::missing::{self, Admission, MISSING_TTL};
use super::outage::with_own_rows;
use super::state::fetches::Fetch;
use super::state::{CachedRows, ClientCache, Entries, STALE};
use crate::authorize;
use crate::forward::servers_from_home;
use crate::host::{Host, with_timeout};
use crate::sync::rows::PART_TIMEOUT;
use lictor_api::rpc::views::{Content, LEGACY_VIEW, Update, VIEW, ViewRequest};
use lictor_api::rpc::{self, AskedPart, Failed, Submitted};
use lictor_base::time::Instant;
use lictor_catalog::command::MESH_LEVEL;
use lictor_catalog::{Command, NodeCoordinate, Outcome, Scope, Store};
use lictor_config::{DnsConfig, DownPolicy};
use lictor_core::view::OUTDATED_AFTER;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for a fetch from all servers together. It leaves time to answer from the cache before a resolver gives
/// up.
const FETCH_TIMEOUT: Duration = Duration::from_millis(3500);
/// How long a server reuses the rows that it has fetched from the leader.
const LEADER_ROWS_TTL: Duration = Duration::from_millis(250);
/// The age assumed for a server that has no quorum and reports none. Only a `max_stale` meant as unlimited accepts it.
pub(super) const UNKNOWN_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Allowed age of the rows behind an answer.
#[derive(Clone, Copy, Debug)]
pub struct Staleness {
    /// `dns_config.allow_stale`
    pub allowed: bool,
    /// `dns_config.max_stale`
    pub max: Duration,
}

impl Staleness {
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
        let mut entries = self.lock();
        let token = host.resolver().secret_for_dns();
        entries.heed(&token);
        token
    }

    /// A view that is at most this old, if it needs no fetch.
    #[doc(hidden)]
    pub fn cached<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        let substitute = self.substitute(scope, host.now());
        let mut entries = self.lock();
        let key = substitute.as_ref().unwrap_or(scope);
        // The owner of an address cannot be subscribed to.
        let view = match entries.get(key, host.now()) {
            None if matches!(scope, Scope::Address(_)) && !entries.has_existed(key) => {
                just_fetched(&entries, key, host.now())
            }
            view => view,
        };
        view.filter(|view| {
            view.age <= max_age && view.store.covers(scope) && is_authorized(host, &entries, view, STALE)
        })
    }

    /// The plain service scope to request in place of a mesh scope, until the servers are known to support those. A
    /// server of an earlier release would end the whole subscription.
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
        let mut entries = self.lock();
        let key = substitute.as_ref().unwrap_or(scope);
        let view = entries.last(key, host.now());
        view.filter(|view| view.store.covers(scope) && is_authorized(host, &entries, view, Duration::ZERO))
    }

    /// See [`Host::want`].
    #[doc(hidden)]
    pub fn subscribe(&self, scope: Scope, now: Instant) {
        let scope = self.substitute(&scope, now).unwrap_or(scope);
        self.want(|entries| entries.want(scope, now));
    }

    /// Fetches a view that is at most this old, and subscribes to it. Falls back to the cache.
    #[doc(hidden)]
    pub async fn fetch<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        if let Some(substitute) = self.substitute(scope, host.now()) {
            let view = Box::pin(self.fetch_scope(host, &substitute, max_age)).await?;
            // Version 0 marks the placeholder for a missing name, which says nothing about the servers' feature level.
            if view.store.covers(scope) && view.version != 0 {
                return Some(view);
            }
        }
        self.fetch_scope(host, scope, max_age).await
    }

    async fn fetch_scope<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        let is_repeated = self.lock().peek(scope, host.now()).is_some();
        let mut fetched = None;
        with_timeout(host, FETCH_TIMEOUT, self.fetch_once(host, scope, max_age, &mut fetched)).await;
        let cached = self.lock().last(scope, host.now());
        let is_worth_following = || {
            let entries = self.lock();
            let is_followable = entries.peek(scope, host.now()).is_some() && !matches!(scope, Scope::Address(_));
            // Random names are rarely repeated, and must not each cost a subscription.
            entries.has_existed(scope) || is_repeated || (is_followable && entries.has_few_missing_names(host.now()))
        };
        let should_subscribe = cached.is_some() || (fetched.is_some() && is_worth_following());
        if should_subscribe && !max_age.is_zero() {
            self.want(|entries| entries.want(scope.clone(), host.now()));
        }
        let is_usable = |view: &CachedRows, ttl| view.age <= max_age && is_authorized(host, &self.lock(), view, ttl);
        match fetched {
            Some(view) => is_usable(&view, host.resolver().config().ttl.max(STALE)).then_some(view),
            None => cached.filter(|view| is_usable(view, STALE)).map(CachedRows::into_stale),
        }
    }

    /// Fetches a view, or shares the result of a running fetch, and limits the rate for missing names. The result is
    /// written to `newest`, so that it survives when the caller's timeout cancels this future.
    async fn fetch_once<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration, newest: &mut Option<CachedRows>) {
        let mut guard = self.begin(Fetch::View(scope.clone())).map_err(Box::pin);
        if let Err(running) = &mut guard
            && max_age >= MISSING_TTL
        {
            with_timeout(host, MISSING_TTL / 4, running).await;
            *newest = just_fetched(&self.lock(), scope, host.now());
            if newest.is_some() {
                return;
            }
        }
        // Without stale reads, every query for a known name needs its own fetch.
        let is_known =
            self.lock().has_existed(scope) || (max_age.is_zero() && self.lock().peek(scope, host.now()).is_some());
        let admission = if is_known { Admission::Exists } else { missing::admit(host, self, scope, max_age).await };
        match admission {
            Admission::Refused => {}
            Admission::Missing => {
                *newest =
                    Some(CachedRows { store: Arc::new(Store::default().part(scope)), age: MISSING_TTL, version: 0 });
            }
            Admission::Exists | Admission::Charged => self.try_servers(host, scope, max_age, newest).await,
        }
        let mut entries = self.lock();
        if admission == Admission::Charged && entries.has_existed(scope) {
            entries.fetches.refund(&Fetch::View(scope.clone()));
        }
    }

    /// Requests a view from one server after the other, until `newest` is fresh.
    async fn try_servers<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration, newest: &mut Option<CachedRows>) {
        let token = self.token(host);
        let own_write = self.lock().recent_write(host.now()).is_some();
        let may_subscribe = !max_age.is_zero() && self.lock().fetches.was_lost(scope);
        let max_age = if own_write { Duration::ZERO } else { max_age.min(OUTDATED_AFTER) };
        for server in servers_from_home(host) {
            let sent = self.lock().next_request(host.now());
            let request = ViewRequest { sent, scope: scope.clone(), token: token.clone(), max_age };
            let response = request_view(host, server, request).await;
            match response {
                // It may be too large to arrive in time. A subscription waits for it.
                Err(Failed::Lost) if may_subscribe => self.want(|entries| entries.want(scope.clone(), host.now())),
                Err(Failed::Lost) => self.lock().fetches.note_lost(scope),
                _ => {}
            }
            let Ok((update, rows)) = response else { continue };
            self.lock().set_offline(false);
            let denied = !matches!(update.content, Content::Rows { .. }) && update.stamp.age.is_zero();
            *newest = self.admit(host, &token, update, rows);
            if denied || newest.as_ref().is_some_and(|view| view.age <= max_age) {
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
        rows.hide_definitions();
        if let Some(own) = own_coordinate(host) {
            rows.place(own);
        }
        let mut entries = self.lock();
        // The DNS token may have changed during the request.
        if !entries.is_for(token) {
            return None;
        }
        let scope = match &update.content {
            Content::Rows { scope, .. } | Content::Delta { scope, .. } => scope.clone(),
            _ => return entries.admit(update, rows, host.now()),
        };
        let view = entries.admit(update, rows, host.now())?;
        let permissions = entries.permissions().cloned();
        drop(entries);
        if let Some(permissions) = permissions
            && view.store.node(&host.facts().node_name).is_none()
            && with_own_rows(host, &view.store, &scope, &permissions).is_some()
        {
            self.lock().may_have_lost_permission = true;
        }
        Some(view)
    }
}

/// On a server that cannot keep up with the log, as with a full disk, DNS is served from the leader's state.
impl ClientCache {
    /// The result of a very recent [`ClientCache::fetch_from_leader`], so that the leader does not get this server's
    /// DNS load.
    #[doc(hidden)]
    pub fn recent<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        self.lock().peek(scope, host.now()).filter(|view| view.age <= max_age.min(LEADER_ROWS_TTL))
    }

    /// Fetches a view from the leader. `Ok(None)`: the rows are denied.
    #[doc(hidden)]
    pub async fn fetch_from_leader<H: Host>(&self, host: &H, scope: &Scope) -> Result<Option<CachedRows>, Failed> {
        let leader = host.view().leader_ahead(host.now()).ok_or(Failed::NotSent)?;
        let token = self.token(host);
        let request =
            ViewRequest { sent: host.now().0, scope: scope.clone(), token: token.clone(), max_age: Duration::ZERO };
        let (update, rows) = request_view(host, leader, request).await?;
        if !update.stamp.age.is_zero() {
            return Err(Failed::Lost);
        }
        Ok(self.admit(host, &token, update, rows))
    }
}

/// A view that is recent enough to be used without a subscription.
fn just_fetched(entries: &Entries, scope: &Scope, now: Instant) -> Option<CachedRows> {
    let max_age = entries.recent_write(now).map_or(MISSING_TTL, |written| now.since(written));
    entries.peek(scope, now).filter(|rows| rows.age < max_age)
}

/// The coordinate of this agent's node, from which distances are measured. Few views include it.
pub fn own_coordinate<H: Host>(host: &H) -> Option<NodeCoordinate> {
    Some(NodeCoordinate { coordinate: host.local().coordinate?, node: host.facts().node_name.clone() })
}

/// Whether the permissions that a view was filtered with still apply. After `ttl`, `down_policy` decides.
pub(super) fn is_authorized<H: Host>(host: &H, entries: &Entries, view: &CachedRows, ttl: Duration) -> bool {
    let config = host.resolver().config();
    let denied = config.enabled && view.age >= ttl && config.down == DownPolicy::Deny;
    !denied && entries.token_expires_ms().is_none_or(|expiry| host.unix_ms() < expiry)
}

async fn request_view<H: Host>(host: &H, server: SocketAddr, request: ViewRequest) -> Result<(Update, Store), Failed> {
    for path in [VIEW, LEGACY_VIEW] {
        if let Some(response) = host.request(server, path, rpc::encode(&request), PART_TIMEOUT).await? {
            return rpc::decode_with_rows(&response).or(Err(Failed::Lost));
        }
    }
    Box::pin(request_part(host, server, request)).await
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
