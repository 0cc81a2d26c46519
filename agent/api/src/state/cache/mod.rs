//! The client cache: partial stores for one token, which serve DNS and stale reads, also while no server is reachable.
//!
//! Each view has its own index, and its own time of the last confirmation by a leader. All content enters through
//! [`Entries::admit`], from fetches and subscriptions alike, and older content never replaces newer.

mod compat;
mod file;
mod handle;
mod history;
#[cfg(test)]
mod tests;

pub use file::Snapshot;
pub use handle::ClientCache;
pub(crate) use history::{Position, Relation};

use crate::rpc::AskedToFollow;
use crate::rpc::views::{Content, Request, Update};
use history::Confirmation;
use lictor_base::time::Instant;
use lictor_catalog::store::Scope;
use lictor_catalog::{Index, Store};
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of wanted views. Empty ones are evicted first, then the least recently used.
const PARTS_MAX: usize = 4096;
/// Maximum number of other views. Names that do not exist must not evict those that do.
const UNWANTED_MAX: usize = 1024;
/// Maximum number of nodes, instances and checks in all views: with 1 KiB for each, 64 MiB.
const ROWS_MAX: usize = 65_536;
/// Maximum number of rows in a view that each new subscription sends in full.
const SMALL: usize = 1000;
/// How long an unused view stays subscribed.
const IDLE: Duration = Duration::from_secs(3600);
/// How long a subscription may take to deliver this agent's own write.
const OWN_WRITE_DELAY: Duration = Duration::from_secs(1);
/// How old a state may be before clients are told, as in Consul.
pub const STALE: Duration = Duration::from_secs(5);

/// The rows of a view, and the time since a leader last confirmed them.
#[derive(Clone, Debug)]
pub struct CachedRows {
    pub store: Arc<Store>,
    pub age: Duration,
    /// Differs whenever the rows do: their fingerprint, or the version that a delta named.
    pub version: u64,
}

/// The state of a view in the current subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Watch {
    #[default]
    Closed,
    /// The request sent at this time waits for the next change.
    Open(u64),
    /// Not to be requested again from this server.
    Refused,
}

#[derive(Debug, Default)]
struct CachedView {
    /// With their version.
    rows: Option<(Arc<Store>, u64)>,
    /// The rows lack no change up to this index, which is that of a row.
    last_change: Index,
    /// The highest index at which the catalog is known to have had these rows.
    index: Index,
    confirmed: Confirmation,
    used: Instant,
    /// Whether it is subscribed to, persisted, and served without servers. Other views only keep answers from going back.
    wanted: bool,
    /// Whether a subscription updates it, or will once a server is reachable, so that a fetch would add nothing.
    live: bool,
    watch: Watch,
    /// Whether the next update must be whole.
    needs_whole: bool,
}

impl CachedView {
    fn held(&self, now: Instant) -> Option<CachedRows> {
        let (store, version) = self.rows.clone()?;
        Some(CachedRows { store, age: self.confirmed.age(now), version })
    }

    fn size(&self) -> usize {
        self.rows.as_ref().map_or(0, |(store, _)| row_count(store))
    }

    fn version(&self) -> Option<u64> {
        self.rows.as_ref().map(|(_, version)| *version)
    }
}

/// How the rows of a response relate to those of a view.
enum Replacement {
    Whole {
        fingerprint: u64,
    },
    /// They are added. Deleted rows are not listed, and show only in the fingerprint.
    Additions {
        fingerprint: u64,
    },
    Delta {
        version: u64,
        nodes: Vec<Arc<str>>,
    },
}

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Entries {
    views: HashMap<Scope, CachedView>,
    /// Totals over `views`.
    rows: usize,
    wanted: usize,
    /// Views that may need a watch.
    unwatched: BTreeSet<Scope>,
    /// Whether all of them do, because a new subscription has started.
    resubscribe: bool,
    /// Whether no server is reachable, so that a fetch would only wait for its timeout.
    offline: bool,
    position: Position,
    /// The highest index of a view that was dropped. A new view starts there, as it may be one of those.
    floor: Index,
    /// The secret of the token that all views are filtered for.
    token: String,
    token_expires_ms: Option<u64>,
    own_write: Option<Instant>,
    last_request: u64,
    /// The server that is subscribed to.
    pub(crate) server: Option<SocketAddr>,
    /// Whether a view has shown the mesh's feature level.
    pub(crate) has_mesh: bool,
    /// Whether any rows have changed since the last save.
    changed: bool,
}

pub(crate) fn row_count(store: &Store) -> usize {
    let sizes = store.sizes();
    sizes.nodes + sizes.instances + sizes.checks + store.virtual_address_count()
}

/// Reading.
impl Entries {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.wanted == 0
    }

    /// A view that can be served without a fetch.
    pub fn get(&mut self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        let own_write = self.recent_write(now);
        let view = self.views.get_mut(scope).filter(|view| view.live || (self.offline && view.wanted))?;
        view.used = now;
        view.held(now).filter(|_| own_write.is_none_or(|written| view.confirmed.age(written).is_zero()))
    }

    /// A view as it was last known, for when no server responds.
    pub fn last(&mut self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        let view = self.views.get_mut(scope).filter(|view| view.wanted)?;
        view.used = now;
        view.held(now)
    }

    /// Any view, also one that is not subscribed to.
    pub(crate) fn peek(&self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        self.views.get(scope)?.held(now)
    }

    /// This agent has changed something in the catalog, and its clients may ask for it at once.
    pub const fn wrote(&mut self, now: Instant) {
        self.own_write = Some(now);
    }

    /// The time of this agent's last write, while subscriptions may still lack it.
    pub(crate) fn recent_write(&self, now: Instant) -> Option<Instant> {
        self.own_write.filter(|written| now.since(*written) <= OWN_WRITE_DELAY)
    }

    pub(crate) fn is_for(&self, token: &str) -> bool {
        self.token == token
    }

    pub(crate) const fn token_expires_ms(&self) -> Option<u64> {
        self.token_expires_ms
    }
}

/// Admission.
impl Entries {
    /// Applies a server's response, unless the cache has something newer. If the response has rows, returns the newest
    /// known view of their scope, with its age at the time of the request.
    pub(crate) fn admit(&mut self, update: Update, rows: Store, now: Instant) -> Option<CachedRows> {
        let Update { request, stamp, token_expires_ms, content } = update;
        let confirmed = Confirmation::new(Instant(request), stamp.age);
        let relation = self.position.advance(&stamp, Instant(request), now);
        if relation == Relation::Successor {
            self.invalidate();
        }
        let is_current = |index| relation != Relation::Superseded && stamp.index.is_none_or(|theirs| theirs >= index);
        self.token_expires_ms = token_expires_ms.or(self.token_expires_ms);
        let (scope, rows) = match content {
            Content::Unchanged => {
                self.confirm(stamp.index, confirmed, |sent, index| sent < request && is_current(index));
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
        // A delta applies only to the version that its watch named.
        if is_current(view.index)
            && (watched || rows.as_ref().is_none_or(|(_, how)| matches!(how, Replacement::Whole { .. })))
        {
            let before = view.version();
            if view.replace_rows(rows) {
                view.index = stamp.index.unwrap_or(view.index);
                view.confirmed = view.confirmed.max(confirmed);
                view.live |= watched;
            }
            self.changed |= view.wanted && view.version() != before;
            if view.wanted {
                self.unwatched.insert(scope.clone());
            }
        }
        let held = view.held(Instant(request));
        self.attach(scope, view);
        held
    }

    /// Confirms the watched views that `covers` selects, by the time of their watch and their index.
    fn confirm(&mut self, index: Option<Index>, confirmed: Confirmation, covers: impl Fn(u64, Index) -> bool) {
        for (scope, view) in &mut self.views {
            match view.watch {
                Watch::Open(sent) if covers(sent, view.index) && view.rows.is_some() && !view.needs_whole => {
                    view.index = index.unwrap_or(view.index);
                    (view.confirmed, view.live) = (view.confirmed.max(confirmed), true);
                }
                // Its last update was older than the view. A new watch at that time would have got the same one.
                Watch::Closed if view.live => drop(self.unwatched.insert(scope.clone())),
                _ => {}
            }
        }
    }

    /// Drops all rows, and subscribes to the same scopes again.
    fn invalidate(&mut self) {
        let views = std::mem::take(&mut self.views);
        self.forget();
        for (scope, view) in views.into_iter().filter(|(_, view)| view.wanted) {
            self.want(scope, view.used);
        }
    }

    /// Drops all views.
    pub fn forget(&mut self) {
        self.views.clear();
        self.unwatched.clear();
        self.changed |= self.wanted > 0;
        (self.rows, self.wanted, self.floor, self.token_expires_ms) = (0, 0, self.position.index, None);
    }

    /// Drops all views if they are for another token.
    pub fn heed(&mut self, token: &str) {
        if !self.is_for(token) {
            self.forget();
            token.clone_into(&mut self.token);
        }
    }

    /// Takes a view out of the cache and its totals, or starts a new one.
    fn detach(&mut self, scope: &Scope, now: Instant) -> CachedView {
        let Some(view) = self.views.remove(scope) else {
            return CachedView { index: self.floor, used: now, ..CachedView::default() };
        };
        self.rows -= view.size();
        self.wanted -= usize::from(view.wanted);
        view
    }

    /// Inserts a view, and evicts others to make room.
    fn attach(&mut self, scope: Scope, mut view: CachedView) {
        if view.size() > ROWS_MAX {
            (view.rows, view.watch) = (None, Watch::Refused);
        }
        let lacks_rows = |cache: &Self| cache.rows + view.size() > ROWS_MAX;
        if lacks_rows(self) || self.views.len() - self.wanted >= UNWANTED_MAX {
            let unwanted = self.views.iter().filter(|(_, view)| !view.wanted).map(|(scope, _)| scope.clone());
            unwanted.collect::<Vec<_>>().iter().for_each(|scope| self.evict(scope));
        }
        while lacks_rows(self) || (view.wanted && self.wanted >= PARTS_MAX) {
            let wanted = self.views.iter().filter(|(_, view)| view.wanted);
            let Some((.., oldest)) = wanted.map(|(scope, view)| (view.size() > 0, view.used, scope)).min() else {
                break;
            };
            self.evict(&oldest.clone());
        }
        self.rows += view.size();
        self.wanted += usize::from(view.wanted);
        self.views.insert(scope, view);
    }

    fn evict(&mut self, scope: &Scope) {
        let view = self.detach(scope, Instant::default());
        self.unwatched.remove(scope);
        self.floor = self.floor.max(view.index);
        self.changed |= view.wanted;
    }
}

impl CachedView {
    /// Applies the rows of a response; `None` removes the rows. Returns `false` if they do not suffice.
    fn replace_rows(&mut self, rows: Option<(Store, Replacement)>) -> bool {
        let Some((rows, how)) = rows else {
            (self.rows, self.watch, self.live) = (None, Watch::Refused, false);
            return true;
        };
        let base = self.rows.as_ref().map(|(base, _)| (**base).clone());
        let verified = |store: Store, fingerprint| {
            (store.fingerprint() == Some(fingerprint)).then(|| (store.last_change(), store, fingerprint))
        };
        let replaced = match (how, base) {
            (Replacement::Whole { fingerprint }, _) | (Replacement::Additions { fingerprint }, None) => {
                verified(rows, fingerprint)
            }
            (Replacement::Additions { fingerprint }, Some(mut store)) => {
                store.take_changes(&rows);
                verified(store, fingerprint)
            }
            (Replacement::Delta { version, nodes }, base) => base.map(|mut store| {
                store.apply_delta(&nodes, &rows);
                (self.last_change.max(rows.last_change()), store, version)
            }),
        };
        self.needs_whole = replaced.is_none();
        let Some((last_change, store, version)) = replaced else { return false };
        if self.version() != Some(version) {
            // An open watch compares with the previous rows, and would miss a change back to them.
            self.watch = Watch::Closed;
        }
        (self.rows, self.last_change) = (Some((Arc::new(store), version)), last_change);
        true
    }
}

/// Subscription.
impl Entries {
    /// Subscribes to a view, or renews the subscription of an idle one.
    pub fn want(&mut self, scope: Scope, now: Instant) {
        let view = self.detach(&scope, now);
        self.changed |= !view.wanted && view.rows.is_some();
        self.unwatched.insert(scope.clone());
        self.attach(scope, CachedView { wanted: true, used: now, ..view });
    }

    /// Starts a new subscription, in which no view is watched yet.
    pub const fn follow_another(&mut self) {
        self.resubscribe = true;
    }

    pub(crate) const fn set_offline(&mut self, offline: bool) {
        self.offline = offline;
    }

    /// No server offers subscriptions, so every query needs a fetch.
    pub fn follow_none(&mut self) {
        self.views.values_mut().for_each(|view| view.live = false);
    }

    /// The current server does not watch this view.
    pub fn refused(&mut self, scope: &Scope) {
        if let Some(view) = self.views.get_mut(scope) {
            (view.watch, view.live) = (Watch::Refused, false);
        }
    }

    /// The time of a new request, which also identifies it.
    pub(crate) fn next_request(&mut self, now: Instant) -> u64 {
        self.last_request = now.0.max(self.last_request + 1);
        self.last_request
    }

    /// The watches to send. Each is returned once.
    pub(crate) fn watches(&mut self, now: Instant) -> Vec<Request> {
        if std::mem::take(&mut self.resubscribe) {
            for (scope, view) in self.views.iter_mut().filter(|(_, view)| view.wanted) {
                // Coordinates change without changing the fingerprint.
                view.needs_whole |= view.live && !matches!(scope, Scope::Node(_)) && view.size() <= SMALL;
                view.watch = Watch::Closed;
                self.unwatched.insert(scope.clone());
            }
        }
        std::mem::take(&mut self.unwatched).into_iter().filter_map(|scope| self.watch(scope, now)).collect()
    }

    fn watch(&mut self, scope: Scope, now: Instant) -> Option<Request> {
        let sent = self.next_request(now);
        let view = self.views.get_mut(&scope).filter(|view| view.watch == Watch::Closed)?;
        // The owner of an address depends on every node and service.
        if matches!(scope, Scope::Address(_)) || now.since(view.used) > IDLE {
            view.live = false;
            return None;
        }
        view.watch = Watch::Open(sent);
        view.live |= view.confirmed.age(now) < STALE;
        let known = view.version().filter(|_| !view.needs_whole).map(|version| (version, view.last_change));
        Some(Request::Watch { sent, view: AskedToFollow { scope, known }, min_index: view.index })
    }
}
