//! How a client agent gets a view (a partial store): from its cache, or from the first server that is fresh enough.

use super::missing::{self, Admission};
use super::outage::with_own_rows;
use super::state::decision::{Decision, Lookup, MISSING_TTL, Validity};
use super::state::fetches::Fetch;
use super::state::{CachedRows, ClientCache, STALE};
use crate::host::{Host, with_timeout};
use crate::servers::state::{Connectivity, READ_TIMEOUT};
use crate::servers::{self, Link, Policy, Traffic, Urgency, Verdict};
use lictor_api::rpc::Submitted;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::views::{Content, Update, ViewRequest};
use lictor_base::time::Instant;
use lictor_catalog::{Command, NodeCoordinate, Outcome, Scope, Store};
use lictor_config::{DnsConfig, DownPolicy};
use lictor_core::view::OUTDATED_AFTER;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for a fetch from all servers together. It leaves time to answer from the cache before a resolver gives
/// up.
const FETCH_TIMEOUT: Duration = Duration::from_millis(3500);
/// How long a look-up waits for a running fetch before it makes its own.
const SHARED_FETCH_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a server reuses the rows that it has fetched from the leader.
const LEADER_ROWS_TTL: Duration = Duration::from_millis(250);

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

    pub const fn max_age(self) -> Duration {
        if self.allowed { self.max } else { Duration::ZERO }
    }
}

impl ClientCache {
    /// Returns the current DNS token, and switches the cache to it. Reading it under the lock prevents switching back.
    pub(crate) fn token<H: Host>(&self, host: &H) -> String {
        let mut entries = self.lock();
        let token = host.resolver().secret_for_dns();
        entries.switch_token(&token);
        token
    }

    /// Decides whether to serve, fetch or wait for a view that is at most `max_age` old.
    pub(super) fn decide<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Decision {
        let lookup = lookup(host, scope, max_age);
        let decision = self.lock().decide(lookup, Connectivity::Online);
        // Return a cache hit without taking the lock of the server table.
        if matches!(decision, Decision::Serve(_)) {
            return decision;
        }
        let connectivity = servers::table(host).connectivity();
        if connectivity == Connectivity::Online { decision } else { self.lock().decide(lookup, connectivity) }
    }

    /// The rows of a scope, if a subscription keeps them current.
    pub(super) fn live_rows<H: Host>(&self, host: &H, scope: &Scope) -> Option<CachedRows> {
        let Decision::Serve(view) = self.decide(host, scope, STALE) else { return None };
        Some(view)
    }

    /// The rows of a scope, however old they are.
    pub fn last_rows<H: Host>(&self, host: &H, scope: &Scope) -> Option<CachedRows> {
        let mut entries = self.lock();
        entries.last(scope, host.now()).filter(|view| entries.is_authorized(validity(host), view.age, Duration::ZERO))
    }

    /// The view to which a failed fetch would fall back, if a leader has confirmed it lately.
    pub(super) fn recent_fallback<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        self.lock().after_fetch(lookup(host, scope, max_age.min(STALE)), None)
    }

    pub(crate) fn subscribe(&self, scope: Scope, now: Instant) {
        self.want(|entries| entries.want(scope, now));
    }

    /// Fetches a view that is at most this old, and subscribes to it. Falls back to the cache.
    pub(crate) async fn fetch<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        let was_cached = self.lock().peek(scope, host.now()).is_some();
        let mut fetched = None;
        with_timeout(host, FETCH_TIMEOUT, self.fetch_once(host, scope, max_age, was_cached, &mut fetched)).await;
        let lookup = lookup(host, scope, max_age);
        if self.lock().is_worth_subscribing(lookup, fetched.is_some(), was_cached) {
            self.want(|entries| entries.want(scope.clone(), lookup.now));
        }
        self.lock().after_fetch(lookup, fetched)
    }

    /// Fetches a view, or shares the result of a running fetch, and limits the rate for missing names. The result is
    /// written to `newest`, so that it survives when the caller's timeout cancels this future.
    async fn fetch_once<H: Host>(
        &self,
        host: &H,
        scope: &Scope,
        max_age: Duration,
        was_cached: bool,
        newest: &mut Option<CachedRows>,
    ) {
        let fetch = Fetch::View(scope.clone());
        let _guard = match self.begin(fetch.clone()) {
            Err(completion) if matches!(self.decide(host, scope, max_age), Decision::Wait | Decision::FetchLast) => {
                with_timeout(host, SHARED_FETCH_TIMEOUT, completion).await;
                *newest = self.lock().just_fetched(scope, host.now()).filter(|view| view.age <= max_age);
                if newest.is_some() {
                    return;
                }
                None
            }
            guard => guard.ok(),
        };

        // Without stale reads, every query for a known name needs its own fetch.
        let is_known = self.lock().has_existed(scope) || (max_age.is_zero() && was_cached);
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
            entries.fetches.refund(&fetch);
        }
    }

    /// Requests a view from one server after the other, until `newest` is fresh.
    async fn try_servers<'h, H: Host>(
        &self,
        host: &'h H,
        scope: &Scope,
        max_age: Duration,
        newest: &mut Option<CachedRows>,
    ) {
        let token = self.token(host);
        let own_write = self.lock().recent_write(host.now()).is_some();
        let may_subscribe = !max_age.is_zero() && self.lock().fetches.was_lost(scope);
        let max_age = if own_write { Duration::ZERO } else { max_age.min(OUTDATED_AFTER) };

        let token = &token;
        let request = |link: Link<'h, H>| async move {
            let server = link.server();
            let sent = self.lock().next_request(host.now());
            let request = ViewRequest { sent, scope: scope.clone(), token: token.clone().into(), max_age };
            let response = link.send(&request, READ_TIMEOUT).await;
            match &response {
                // Only with gossip: behind a load balancer, the subscription may reach another server at this address.
                Ok((update, _)) if update.stamp.age.is_zero() && host.facts().config.gossips => {
                    self.lock().note_current(server, Instant(sent))
                }
                // The view may be too large to arrive within the timeout, so let the subscription deliver it.
                Err(RpcError::Lost) if may_subscribe => self.want(|entries| entries.want(scope.clone(), host.now())),
                Err(RpcError::Lost) => self.lock().fetches.note_lost(scope),
                _ => {}
            }
            response
        };

        let judge = |(update, rows): (Update, Store)| {
            servers::table(host).home.forget_failure();
            let age = update.stamp.age;
            let is_denied = !matches!(update.content, Content::Rows { .. }) && age.is_zero();
            *newest = self.admit(host, token, update, rows);
            if is_denied || newest.as_ref().is_some_and(|view| view.age <= max_age) {
                Verdict::Accept(())
            } else if age > max_age {
                Verdict::Outdated
            } else {
                Verdict::Next
            }
        };

        // Ignore failures: without a fresh view, the caller decides whether to use `newest`.
        let _ = servers::send(host, Policy::read(Urgency::Caller), request, judge).await;
    }

    /// Notes a command that this agent has submitted, so that its clients read their own writes.
    pub(crate) fn submitted(&self, command: &Command, response: &Submitted, now: Instant) {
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
    pub(crate) fn recent<H: Host>(&self, host: &H, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
        self.lock().peek(scope, host.now()).filter(|view| view.age <= max_age.min(LEADER_ROWS_TTL))
    }

    /// Fetches a view from the leader. `Ok(None)`: the rows are denied.
    pub(crate) async fn fetch_from_leader<H: Host>(
        &self,
        host: &H,
        scope: &Scope,
    ) -> Result<Option<CachedRows>, RpcError> {
        let leader = host.view().leader_ahead(host.now()).ok_or(RpcError::NotSent)?;
        let token = self.token(host);
        let request = ViewRequest {
            sent: host.now().0,
            scope: scope.clone(),
            token: token.clone().into(),
            max_age: Duration::ZERO,
        };
        let (update, rows) = Link::to(host, leader, Traffic::Own, Urgency::Caller).send(&request, READ_TIMEOUT).await?;
        if !update.stamp.age.is_zero() {
            return Err(RpcError::Lost);
        }
        Ok(self.admit(host, &token, update, rows))
    }
}

/// The coordinate of this agent's node, from which distances are measured. Few views include it.
pub fn own_coordinate<H: Host>(host: &H) -> Option<NodeCoordinate> {
    Some(NodeCoordinate { coordinate: host.local().coordinate?, node: host.facts().node_name.clone() })
}

fn lookup<'a, H: Host>(host: &H, scope: &'a Scope, max_age: Duration) -> Lookup<'a> {
    Lookup { scope, max_age, now: host.now(), validity: validity(host) }
}

/// The cache's only reading of `down_policy`.
pub(super) fn validity<H: Host>(host: &H) -> Validity {
    let acl = host.resolver().config();
    Validity {
        unix_ms: host.unix_ms(),
        token_ttl: acl.ttl,
        denies_unconfirmed: acl.enabled && acl.down == DownPolicy::Deny,
    }
}
