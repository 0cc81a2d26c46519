//! The last responses to reads of the HTTP API, each for one token.

use super::Entries;
use super::budget::Entry;
use super::history::Confirmation;
use bytes::Bytes;
use lictor_api::acl::Permissions;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::http::meta::ResponseMeta;
use lictor_base::time::Instant;
use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

const BODY_MAX: usize = 16 << 20;
/// Estimated memory of a response's headers, in bytes.
const HEADER_BYTES: usize = 1024;
/// Maximum number of responses that are kept current; reads of others go to the servers. At the limit, a token with few
/// refreshes displaces one of the token with the most.
const REFRESHES_MAX: usize = 512;
/// How long a response is kept current after its last read.
const REFRESH_IDLE: Duration = Duration::from_secs(600);

/// Everything that a response depends on, apart from the catalog.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ReadKey {
    pub(crate) token: String,
    pub(crate) path: String,
    pub(crate) params: Vec<(String, String)>,
    pub(crate) gzip: bool,
    /// The client's address, if rows may be sorted by their distance from it.
    pub(crate) source: Option<IpAddr>,
}

/// Shows only the path, to keep the token secret.
impl std::fmt::Debug for ReadKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.path)
    }
}

impl ReadKey {
    /// A `?cached` read with this key.
    pub(crate) fn call(&self) -> Call {
        let mut params = Params::default();
        for (name, value) in &self.params {
            params.push(name, value);
        }
        params.push("cached", "");
        Call {
            token: self.token.clone(),
            gzip: self.gzip,
            source: self.source,
            ..Call::new(Method::Get, &self.path, params)
        }
    }

    fn bytes(&self) -> usize {
        let params = self.params.iter().map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len());
        self.token.len() + self.path.len() + params.sum::<usize>()
    }
}

#[derive(Debug)]
pub(crate) struct CachedResponse {
    reply: Reply,
    /// The token's permissions when the response arrived. It is not served once they are known to differ.
    permissions: Permissions,
    confirmed: Confirmation,
    /// As `confirmed`, counted from the start of a blocking query: its response may have been delayed.
    surely_confirmed: Confirmation,
    received: Instant,
    used: Instant,
    /// Whether an earlier read has already asked to keep this response current.
    was_requested: bool,
    key_bytes: usize,
}

impl CachedResponse {
    /// A cache entry for `reply`; `None` if its body exceeds `BODY_MAX`.
    pub(crate) fn new(
        reply: &Reply,
        permissions: Permissions,
        evaluated: RangeInclusive<Instant>,
        now: Instant,
    ) -> Option<Self> {
        let age = ResponseMeta::of(reply).age;
        (reply.body.len() <= BODY_MAX).then(|| Self {
            // Copy the body, which may be a slice of a larger buffer, or hold a memory reservation.
            reply: reply.clone().body(Bytes::copy_from_slice(&reply.body)),
            permissions,
            confirmed: Confirmation::new(*evaluated.end(), age),
            surely_confirmed: Confirmation::new(*evaluated.start(), age),
            received: now,
            used: now,
            was_requested: false,
            key_bytes: 0,
        })
    }

    /// Whether this response is newer than `old`. With a lower index, as in a rebuilt cluster, a leader must have
    /// confirmed it after `old` arrived.
    fn replaces(&self, old: &Self) -> bool {
        (self.reply.index(), self.confirmed) >= (old.reply.index(), old.confirmed)
            || self.surely_confirmed > Confirmation::new(old.received, Duration::ZERO)
    }
}

impl Entry for CachedResponse {
    fn used(&self) -> Instant {
        self.used
    }

    fn bytes(&self) -> usize {
        self.key_bytes + HEADER_BYTES + self.reply.body.len()
    }

    fn is_missing(&self) -> bool {
        self.reply.body.trim_ascii() == b"[]"
    }
}

/// The state of the blocking query that keeps a response current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refresh {
    Waiting,
    /// No leader responds.
    Failing,
    /// Another token has taken this refresh's slot, so it ends after its current query.
    Displaced,
}

impl Entries {
    pub(crate) fn has_response(&self, key: &ReadKey) -> bool {
        self.responses.contains_key(key)
    }

    /// The cached response and its age, if it was filtered with the same `permissions`.
    pub(crate) fn response(
        &mut self,
        key: &ReadKey,
        permissions: &Permissions,
        now: Instant,
    ) -> Option<(Reply, Duration)> {
        let cached = self.responses.get_mut(key).filter(|cached| cached.permissions == *permissions)?;
        cached.used = now;
        Some((cached.reply.clone(), cached.confirmed.age(now)))
    }

    /// Caches a response unless there is a newer one. `None` removes it.
    pub(crate) fn admit_response(&mut self, key: &ReadKey, response: Option<CachedResponse>) {
        let Some(response) = response else {
            self.responses.remove(key);
            return;
        };
        let old = self.responses.get(key);
        if old.is_none_or(|old| response.replaces(old)) {
            let CachedResponse { used, was_requested, .. } = *old.unwrap_or(&response);
            self.responses
                .insert(key.clone(), CachedResponse { used, was_requested, key_bytes: key.bytes(), ..response });
            self.enforce_budget();
        }
    }

    pub(crate) fn clear_responses(&mut self) {
        self.responses = super::budget::Table::default();
    }

    pub(crate) fn remove_responses(&mut self, is_gone: impl Fn(&str) -> bool) {
        let keys: Vec<_> = self.responses.keys().filter(|key| is_gone(&key.token)).cloned().collect();
        for key in &keys {
            self.responses.remove(key);
        }
    }

    pub(crate) fn refresh(&self, key: &ReadKey) -> Option<Refresh> {
        self.refreshes.get(key).copied()
    }

    pub(crate) fn start_refresh(&mut self, key: &ReadKey, now: Instant) {
        let Some(response) = self.responses.get_mut(key) else { return };
        response.used = now;
        // A flood of random names must leave room for real ones. Being requested twice is the better sign of a real
        // name: any name has a discovery chain, so random ones are not always missing.
        let limit = match (response.was_requested, response.is_missing()) {
            (true, false) => REFRESHES_MAX,
            (true, true) => REFRESHES_MAX / 2,
            (false, _) => REFRESHES_MAX / 4,
        };
        response.was_requested = true;
        if self.refresh(key).is_some_and(|state| state != Refresh::Displaced) || !self.make_room(&key.token, limit) {
            return;
        }
        self.refreshes.enqueue(key, Refresh::Waiting);
    }

    /// Whether `token` may start a refresh: it has fewer than `limit`, and a slot is free or is taken from the token
    /// with the most.
    fn make_room(&mut self, token: &str, limit: usize) -> bool {
        let active = || self.refreshes.iter().filter(|(_, state)| **state != Refresh::Displaced).map(|(key, _)| key);
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for key in active() {
            *counts.entry(&key.token).or_default() += 1;
        }
        let own = counts.get(token).copied().unwrap_or_default();
        if own >= limit || counts.values().sum::<usize>() < REFRESHES_MAX {
            return own < limit;
        }
        let largest = counts.into_iter().max_by_key(|(holder, count)| (*count, *holder));
        let Some((holder, _)) = largest.filter(|(_, count)| *count > own + 1) else { return false };
        let last_use = |key: &ReadKey| self.responses.get(key).map(|response| response.used);
        let oldest = active().filter(|key| key.token == holder).min_by_key(|key| (last_use(key), *key)).cloned();
        if let Some(oldest) = oldest {
            self.refreshes.set(&oldest, Refresh::Displaced);
        }
        true
    }

    /// Notes the state of a refresh. Returns `false`, and ends it, if it is no longer needed.
    pub(crate) fn continue_refresh(&mut self, key: &ReadKey, state: Refresh, now: Instant) -> bool {
        let is_read = self.responses.get(key).is_some_and(|response| now.since(response.used) < REFRESH_IDLE);
        let is_needed = is_read && self.refresh(key) != Some(Refresh::Displaced);
        if is_needed {
            self.refreshes.set(key, state);
        } else {
            self.refreshes.end(key);
        }
        is_needed
    }
}
