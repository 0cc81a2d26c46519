//! One cached view (a partial store) of this datacenter, and how updates apply to it.

use super::budget::{Entry, ROW_BYTES};
use super::history::Confirmation;
use super::{CachedRows, row_count};
use lictor_base::time::Instant;
use lictor_catalog::{Index, PreparedQuery, Scope, Store, query};
use std::sync::Arc;
use std::time::Duration;

/// How far a missing name's confirmation may lag behind the last contact with a leader, for it to be served in an
/// outage. This spans several heartbeats, each of which confirms all watched views.
const ABSENCE_LAG_MAX: Duration = Duration::from_secs(30);

/// Whether the cache subscribes to a view, which decides when it may be served.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Subscription {
    /// The view was only fetched. It is not persisted, and stays so that later answers do not go back to an older
    /// state.
    #[default]
    None,
    /// The view is persisted, and served while no server is reachable. Nothing updates it, so other reads need a fetch.
    Inactive,
    /// A watch updates the view, or will once a server is reachable, so a fetch would add nothing.
    Live,
}

/// The request for a view's next change at the current server.
///
/// Each update closes the watch, and each new connection closes all, so this is independent of [`Subscription`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Watch {
    /// No request is outstanding.
    #[default]
    Closed,
    /// The request sent at this time waits for the next change.
    Open(u64),
    /// The current server does not serve this view, so the watch is not sent to it again.
    Refused,
}

#[derive(Debug, Default)]
pub(super) struct CachedView {
    /// The rows and their version; `None` before the first response, and if they were denied or are too large.
    pub(super) rows: Option<(Arc<Store>, u64)>,
    /// The highest index among the rows. A watch requests the changes after it.
    pub(super) last_change: Index,
    /// The highest index at which the catalog is known to have had these rows.
    pub(super) index: Index,
    pub(super) confirmed: Confirmation,
    pub(super) used: Instant,
    pub(super) subscription: Subscription,
    pub(super) watch: Watch,
    /// Whether the next watch must request all rows, because changes alone cannot bring the view up to date.
    pub(super) needs_full_update: bool,
    /// Whether the view has ever had a row.
    pub(super) has_existed: bool,
    /// When all coordinates were last sent, if the view is sorted by distance.
    pub(super) coordinates_sent: Option<Instant>,
}

impl CachedView {
    pub(super) fn is_subscribed(&self) -> bool {
        self.subscription != Subscription::None
    }

    pub(super) fn is_live(&self) -> bool {
        self.subscription == Subscription::Live
    }

    /// Whether the view may be served while no server responds. A name that was missing long before the agent's
    /// `last_contact` with a leader may have been registered since.
    pub(super) fn is_fallback(&self, last_contact: Confirmation) -> bool {
        self.is_subscribed()
            && (self.has_existed || self.is_live() || self.confirmed.until(last_contact) < ABSENCE_LAG_MAX)
    }

    /// Notes that nothing updates the view any longer.
    pub(super) fn deactivate(&mut self) {
        if self.is_live() {
            self.subscription = Subscription::Inactive;
        }
    }

    pub(super) fn cached_rows(&self, now: Instant) -> Option<CachedRows> {
        let (store, version) = self.rows.clone()?;
        // The version of the rows does not cover coordinates, which change the order of answers.
        let version = version ^ self.coordinates_sent.unwrap_or_default().0;
        Some(CachedRows { store, age: self.confirmed.age(now), version })
    }

    pub(super) fn size(&self) -> usize {
        self.rows.as_ref().map_or(0, |(store, _)| row_count(store))
    }

    pub(super) fn query(&self, name: &str) -> Option<PreparedQuery> {
        query::resolve(&self.rows.as_ref()?.0, name)
    }

    /// Whether the order of its answers depends on coordinates.
    pub(super) fn is_sorted(&self, scope: &Scope, by_default: bool) -> bool {
        let is_near = match scope {
            Scope::Prepared(name) => by_default || self.query(name).is_some_and(|query| !query.service.near.is_empty()),
            Scope::Service(_) | Scope::Connect(_) | Scope::Ingress(_) => by_default,
            Scope::Node(_) | Scope::Address(_) | Scope::Servers | Scope::Virtual(_) => false,
        };
        is_near && self.rows.as_ref().is_some_and(|(rows, _)| rows.sizes().nodes > 1)
    }

    pub(super) fn version(&self) -> Option<u64> {
        self.rows.as_ref().map(|(_, version)| *version)
    }

    /// Applies the rows of a response; `None` removes the rows. Returns `false` if a full update is needed instead.
    pub(super) fn replace_rows(&mut self, rows: Option<(Store, Replacement)>) -> bool {
        let Some((rows, replacement)) = rows else {
            self.rows = None;
            self.watch = Watch::Refused;
            self.deactivate();
            return true;
        };

        let base = self.rows.as_ref().map(|(base, _)| (**base).clone());
        let verified = |store: Store, fingerprint| {
            (store.digest() == fingerprint).then(|| (store.last_change(), store, fingerprint))
        };
        let replaced = match (replacement, base) {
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

        self.needs_full_update = replaced.is_none();
        let Some((last_change, store, version)) = replaced else { return false };
        if self.version() != Some(version) {
            // An open watch compares with the previous rows, and would miss a change back to them.
            self.watch = Watch::Closed;
        }
        self.rows = Some((Arc::new(store), version));
        self.last_change = last_change;
        true
    }
}

/// How the rows of a response relate to those of a view.
pub(super) enum Replacement {
    Whole {
        fingerprint: u64,
    },
    /// The response's rows are added to the view's. Deleted rows are not listed, and show only in the fingerprint.
    Additions {
        fingerprint: u64,
    },
    Delta {
        version: u64,
        nodes: Vec<Arc<str>>,
    },
}

impl Entry for CachedView {
    fn used(&self) -> Instant {
        self.used
    }

    fn bytes(&self) -> usize {
        self.size() * ROW_BYTES
    }

    fn is_missing(&self) -> bool {
        let is_empty = |store: &Store| row_count(store) + store.sizes().prepared == 0;
        !self.has_existed || self.rows.as_ref().is_some_and(|(store, _)| is_empty(store))
    }

    fn serves_outage(&self) -> bool {
        if self.is_missing() { self.is_subscribed() } else { self.size() > 0 }
    }
}
