//! Decides whether a look-up uses the cache, fetches a view (a partial store), waits for a running fetch, or fails.

use super::fetches::Fetch;
use super::{CachedRows, Entries, STALE};
use crate::servers::state::Connectivity;
use lictor_base::time::Instant;
use lictor_catalog::Scope;
use std::time::Duration;

/// How long a negative result is cached without a subscription.
pub(crate) const MISSING_TTL: Duration = Duration::from_secs(1);

/// The inputs for deciding whether the permissions with which cached content was filtered still apply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) unix_ms: u64,
    /// `acl.token_ttl`
    pub(crate) token_ttl: Duration,
    /// Whether `down_policy` forbids content that no leader has confirmed lately.
    pub(crate) denies_unconfirmed: bool,
}

impl Validity {
    /// Whether content of this `age` may be served, if a confirmation by a leader lasts for `ttl`.
    pub(crate) fn allows(self, age: Duration, ttl: Duration) -> bool {
        !self.denies_unconfirmed || age < ttl
    }
}

/// A request for a view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lookup<'a> {
    pub(crate) scope: &'a Scope,
    pub(crate) max_age: Duration,
    pub(crate) now: Instant,
    pub(crate) validity: Validity,
}

#[derive(Debug)]
pub(crate) enum Decision {
    Serve(CachedRows),
    /// The running fetch of this view will be recent enough.
    Wait,
    Fetch,
    /// The servers seem unreachable: answer from whatever the agent knows, and fetch only if it knows nothing.
    FetchLast,
    /// There is no server to fetch from.
    Fail,
}

impl Entries {
    pub(crate) fn decide(&mut self, lookup: Lookup<'_>, connectivity: Connectivity) -> Decision {
        let Lookup { scope, max_age, now, .. } = lookup;
        let mut view = self.without_fetch(scope, connectivity != Connectivity::Online, now);
        // Reverse look-ups have no subscription, so briefly reuse a fetch that has found no owner of the address.
        if view.is_none() && matches!(scope, Scope::Address(_)) && !self.has_existed(scope) {
            view = self.just_fetched(scope, now);
        }

        if let Some(view) = view
            && self.is_usable(&view, lookup, STALE)
        {
            return Decision::Serve(view);
        }

        match connectivity {
            // After this agent's own write, older views are served only after a failed fetch, so do not fail at once.
            Connectivity::NoServers if self.recent_write(now).is_none() => Decision::Fail,
            Connectivity::NoServers => Decision::FetchLast,
            // Also require a long silence: the subscription stays offline for its whole backoff after a single failure.
            Connectivity::Offline if self.silence(now) >= Some(STALE) => Decision::FetchLast,
            _ if self.may_share_fetch(scope, max_age) => Decision::Wait,
            _ => Decision::Fetch,
        }
    }

    fn may_share_fetch(&self, scope: &Scope, max_age: Duration) -> bool {
        max_age >= MISSING_TTL && self.fetches.running.get(&Fetch::View(scope.clone())).is_some()
    }

    /// What is served after a fetch has ended with this view, or with none.
    pub(crate) fn after_fetch(&mut self, lookup: Lookup<'_>, fetched: Option<CachedRows>) -> Option<CachedRows> {
        if let Some(view) = fetched {
            return self.is_usable(&view, lookup, lookup.validity.token_ttl.max(STALE)).then_some(view);
        }
        let last = self.last(lookup.scope, lookup.now)?;
        self.is_usable(&last, lookup, STALE).then(|| last.into_stale())
    }

    /// Whether to subscribe to a view after a fetch. `was_cached`: an earlier look-up has fetched it too.
    pub(crate) fn is_worth_subscribing(&mut self, lookup: Lookup<'_>, is_fetched: bool, was_cached: bool) -> bool {
        let Lookup { scope, max_age, now, .. } = lookup;
        if max_age.is_zero() {
            return false;
        }
        if self.last(scope, now).is_some() {
            return true;
        }
        let can_subscribe = self.peek(scope, now).is_some() && !matches!(scope, Scope::Address(_));
        // Random names are rarely repeated, and must not each cost a subscription.
        is_fetched && (self.has_existed(scope) || was_cached || (can_subscribe && self.has_few_missing_names(now)))
    }

    /// A view that is recent enough to be used without a subscription.
    pub(crate) fn just_fetched(&self, scope: &Scope, now: Instant) -> Option<CachedRows> {
        let max_age = self.recent_write(now).map_or(MISSING_TTL, |written| now.since(written));
        self.peek(scope, now).filter(|rows| rows.age < max_age)
    }

    fn is_usable(&self, view: &CachedRows, lookup: Lookup<'_>, ttl: Duration) -> bool {
        view.age <= lookup.max_age && self.is_authorized(lookup.validity, view.age, ttl)
    }

    /// As [`Validity::allows`], for a view: the DNS token must not have expired either.
    pub(crate) fn is_authorized(&self, validity: Validity, age: Duration, ttl: Duration) -> bool {
        validity.allows(age, ttl) && self.token_expires_ms.is_none_or(|expiry| validity.unix_ms < expiry)
    }
}
