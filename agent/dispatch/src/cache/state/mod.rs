//! The client cache, which serves DNS, `?cached` and `?stale`, also while no server is reachable. It holds views
//! (partial stores) of this and other datacenters for the DNS token, and responses for any token, within one budget.
//!
//! Each view has its own index, and its own time of the last confirmation by a leader. All content enters through
//! `Entries::admit`, from fetches and subscriptions alike, and older content never replaces newer.

mod budget;
pub(crate) mod decision;
pub(crate) mod fetches;
mod file;
mod handle;
mod history;
mod nodes;
mod own_write;
pub(crate) mod remote;
pub(crate) mod responses;
mod shared;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use budget::ROW_BYTES;
pub use file::Snapshot;
pub use handle::ClientCache;
pub(crate) use history::{Position, Relation};

use budget::{BUDGET, Entry as _, MISSING_BUDGET, Table};
use fetches::Fetches;
use history::Confirmation;
use lictor_api::acl::Permissions;
use lictor_api::rpc::WatchedView;
use lictor_api::rpc::views::{Content, Request, Update};
use lictor_base::time::Instant;
use lictor_catalog::model::Secret;
use lictor_catalog::model::Template;
use lictor_catalog::store::Scope;
use lictor_catalog::{Index, Store};
use lictor_config::DnsConfig;
use lictor_dns::Near;
use lictor_gossip::{ClusterHistory, Lineage};
use nodes::NodeIndex;
use own_write::OwnWrite;
use remote::{RemoteKey, RemoteView};
use responses::{CachedResponse, ReadKey, Refresh};
use shared::SharedFetches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use view::{CachedView, Replacement, Subscription, Watch};

/// How often a view that is sorted by distance is sent again, since its version does not cover coordinates.
const COORDINATES_INTERVAL: Duration = Duration::from_secs(5);
/// What each row of a view adds to `COORDINATES_INTERVAL`, so that large views are sent less often.
const COORDINATES_INTERVAL_PER_ROW: Duration = Duration::from_millis(2);
/// How long after its last use a view's coordinates are still renewed.
const COORDINATES_IDLE: Duration = Duration::from_secs(600);
/// How long an unused view stays subscribed.
const IDLE: Duration = Duration::from_secs(3600);
/// While fewer nonexistent names than this are in use, a new one is subscribed to at its first query, so that it can be
/// answered in an outage.
const FEW_MISSING_NAMES: usize = 128;
/// The age from which answers count as stale, as in Consul.
pub(crate) const STALE: Duration = Duration::from_secs(5);

/// The rows of a view, and the time since a leader last confirmed them.
#[derive(Clone, Debug)]
pub struct CachedRows {
    pub store: Arc<Store>,
    pub age: Duration,
    /// A version that changes whenever the rows do.
    pub version: u64,
}

impl CachedRows {
    /// Marks the rows as stale, however recently they were confirmed. For rows that no subscription keeps current.
    pub(crate) fn into_stale(self) -> Self {
        Self { age: self.age.max(STALE), ..self }
    }
}

/// The contents of the client cache.
#[derive(Debug, Default)]
pub struct Entries {
    views: Table<Scope, CachedView>,
    remote: Table<RemoteKey, RemoteView>,
    nodes: Option<NodeIndex<Scope>>,
    remote_nodes: Option<NodeIndex<RemoteKey>>,
    responses: Table<ReadKey, CachedResponse>,
    pub(crate) refreshes: SharedFetches<ReadKey, Refresh>,
    pub(crate) fetches: Fetches,
    pub(crate) remote_fetches: remote::RemoteFetches,
    /// Whether `dns_config.near` sorts all services by distance.
    sorts_by_distance: bool,
    /// The number of evicted views that the server still watches.
    abandoned_watches: usize,
    /// The number of subscribed views.
    subscribed_views: usize,
    /// Views that may need a watch.
    unwatched: BTreeSet<Scope>,
    /// Whether all subscribed views need a watch, because a new subscription has started.
    resubscribe: bool,
    position: Position,
    /// The highest index of any dropped view. A new view accepts no older state, since it may replace a dropped one.
    evicted_index: Index,
    /// The secret of the token that all views are filtered for.
    token: Secret,
    token_expires_ms: Option<u64>,
    /// The last known permissions of `token`.
    permissions: Option<Permissions>,
    /// Whether a view has lacked a local instance that `permissions` would show, which suggests that they are outdated.
    pub(crate) may_have_lost_permission: bool,
    /// This agent's last write to the catalog.
    own_write: Option<OwnWrite>,
    last_request: u64,
    /// Whether any rows have changed since the last save.
    has_unsaved_changes: bool,
}

pub(crate) fn row_count(store: &Store) -> usize {
    let sizes = store.sizes();
    sizes.nodes + sizes.instances + sizes.checks + store.virtual_address_count()
}

/// Look-ups in the cached views.
impl Entries {
    pub(crate) const fn is_empty(&self) -> bool {
        self.subscribed_views == 0
    }

    /// A view that a subscription keeps current. While the agent `is_offline`, also the last known one.
    pub fn without_fetch(&mut self, scope: &Scope, is_offline: bool, now: Instant) -> Option<CachedRows> {
        let is_served =
            |view: &&mut CachedView| view.is_live() || (is_offline && view.is_fallback(self.position.confirmed));
        let view = self.views.get_mut(scope).filter(is_served)?;
        view.used = now;
        if let Some(write) = self.own_write.as_mut().filter(|write| write.hides(view, now)) {
            write.note_miss();
            return None;
        }
        let rows = view.cached_rows(now);
        if view.is_live() { rows } else { rows.map(CachedRows::into_stale) }
    }

    /// A view as it was last known, for when no server responds.
    pub(crate) fn last(&mut self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        let view = self.views.get_mut(scope).filter(|view| view.is_fallback(self.position.confirmed))?;
        view.used = now;
        view.cached_rows(now)
    }

    /// The rows of a cached view, subscribed or not, without marking it as used.
    pub(crate) fn peek(&self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        self.views.get(scope)?.cached_rows(now)
    }

    /// Whether a name is known to exist, or to have existed. Fetches of other names have a rate limit.
    pub(crate) fn has_existed(&self, scope: &Scope) -> bool {
        self.views.get(scope).is_some_and(|view| view.has_existed)
    }

    pub(crate) fn has_few_missing_names(&self, now: Instant) -> bool {
        let in_use = |view: &&CachedView| view.is_live() && view.is_missing() && now.since(view.used) <= IDLE;
        self.views.values().filter(in_use).count() < FEW_MISSING_NAMES
    }

    /// The time since a leader last confirmed any state.
    pub(crate) fn silence(&self, now: Instant) -> Option<Duration> {
        (self.position.confirmed != Confirmation::default()).then(|| self.position.confirmed.age(now))
    }

    pub(crate) fn is_for(&self, token: &str) -> bool {
        self.token.reveal() == token
    }

    pub(crate) const fn permissions(&self) -> Option<&Permissions> {
        self.permissions.as_ref()
    }

    /// Notes what `token` permits, if it is that of the views. `None`: it does not exist.
    pub(crate) fn set_permissions(&mut self, token: &str, permissions: Option<Permissions>) {
        if self.is_for(token) && self.permissions != permissions {
            self.permissions = permissions;
            self.has_unsaved_changes = true;
        }
    }
}

/// Applying the servers' responses to the cache.
impl Entries {
    /// Applies a server's response, unless the cache has something newer. If the response has rows, returns the newest
    /// known view of their scope, with its age at the time of the request.
    pub(crate) fn admit(&mut self, update: Update, rows: Store, now: Instant) -> Option<CachedRows> {
        if self.awaits_restore(&update, now) {
            return None;
        }
        if let Some(write) = &mut self.own_write {
            write.note_response(&update);
        }

        let Update { request, stamp, token_expires_ms, content } = update;
        let confirmed = Confirmation::new(Instant(request), stamp.age);
        let relation = self.position.advance(&stamp, Instant(request), now);
        if relation == Relation::Successor {
            self.invalidate();
        }
        let is_current = |index| relation != Relation::Superseded && stamp.index.is_none_or(|theirs| theirs >= index);
        self.token_expires_ms = token_expires_ms.or(self.token_expires_ms);

        let (scope, rows) = match content {
            Content::Unchanged | Content::Unused | Content::Home(_) => {
                self.confirm(stamp.index, confirmed, |sent, index| sent < request && is_current(index));
                self.renew_coordinates(now);
                return None;
            }
            Content::UnknownToken => {
                // A server that lags may not know the token yet.
                if is_current(self.position.index) {
                    self.forget();
                }
                return None;
            }
            Content::Overloaded(scope) => {
                self.refused(&scope);
                return None;
            }
            Content::Denied(scope) => (scope, None),
            Content::Rows { scope, whole: true, fingerprint } => {
                (scope, Some((rows, Replacement::Whole { fingerprint })))
            }
            Content::Rows { scope, fingerprint, .. } => (scope, Some((rows, Replacement::Additions { fingerprint }))),
            Content::Delta { scope, version, nodes } => (scope, Some((rows, Replacement::Delta { version, nodes }))),
        };

        let mut view = self.detach(&scope, now);
        let watched = view.watch == Watch::Open(request);
        if watched {
            view.watch = Watch::Closed;
        }

        let is_whole = matches!(rows, Some((_, Replacement::Whole { .. })));
        // Additions and deltas apply only to the version that their watch named.
        let is_applicable = watched || is_whole || rows.is_none();
        if is_current(view.index) && is_applicable {
            let before = view.version();
            let had_rows = view.size() > 0;
            if view.replace_rows(rows) {
                if is_whole {
                    view.coordinates_sent = view.is_sorted(&scope, self.sorts_by_distance).then_some(now);
                }
                view.index = stamp.index.unwrap_or(view.index);
                view.confirmed = view.confirmed.max(confirmed);
                if watched {
                    view.subscription = Subscription::Live;
                }
            }
            self.has_unsaved_changes |= view.is_subscribed() && view.version() != before;
            if had_rows || view.size() > 0 {
                self.nodes = None;
            }
            if view.is_subscribed() {
                self.unwatched.insert(scope.clone());
            }
        }

        let cached = view.cached_rows(Instant(request));
        self.attach(scope, view);
        cached
    }

    /// Whether a response is from rebuilt servers, which know no token until the backup is restored.
    pub(crate) fn awaits_restore(&mut self, update: &Update, now: Instant) -> bool {
        update.content == Content::UnknownToken && self.position.awaits_restore(&update.stamp, now)
    }

    /// Marks watched views as current. `covers` selects them by the time at which the watch was sent, and their index.
    fn confirm(&mut self, index: Option<Index>, confirmed: Confirmation, covers: impl Fn(u64, Index) -> bool) {
        for (scope, view) in self.views.iter_mut() {
            match view.watch {
                Watch::Open(sent) if covers(sent, view.index) && view.rows.is_some() && !view.needs_full_update => {
                    if let Some(index) = index.filter(|index| *index != view.index) {
                        view.index = index;
                        self.nodes = None;
                    }
                    view.confirmed = view.confirmed.max(confirmed);
                    view.subscription = Subscription::Live;
                }
                // Watch the view again: its last update was older than its rows, and was ignored. An immediate watch
                // would have received the same update, so the new one has waited for this heartbeat.
                Watch::Closed if view.is_live() => {
                    self.unwatched.insert(scope.clone());
                }
                _ => {}
            }
        }
    }

    /// Notes the agent's cluster, and drops the rows cached from another one, also those loaded from disk. The rows of
    /// a cluster that has lost its servers stay until new servers respond.
    pub(crate) fn set_cluster(&mut self, lineage: Lineage, has_changed: bool, history: &ClusterHistory) {
        let cached = self.position.history.map(|cached| Lineage::of(cached.cluster));
        if cached.map_or(has_changed, |cached| cached != lineage && !history.has_lost(cached)) {
            self.position = Position::default();
            self.invalidate();
        }
    }

    /// Drops all rows, and subscribes to the same scopes again.
    fn invalidate(&mut self) {
        let views = std::mem::take(&mut self.views);
        self.forget();
        self.clear_responses();
        for (scope, view) in views.iter().filter(|(_, view)| view.is_subscribed()) {
            let new = CachedView {
                subscription: Subscription::Inactive,
                has_existed: view.has_existed,
                ..self.detach(scope, view.used)
            };
            self.unwatched.insert(scope.clone());
            self.attach(scope.clone(), new);
        }
    }

    /// Drops all views.
    pub(crate) fn forget(&mut self) {
        self.views = Table::default();
        self.nodes = None;
        self.remote_nodes = None;
        self.has_unsaved_changes |= !std::mem::take(&mut self.remote).is_empty();
        self.fetches.service_names = None;
        self.unwatched.clear();
        self.has_unsaved_changes |= self.subscribed_views > 0;
        self.subscribed_views = 0;
        self.evicted_index = self.position.index;
        self.token_expires_ms = None;
        self.has_unsaved_changes |= self.permissions.take().is_some();
    }

    /// Drops all views if they are for another token.
    pub fn switch_token(&mut self, token: &str) {
        if !self.is_for(token) {
            self.forget();
            self.token = token.to_owned().into();
        }
    }

    /// Takes a view out of the cache and its totals, or starts a new one.
    fn detach(&mut self, scope: &Scope, now: Instant) -> CachedView {
        let Some(view) = self.views.remove(scope) else {
            return CachedView { index: self.evicted_index, used: now, ..CachedView::default() };
        };
        self.subscribed_views -= usize::from(view.is_subscribed());
        view
    }

    /// Inserts a view, and evicts others to make room.
    fn attach(&mut self, scope: Scope, mut view: CachedView) {
        if view.bytes() > BUDGET.bytes {
            view.rows = None;
            view.watch = Watch::Refused;
        }
        // A template matches any number of names, so matching one does not prove that this name exists.
        let query = if let Scope::Prepared(name) = &scope { view.query(name) } else { None };
        let has_query = query.is_some_and(|query| query.template == Template::default());
        view.has_existed |= has_query || view.size() > 0;
        self.subscribed_views += usize::from(view.is_subscribed());
        self.views.insert(scope, view);
        self.enforce_budget();
    }

    fn evict(&mut self, scope: &Scope) {
        let view = self.detach(scope, Instant::default());
        self.unwatched.remove(scope);
        self.evicted_index = self.evicted_index.max(view.index);
        self.has_unsaved_changes |= view.is_subscribed();
        self.abandoned_watches += usize::from(matches!(view.watch, Watch::Open(_)));
    }
}

/// The watches of the subscription.
impl Entries {
    /// Subscribes to a view, or renews the subscription of an idle one.
    pub(crate) fn want(&mut self, scope: Scope, now: Instant) {
        let mut view = self.detach(&scope, now);
        if !view.is_subscribed() {
            view.subscription = Subscription::Inactive;
            self.has_unsaved_changes |= view.rows.is_some();
        }
        view.used = now;
        self.unwatched.insert(scope.clone());
        self.attach(scope, view);
    }

    /// Starts a new subscription, in which no view is watched yet.
    pub(crate) const fn follow_another(&mut self) {
        self.resubscribe = true;
        self.abandoned_watches = 0;
    }

    /// Whether to reconnect: the watches of evicted views cannot be cancelled, and end only with their subscription.
    pub(crate) const fn has_many_abandoned_watches(&self) -> bool {
        self.abandoned_watches > MISSING_BUDGET.entries
    }

    pub fn configure(&mut self, config: &DnsConfig) {
        self.sorts_by_distance = config.near == Near::Agent;
    }

    /// Schedules a full update of each view that is sorted by distance and is due for new coordinates.
    fn renew_coordinates(&mut self, now: Instant) {
        for (scope, view) in self.views.iter_mut() {
            let interval = || COORDINATES_INTERVAL + COORDINATES_INTERVAL_PER_ROW * view.size() as u32;
            if matches!(view.watch, Watch::Open(_))
                && !view.needs_full_update
                && now.since(view.used) < COORDINATES_IDLE
                && view.is_sorted(scope, self.sorts_by_distance)
                && view.coordinates_sent.is_none_or(|coordinates_sent| now.since(coordinates_sent) >= interval())
            {
                view.needs_full_update = true;
                view.watch = Watch::Closed;
                self.unwatched.insert(scope.clone());
            }
        }
    }

    /// Records that the current server has refused to watch this view.
    pub(crate) fn refused(&mut self, scope: &Scope) {
        if let Some(view) = self.views.get_mut(scope) {
            view.watch = Watch::Refused;
            view.deactivate();
        }
    }

    /// The time of a new request, which also identifies it.
    pub(crate) fn next_request(&mut self, now: Instant) -> u64 {
        self.last_request = now.0.max(self.last_request + 1);
        self.last_request
    }

    /// The watches to send. Each is returned once.
    pub(crate) fn watches(&mut self, now: Instant) -> Vec<Request> {
        if self.resubscribe {
            self.resubscribe = false;
            for (scope, view) in self.views.iter_mut().filter(|(_, view)| view.is_subscribed()) {
                view.watch = Watch::Closed;
                self.unwatched.insert(scope.clone());
            }
        }
        std::mem::take(&mut self.unwatched).into_iter().filter_map(|scope| self.watch(scope, now)).collect()
    }

    fn watch(&mut self, scope: Scope, now: Instant) -> Option<Request> {
        let sent = self.next_request(now);
        let view = self.views.get_mut(&scope).filter(|view| view.watch == Watch::Closed)?;
        // Reverse look-ups are not watched: the owner of an address depends on every node and service.
        if matches!(scope, Scope::Address(_)) || now.since(view.used) > IDLE {
            view.deactivate();
            return None;
        }
        view.watch = Watch::Open(sent);
        if view.confirmed.age(now) < STALE {
            view.subscription = Subscription::Live;
        }
        let known =
            if view.needs_full_update { None } else { view.version().map(|version| (version, view.last_change)) };
        Some(Request::Watch { sent, view: WatchedView { scope, known }, min_index: view.index })
    }
}
