//! The rows behind DNS answers, as the agent's DNS token may see them.
//!
//! A server uses its own state, and confirms it with a quorum when it is too old. A client agent uses the client cache.
//! The agent's current registrations are overlaid on rows that no leader has confirmed lately, and on rows that still
//! list an instance which the agent has withdrawn. Only removing that instance could empty a service, since such rows
//! may also lack its replacement.

use super::outage::{self, KnownRows};
use super::remote;
use super::state::decision::Decision;
use super::state::remote::RemoteRows;
use super::state::{CachedRows, STALE};
use crate::authorize::{identify_locally, permissions_for_scope};
use crate::forward::confirmed_view;
use crate::host::{Host, with_timeout};
use crate::state::State;
use lictor_api::acl::Permissions;
use lictor_api::rpc::wan::WanError;
use lictor_catalog::{Authorizer, Scope, Store};
use lictor_core::view::View;
use lictor_dns::{NoDatacenter, Provenance, Unavailable};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum time that a server waits for a recent state. Resolvers then try the next server.
const FRESH_TIMEOUT: Duration = Duration::from_millis(900);
/// Maximum time that an outdated server waits for the leader's rows before it uses its own.
const LEADER_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum time that a client agent waits for a node's view before it takes the node from another cached view.
const KNOWN_NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time that a client agent waits for a fetch after its own write, before it serves the view from before that.
const OWN_WRITE_TIMEOUT: Duration = Duration::from_millis(250);

/// The catalog rows from which one DNS answer is built.
pub struct DnsRows {
    origin: Origin,
    restriction: Option<Restriction>,
    age: Duration,
    /// The version of the rows; `None` if they include local registrations that the catalog may lack.
    version: Option<u64>,
    is_incomplete: bool,
}

/// The filter that limits a server's replica to the rows that its DNS token may see.
struct Restriction {
    scope: Scope,
    permissions: Permissions,
    /// A hash of the token. It is mixed into the rows' version, since another token sees other rows.
    token_hash: u64,
    /// A filtered copy of the rows, made on demand for a reader that does not apply the permissions itself.
    part: OnceLock<Box<Store>>,
}

enum Origin {
    Replica(Arc<View>),
    Partial(Arc<Store>),
    Remote(RemoteRows),
}

impl Origin {
    fn store(&self) -> &Store {
        match self {
            Self::Replica(view) => &view.store,
            Self::Partial(store) => store,
            Self::Remote(remote) => &remote.store,
        }
    }
}

impl DnsRows {
    /// The store before ACL filtering, and the permissions to filter it by; `None` if no restriction applies.
    pub fn unfiltered(&self) -> Option<(&Store, &dyn Authorizer)> {
        Some((self.origin.store(), &self.restriction.as_ref()?.permissions))
    }

    /// A version that changes whenever the rows do; `None` if they are stale or include local registrations.
    pub fn fresh_version(&self) -> Option<u64> {
        if self.is_stale() { None } else { Some(self.version? ^ self.token_hash()) }
    }

    /// A version that changes whenever the rows of `scope` do. It may stay the same while other rows change.
    pub fn scope_version(&self, scope: &Scope) -> Option<u64> {
        let version = self.fresh_version()?;
        let Origin::Replica(view) = &self.origin else { return Some(version) };
        let Some(index) = scope.instances_index(&view.store) else { return Some(version) };
        Some(hash((index, view.store.acl().index(), self.token_hash())))
    }

    fn token_hash(&self) -> u64 {
        self.restriction.as_ref().map_or(0, |restriction| restriction.token_hash)
    }

    pub fn is_stale(&self) -> bool {
        self.age >= STALE
    }

    /// Whether the catalog may have rows of the scope that these rows lack.
    pub const fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl Deref for DnsRows {
    type Target = Store;

    fn deref(&self) -> &Store {
        let store = self.origin.store();
        let Some(Restriction { scope, permissions, part, .. }) = &self.restriction else { return store };
        part.get_or_init(|| Box::new(store.part_for(scope, permissions).seen_by(permissions)))
    }
}

impl From<CachedRows> for DnsRows {
    fn from(CachedRows { store, age, version }: CachedRows) -> Self {
        Self { origin: Origin::Partial(store), restriction: None, age, version: Some(version), is_incomplete: false }
    }
}

impl From<KnownRows> for DnsRows {
    fn from(KnownRows { rows, is_incomplete }: KnownRows) -> Self {
        Self { is_incomplete, ..rows.into() }
    }
}

impl From<RemoteRows> for DnsRows {
    fn from(remote: RemoteRows) -> Self {
        Self {
            age: if remote.is_stale { STALE } else { remote.source_age },
            origin: Origin::Remote(remote),
            restriction: None,
            version: Some(0),
            is_incomplete: false,
        }
    }
}

/// The logic of a [`lictor_dns::Source`], with the same methods, for the runtime and the simulator to delegate to.
pub struct DnsLookup<'a, H> {
    host: &'a H,
    state: &'a State,
    max_age: Duration,
}

impl<'a, H: Host> DnsLookup<'a, H> {
    pub const fn new(host: &'a H, state: &'a State, max_age: Duration) -> Self {
        Self { host, state, max_age }
    }

    /// The rows of a scope if they are available without waiting; `Ok(None)` if they must be fetched.
    pub fn load(&self, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        let Self { host, state, max_age } = *self;
        if !host.facts().config.server {
            return match state.cache().decide(host, scope, max_age) {
                Decision::Serve(view) => Ok(self.client_rows(scope, Some(view))),
                Decision::Wait | Decision::Fetch => Ok(None),
                Decision::FetchLast => Ok(self.client_rows(scope, None)),
                Decision::Fail => self.client_rows(scope, None).map(Some).ok_or(Unavailable),
            };
        }

        let view = host.view();
        let now = host.now();
        // A server that lags behind the leader uses rows that it has recently fetched from there.
        if view.leader_ahead(now).is_some() {
            return Ok(state.cache().recent(host, scope, max_age).map(|rows| self.with_own_rows(scope, rows.into())));
        }

        let age = view.age(now);
        if !view.caught_up || age > max_age {
            return Ok(None);
        }
        self.replica_rows(view, scope, age).map(Some)
    }

    /// Waits for the rows for which [`Self::load`] returned `None`.
    pub async fn fetch(&self, scope: &Scope) -> Result<DnsRows, Unavailable> {
        let host = self.host;
        if !host.facts().config.server {
            return self.fetch_at_client(scope).await.ok_or(Unavailable);
        }
        with_timeout(host, FRESH_TIMEOUT, self.fetch_at_server(scope)).await.unwrap_or(Err(Unavailable))
    }

    pub fn load_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, NoDatacenter> {
        let key = (datacenter.to_owned(), scope.clone());
        let rows = remote::cached(self.host, self.state, key, self.max_age).or(Err(NoDatacenter))?;
        Ok(rows.map(DnsRows::from))
    }

    pub async fn fetch_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        let key = (datacenter.to_owned(), scope.clone());
        match Box::pin(remote::fetch(self.host, self.state.cache(), key, self.max_age)).await {
            Ok(rows) => Ok(Some(rows.into())),
            Err(WanError::Unknown) => Ok(None),
            Err(_) => Err(Unavailable),
        }
    }

    pub fn provenance<'r>(&self, rows: &'r DnsRows) -> Option<Provenance<'r>> {
        let Origin::Remote(RemoteRows { datacenter, .. }) = &rows.origin else { return None };
        let translate = self.state.federation().translates();
        (**datacenter != self.host.facts().config.datacenter).then_some(Provenance { datacenter, translate })
    }

    fn client_rows(&self, scope: &Scope, view: Option<CachedRows>) -> Option<DnsRows> {
        match view {
            Some(view) if view.age < STALE => Some(self.with_own_rows(scope, view.into())),
            view => outage::known_rows(self.host, self.state.cache(), scope, view, self.max_age).map(DnsRows::from),
        }
    }

    async fn fetch_at_client(&self, scope: &Scope) -> Option<DnsRows> {
        let Self { host, state, max_age } = *self;
        let mut fetch = pin!(state.cache().fetch(host, scope, max_age));
        // Noticing silent servers takes seconds, so fall back early. Other views hold a whole node, but not a service.
        let is_node = matches!(scope, Scope::Node(_));
        let has_written = state.cache().lock().recent_write(host.now()).is_some();
        if is_node || has_written {
            let timeout = if is_node { KNOWN_NODE_TIMEOUT } else { OWN_WRITE_TIMEOUT };
            if let Some(view) = with_timeout(host, timeout, &mut fetch).await {
                return self.client_rows(scope, view);
            }
            let view = state.cache().recent_fallback(host, scope, max_age);
            if (is_node || view.is_some())
                && let Some(rows) = self.client_rows(scope, view)
            {
                return Some(rows);
            }
        }
        self.client_rows(scope, fetch.await)
    }

    async fn fetch_at_server(&self, scope: &Scope) -> Result<DnsRows, Unavailable> {
        let Self { host, state, max_age } = *self;
        if let Some(Ok(rows)) = with_timeout(host, LEADER_TIMEOUT, state.cache().fetch_from_leader(host, scope)).await {
            return rows.map(|rows| self.with_own_rows(scope, rows.into())).ok_or(Unavailable);
        }
        let mut leadership = host.leadership();
        while !host.view().caught_up {
            host.pause(FRESH_TIMEOUT, leadership).await;
            leadership = host.leadership();
        }
        if host.view().age(host.now()) > max_age {
            confirmed_view(host, host.now() + FRESH_TIMEOUT).await.or(Err(Unavailable))?;
        }
        let view = host.view();
        let age = view.age(host.now());
        self.replica_rows(view, scope, age)
    }

    /// The rows from this server's replica that the DNS token may see. Fails if the token does not exist.
    fn replica_rows(&self, view: Arc<View>, scope: &Scope, age: Duration) -> Result<DnsRows, Unavailable> {
        let host = self.host;
        let mut restriction = None;
        let version = view.applied.0;
        if host.resolver().enabled() {
            let token = host.resolver().secret_for_dns();
            let permissions = permissions_for_scope(host, &view, scope, &token).or(Err(Unavailable))?;
            restriction = Some(Restriction {
                scope: scope.clone(),
                permissions,
                token_hash: hash(&token),
                part: OnceLock::new(),
            });
        }
        let rows =
            DnsRows { origin: Origin::Replica(view), restriction, age, version: Some(version), is_incomplete: false };
        Ok(self.with_own_rows(scope, rows))
    }

    /// Overlays the agent's own registrations on rows that are stale, or that still list an instance it has withdrawn.
    fn with_own_rows(&self, scope: &Scope, rows: DnsRows) -> DnsRows {
        let Self { host, state, .. } = *self;
        let store = rows.origin.store();
        let withdrawn = state.withdrawn_services();
        let is_outdated =
            rows.is_stale() || withdrawn.is_some_and(|ids| store.lists_any(scope, &host.facts().node_name, &ids));
        if is_outdated
            && let Some(permissions) = self.permissions()
            && let Some(store) = outage::with_own_rows(host, store, scope, &permissions)
        {
            return DnsRows { origin: Origin::Partial(Arc::new(store)), version: None, ..rows };
        }
        rows
    }

    /// The permissions of the DNS token; `None` if this server does not know the token.
    fn permissions(&self) -> Option<Permissions> {
        let host = self.host;
        if !host.facts().config.server {
            return Some(outage::permissions(host, &self.state.cache().lock()));
        }
        let caller = identify_locally(host, &host.view(), &host.resolver().secret_for_dns()).ok()?;
        Some(caller.may.clone())
    }
}
