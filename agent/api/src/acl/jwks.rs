//! Keys that an issuer publishes at a URL: how they are fetched, and when.
//!
//! Only logins cause fetches, and a login needs no token. So one fetch runs at a time, and the next starts no sooner
//! than [`FETCH_INTERVAL`] after it.

use super::keys::{KeySet, KeySetError};
use super::oidc::provider::{EndpointError, Provider};
use super::transport::{Endpoint, Request, RequestError, Transport, fetch, fetch_json};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Minimum time between the end of a fetch and the start of the next.
pub(super) const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// After a failed fetch, logins with a cached key do not wait for the URL again for this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long keys are used while their URL is down.
pub(super) const STALE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Where an issuer publishes its keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeySource {
    Jwks(Endpoint),
    /// An OpenID provider, whose configuration document names the key set.
    Discovery(Endpoint),
    /// As `Discovery`, for a provider at which people sign in. Its document must also name usable endpoints.
    SignIn(Endpoint),
}

/// Why keys could not be fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Keys(#[from] KeySetError),
    #[error("the provider's issuer is {0:?}: OIDCDiscoveryURL must be exactly that")]
    Issuer(String),
    #[error("the provider's configuration has no jwks_uri")]
    NoKeySet,
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

/// What an issuer publishes.
#[derive(Debug)]
pub(super) struct Publication {
    pub(super) keys: KeySet,
    /// The endpoints of a [`KeySource::SignIn`].
    pub(super) provider: Option<Provider>,
}

impl KeySource {
    /// The fields of the auth method's `Config` that hold the URL and the CA.
    pub const fn fields(&self) -> (&'static str, &'static str) {
        match self {
            Self::Jwks(_) => ("JWKSURL", "JWKSCACert"),
            Self::Discovery(_) | Self::SignIn(_) => ("OIDCDiscoveryURL", "OIDCDiscoveryCACert"),
        }
    }

    pub(super) const fn endpoint(&self) -> &Endpoint {
        let (Self::Jwks(endpoint) | Self::Discovery(endpoint) | Self::SignIn(endpoint)) = self;
        endpoint
    }

    pub(super) async fn fetch(&self, transport: &dyn Transport) -> Result<Publication, FetchError> {
        let mut provider = None;
        let endpoint = match self {
            Self::Jwks(endpoint) => endpoint.clone(),
            Self::Discovery(issuer) | Self::SignIn(issuer) => {
                let request = Request::get(issuer.below("/.well-known/openid-configuration"));
                let document = fetch_json(transport, request).await?;
                let named = document["issuer"].as_str().unwrap_or_default();
                if named != issuer.url {
                    return Err(FetchError::Issuer(named.chars().take(200).collect()));
                }
                if matches!(self, Self::SignIn(_)) {
                    provider = Some(Provider::read(issuer, &document)?);
                }
                issuer.at(document["jwks_uri"].as_str().ok_or(FetchError::NoKeySet)?.to_owned())
            }
        };
        Ok(Publication { keys: KeySet::from_jwks(&fetch(transport, Request::get(endpoint)).await?)?, provider })
    }
}

/// Completes when a fetch has updated the cache.
pub(super) type Fetch = Shared<BoxFuture<'static, ()>>;

/// The cached keys of one source.
#[derive(Debug, Default)]
pub(super) struct KeyCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The newest keys, and when they arrived.
    keys: Option<(Arc<Publication>, Instant)>,
    /// When the last fetch for a login ended.
    attempted: Option<Instant>,
    /// Why the last fetch failed, if it did.
    failure: Option<FetchError>,
    running: Option<Fetch>,
}

impl KeyCache {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    pub(super) fn store(&self, keys: Publication, now: Instant) {
        let mut state = self.lock();
        state.keys = Some((Arc::new(keys), now));
        state.failure = None;
    }

    /// The cached keys, even if the last fetch failed; `None` once they are older than `STALE_MAX`.
    pub(super) fn keys(&self, now: Instant) -> Option<Arc<Publication>> {
        self.lock().keys.clone().filter(|(_, fetched)| now.since(*fetched) < STALE_MAX).map(|(keys, _)| keys)
    }

    pub(super) fn failure(&self) -> Option<FetchError> {
        self.lock().failure.clone()
    }

    /// Whether a login may use the keys without fetching them first.
    pub(super) fn is_fresh(&self, now: Instant, max_age: Duration) -> bool {
        let state = self.lock();
        let backs_off = state.failure.is_some() && state.attempted.is_some_and(|at| now.since(at) < RETRY_INTERVAL);
        backs_off || state.keys.as_ref().is_some_and(|(_, fetched)| now.since(*fetched) < max_age)
    }

    /// The running fetch, or a new one; `None` if the last one is too recent.
    pub(super) fn refresh(self: &Arc<Self>, source: &KeySource, transport: &Arc<dyn Transport>) -> Option<Fetch> {
        let mut state = self.lock();
        if state.running.is_some() || state.attempted.is_some_and(|at| transport.now().since(at) < FETCH_INTERVAL) {
            return state.running.clone();
        }
        let fetch = Arc::clone(self).update(source.clone(), Arc::clone(transport)).boxed().shared();
        state.running = Some(fetch.clone());
        drop(state);
        // Fetch in a separate task. Otherwise, a client with a removed key could cancel every fetch to keep it cached.
        transport.spawn(fetch.clone().boxed());
        Some(fetch)
    }

    async fn update(self: Arc<Self>, source: KeySource, transport: Arc<dyn Transport>) {
        let result = source.fetch(&*transport).await;
        let now = transport.now();
        let failure = result.map(|keys| self.store(keys, now)).err();
        let mut state = self.lock();
        state.attempted = Some(now);
        state.failure = failure;
        state.running = None;
    }
}
