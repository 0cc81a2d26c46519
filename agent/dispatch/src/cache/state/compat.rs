//! The public interface of the cache, for callers of `/part` and `/follow`, whose responses carry no history.

use super::history::Confirmation;
use super::{CachedRows, Entries, Watch, row_count};
use lictor_api::rpc::AskedToFollow;
use lictor_api::rpc::views::{Content, Request, Update};
use lictor_base::time::Instant;
use lictor_catalog::{Scope, Store};
use std::sync::Arc;
use std::time::Duration;

impl super::ClientCache {
    /// Locks the entries.
    pub fn parts(&self) -> std::sync::MutexGuard<'_, Entries> {
        self.lock()
    }
}

impl Entries {
    /// Drops all views if they are for another token.
    pub fn heed(&mut self, token: &str) {
        self.switch_token(token);
    }

    /// A view that can be served without a fetch.
    pub fn get(&mut self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        self.without_fetch(scope, false, now)
    }

    /// The time since any view was last confirmed; zero before the first.
    pub fn age(&self, now: Instant) -> Duration {
        self.silence(now).unwrap_or_default()
    }

    /// Admits a view that is current at `now`, and subscribes to it if it has rows.
    pub fn keep(&mut self, scope: Scope, store: Arc<Store>, now: Instant) {
        let fingerprint = store.fingerprint().unwrap_or_default();
        let content = Content::Rows { scope: scope.clone(), whole: true, fingerprint };
        let update = Update::without_history(self.next_request(now), Some(store.index()), Duration::ZERO, content);
        let cached = self.admit_unconfirmed(update, Arc::unwrap_or_clone(store), now);
        if cached.is_some_and(|cached| row_count(&cached.store) > 0) {
            self.want(scope, now);
        }
    }

    /// The views to watch at the current server. Each is returned once.
    pub fn to_follow(&mut self, now: Instant) -> Vec<AskedToFollow> {
        let view = |request| match request {
            Request::Watch { view, .. } => Some(view),
            Request::Heartbeat { .. } => None,
        };
        self.watches(now).into_iter().filter_map(view).collect()
    }

    /// Admits the response to a watch: what has changed, or the `whole` view.
    pub fn take(&mut self, scope: &Scope, changes: Store, (whole, fingerprint): (bool, u64), now: Instant) {
        let request = match self.views.get(scope).map(|view| view.watch) {
            Some(Watch::Open(sent)) => sent,
            Some(Watch::Closed | Watch::Refused) => now.0,
            None => return,
        };
        let content = Content::Rows { scope: scope.clone(), whole, fingerprint };
        self.admit_unconfirmed(
            Update::without_history(request, Some(changes.index()), self.age(Instant(request)), content),
            changes,
            now,
        );
    }

    /// No leader has confirmed these updates, so a lower index is no sign that the servers were rolled back.
    fn admit_unconfirmed(&mut self, update: Update, rows: Store, now: Instant) -> Option<CachedRows> {
        self.position.reached = Confirmation::new(now, Duration::ZERO);
        self.admit(update, rows, now)
    }

    /// Confirms all watched views as of that time.
    pub fn heard(&mut self, at: Instant) {
        let confirmed = Confirmation::new(at, Duration::ZERO);
        self.position.confirmed = self.position.confirmed.max(confirmed);
        self.confirm(None, confirmed, |_, _| true);
    }
}
