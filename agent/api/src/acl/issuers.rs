//! Validates bearer tokens against their issuers, and limits the load that unauthenticated logins put on an issuer.

use super::jwks::{FETCH_INTERVAL, FetchError, KeyCache, KeySource, Publication};
use super::jwt::{Claims, Jwt, JwtError, JwtValidator};
use super::kubernetes::{Kubernetes, ReviewError, ServiceAccount};
use super::method::{Identity, Validator};
use super::oidc::states::States;
use super::transport::{Endpoint, Transport};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of issuers with state. Only operators add issuers; the least recently used is dropped.
const ISSUERS_MAX: usize = 256;
/// Maximum number of logins that wait for one issuer.
const WAITERS_MAX: usize = 128;
/// Maximum number of logins in a second for which one API server or provider is contacted.
const LOGINS_MAX: u32 = 100;

/// Why a bearer token is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(transparent)]
    Jwt(#[from] JwtError),
    #[error("error verifying token: cannot fetch the keys of {0}: {1}")]
    Keys(&'static str, FetchError),
    #[error(transparent)]
    Review(#[from] ReviewError),
    #[error(
        "this auth method needs a browser, and takes no bearer token: run `lictor login` without -bearer-token-file"
    )]
    NeedsBrowser,
    /// The login had no effect and may be repeated.
    #[error("too many logins wait for the token's issuer")]
    Busy,
}

/// What a server knows of the issuers of its auth methods. Methods with the same URL and CA share their state.
#[derive(Debug)]
pub struct Issuers {
    pub(super) transport: Arc<dyn Transport>,
    key_sets: Table<KeySource, JwtIssuer>,
    loads: Table<Endpoint, Load>,
    pub(super) states: States,
}

#[derive(Debug, Default)]
struct JwtIssuer {
    cache: Arc<KeyCache>,
    /// The logins that wait for a running fetch of the issuer's keys.
    waiters: Waiters,
    /// The logins that wait until the next fetch may start.
    delayed: Waiters,
}

/// The logins that need a request to one issuer.
#[derive(Debug, Default)]
struct Load {
    rate: Rate,
    waiters: Waiters,
}

impl Issuers {
    pub fn new(transport: impl Transport + 'static) -> Self {
        Self { transport: Arc::new(transport), key_sets: Table::new(), loads: Table::new(), states: States::default() }
    }

    /// Fetches and caches the keys of an auth method that is being written.
    pub async fn load(&self, source: &KeySource) -> Result<(), FetchError> {
        let keys = source.fetch(&*self.transport).await?;
        let now = self.transport.now();
        self.key_sets.get(source, now).cache.store(keys, now);
        Ok(())
    }

    pub async fn identity(&self, validator: &Validator, bearer: &str, unix_s: u64) -> Result<Identity, LoginError> {
        // Consul ignores blanks and padding.
        let bearer = &bearer.replace(|c: char| c == '=' || c.is_whitespace(), "");
        Ok(match validator {
            Validator::Jwt(trust) => Identity::Jwt(self.claims(trust, bearer, unix_s).await?),
            Validator::Kubernetes(cluster) => {
                Identity::Kubernetes { serviceaccount: self.review(cluster, bearer, unix_s).await? }
            }
            Validator::Oidc(_) => return Err(LoginError::NeedsBrowser),
        })
    }

    /// As [`JwtValidator::claims`], with keys that are fetched if they are old or do not verify the token.
    pub async fn claims(&self, trust: &JwtValidator, bearer: &str, unix_s: u64) -> Result<Claims, LoginError> {
        let Some(source) = trust.source() else { return Ok(trust.claims(bearer, unix_s)?) };
        Ok(trust.map_claims(&self.verify(trust, source, bearer, unix_s).await?)?)
    }

    /// All claims of a token that is valid by the keys at `source`.
    pub(super) async fn verify(
        &self,
        trust: &JwtValidator,
        source: &KeySource,
        bearer: &str,
        unix_s: u64,
    ) -> Result<Value, LoginError> {
        let jwt = trust.admit(bearer)?;

        let entry = self.key_sets.get(source, self.transport.now());
        let JwtIssuer { cache, waiters, delayed } = &*entry;
        let is_verified =
            || cache.keys(self.transport.now()).is_some_and(|published| jwt.is_signed_by(&published.keys));
        if !(cache.is_fresh(self.transport.now(), trust.cache_duration()) && is_verified()) {
            let mut fetch = cache.refresh(source, &self.transport);
            // The token's key may be newer than the last fetch. Anyone can cause this wait, so it has its own limit.
            if fetch.is_none()
                && cache.failure().is_none()
                && !is_verified()
                && let Some(_permit) = delayed.enter()
            {
                self.transport.sleep(FETCH_INTERVAL).await;
                fetch = cache.refresh(source, &self.transport);
            }

            if let Some(fetch) = fetch {
                let _permit = waiters.enter().ok_or(LoginError::Busy)?;
                fetch.await;
            }

            if !is_verified() {
                let unfetched = cache.failure().map(|failure| LoginError::Keys(source.fields().0, failure));
                return Err(unfetched.unwrap_or(LoginError::Jwt(JwtError::Signature)));
            }
        }

        Ok(trust.check(&jwt, unix_s)?)
    }

    async fn review(&self, cluster: &Kubernetes, bearer: &str, unix_s: u64) -> Result<ServiceAccount, LoginError> {
        Jwt::parse(bearer)?;

        let _permit = self.admit(&cluster.endpoint).ok_or(LoginError::Busy)?;
        Ok(cluster.review(&*self.transport, bearer).await.map_err(|error| cluster.explain(error, unix_s))?)
    }

    /// The permit for a login that needs requests to this issuer; `None` if it has too many.
    pub(super) fn admit(&self, issuer: &Endpoint) -> Option<Arc<()>> {
        let now = self.transport.now();
        let load = self.loads.get(issuer, now);
        let permit = load.waiters.enter()?;
        load.rate.admits(now).then_some(permit)
    }

    /// What an issuer publishes now; `None` if too many wait for its first fetch. A fetch that has failed is an error, so
    /// that no browser is sent to a provider that is down.
    pub(super) async fn current(&self, source: &KeySource) -> Result<Option<Arc<Publication>>, FetchError> {
        let issuer = self.key_sets.get(source, self.transport.now());
        if let Some(fetch) = issuer.cache.refresh(source, &self.transport)
            && let Some(_permit) = issuer.delayed.enter()
        {
            fetch.await;
        }
        issuer.cache.failure().map_or_else(|| Ok(issuer.cache.keys(self.transport.now())), Err)
    }

    /// What an issuer has published last, without a request.
    pub(super) fn cached(&self, source: &KeySource) -> Option<Arc<Publication>> {
        let now = self.transport.now();
        self.key_sets.get(source, now).cache.keys(now)
    }
}

/// State by issuer, with the time of its last use.
#[derive(Debug)]
struct Table<K, V>(Mutex<BTreeMap<K, (Arc<V>, Instant)>>);

impl<K: Clone + Ord, V: Default> Table<K, V> {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    fn get(&self, key: &K, now: Instant) -> Arc<V> {
        let mut entries = lock(&self.0);
        if entries.len() >= ISSUERS_MAX
            && !entries.contains_key(key)
            && let Some(oldest) = entries.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone())
        {
            entries.remove(&oldest);
        }
        let (value, used) = entries.entry(key.clone()).or_default();
        *used = now;
        Arc::clone(value)
    }
}

/// Counts the logins that wait for an issuer: each holds a clone.
#[derive(Debug, Default)]
struct Waiters(Arc<()>);

impl Waiters {
    fn enter(&self) -> Option<Arc<()>> {
        Some(Arc::clone(&self.0)).filter(|permit| Arc::strong_count(permit) <= WAITERS_MAX + 1)
    }
}

/// A rate limiter for logins: the end of the current second, and the number of logins in it.
#[derive(Debug, Default)]
struct Rate(Mutex<(Instant, u32)>);

impl Rate {
    fn admits(&self, now: Instant) -> bool {
        let (end, count) = &mut *lock(&self.0);
        if now >= *end {
            *end = now + Duration::from_secs(1);
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count <= LOGINS_MAX
    }
}

#[cfg(test)]
mod tests;
