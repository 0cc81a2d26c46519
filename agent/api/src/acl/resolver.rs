//! Resolves a secret to a caller: from the catalog's tokens, from cached responses of servers, or as the agent's
//! recovery token.

use super::caller::{ANYONE, Caller, Permissions, Principal, TokenError};
use lictor_base::time::{Instant, median};
use lictor_catalog::Index;
use lictor_catalog::acl::{Level, Resource, Rights, Rule};
use lictor_catalog::model::{Grants, NodeName, Secret, Token};
use lictor_catalog::store::Acl;
use lictor_config::facts::Facts;
use lictor_config::{AclConfig, AgentToken, AgentTokens, DownPolicy};
use lictor_local::Credential;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;
use uuid::Uuid;

/// Maximum number of cached tokens. When it is reached, a client agent evicts the older half, and a server all.
const CACHED_MAX: usize = 16_384;
/// Maximum length of a secret in bytes. A longer secret is rejected as unknown, without a lookup.
const SECRET_MAX: usize = 1024;

/// SHA-256 of a secret, by which its token is found.
pub fn digest(secret: &str) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, secret.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A token as a server has resolved it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedToken {
    /// `None` for the anonymous token.
    pub accessor: Option<Uuid>,
    pub rights: Rights,
    pub expires_ms: Option<u64>,
    pub by_roles: bool,
}

/// The cache of resolved tokens.
#[derive(Debug, Default)]
struct TokenCache {
    /// On a server: the ACL tables from which the entries were resolved.
    tables: Acl,
    /// On a client agent: when each token was last confirmed not to exist, by digest. A response from an older state
    /// must not bring it back.
    deleted: HashMap<[u8; 32], Instant>,
    /// Responses from a state before this time are not cached, for any token. It is the time of a restore, or the
    /// latest time that was evicted from `deleted`.
    revoked: Instant,
    /// The callers by secret. On a client agent, each has the time at which a leader last confirmed its token.
    callers: HashMap<String, (Arc<Caller>, Instant)>,
}

impl TokenCache {
    fn insert(
        &mut self,
        secret: &str,
        response: Result<ResolvedToken, TokenError>,
        confirmed: Instant,
    ) -> Result<Arc<Caller>, TokenError> {
        match response {
            Ok(token) => {
                if self.callers.len() >= CACHED_MAX {
                    // Keep the recently confirmed half: tokens in use are needed during an outage.
                    let middle = median(self.callers.values().map(|(_, at)| *at));
                    self.callers.retain(|_, (_, at)| *at > middle);
                }
                let caller = Arc::new(Caller::from(token));
                self.callers.insert(secret.to_owned(), (Arc::clone(&caller), confirmed));
                Ok(caller)
            }
            Err(error) => {
                if self.deleted.len() >= CACHED_MAX {
                    self.revoked = self.deleted.drain().map(|(_, at)| at).fold(self.revoked, Instant::max);
                }
                self.deleted.insert(digest(secret), confirmed);
                self.callers.remove(secret);
                Err(error)
            }
        }
    }
}

/// Resolves and caches tokens, and holds the agent's own.
#[derive(Debug)]
pub struct TokenResolver {
    config: AclConfig,
    datacenter: String,
    node: NodeName,
    is_invited: bool,
    anyone: Arc<Caller>,
    tokens: RwLock<AgentTokens>,
    /// The agent's tokens as last configured, without changes made through the API.
    configured: RwLock<AgentTokens>,
    cache: RwLock<TokenCache>,
    /// Whether the servers last reported the default policy `allow`; false at first. A server uses its own setting.
    are_servers_open: AtomicBool,
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

impl TokenResolver {
    /// The resolver of this agent.
    pub fn of_agent(Facts { config, node_name, .. }: &Facts) -> Self {
        let is_invited = config.auto_config.introduction.is_some();
        let are_servers_open = AtomicBool::new(config.server && config.acl.open);
        Self { is_invited, are_servers_open, ..Self::new(&config.acl, &config.datacenter, node_name) }
    }

    pub(crate) fn new(config: &AclConfig, datacenter: &str, node: &NodeName) -> Self {
        Self {
            is_invited: false,
            tokens: RwLock::new(config.tokens.clone()),
            configured: RwLock::new(config.tokens.clone()),
            config: config.clone(),
            datacenter: datacenter.to_owned(),
            node: node.clone(),
            anyone: Arc::new(ANYONE.clone()),
            cache: RwLock::default(),
            are_servers_open: AtomicBool::new(false),
        }
    }

    /// Whether ACLs are enabled.
    pub const fn enabled(&self) -> bool {
        self.config.enabled
    }

    pub const fn config(&self) -> &AclConfig {
        &self.config
    }

    /// Whether the default policy is `allow`: as configured, or else as the servers last reported.
    pub fn allows_by_default(&self) -> bool {
        match self.config.enabled && !self.config.has_policy {
            true => self.are_servers_open.load(Relaxed),
            false => self.config.allows_by_default(),
        }
    }

    fn note_default_policy(&self, response: &Result<ResolvedToken, TokenError>) {
        if let Ok(token) = response {
            self.are_servers_open.store(token.rights.is_open(), Relaxed);
        }
    }

    /// The agent's own tokens.
    pub fn tokens(&self) -> AgentTokens {
        read(&self.tokens).clone()
    }

    /// Changes the agent's own tokens.
    pub fn set_tokens(&self, change: impl FnOnce(&mut AgentTokens)) {
        change(&mut write(&self.tokens));
    }

    /// Applies the tokens of a reloaded configuration. One that has not changed there keeps any value set through the
    /// API.
    pub fn configure(&self, mut new: AgentTokens) {
        let mut tokens = write(&self.tokens);
        let mut old = write(&self.configured);
        for (which, _) in AgentToken::ALL {
            if which.of(&mut new) != which.of(&mut old) {
                which.of(&mut tokens).clone_from(which.of(&mut new));
            }
        }
        *old = new;
    }

    /// The secret with which the agent writes to the catalog.
    pub fn credential(&self, credential: &Credential) -> String {
        let tokens = read(&self.tokens);
        let first = |secrets: &[&Secret]| {
            let mut given = secrets.iter().map(|secret| secret.reveal()).filter(|secret| !secret.is_empty());
            given.next().unwrap_or_default().to_owned()
        };
        match credential {
            Credential::Agent | Credential::HealthReport => tokens.for_agent().reveal().to_owned(),
            Credential::Given(secret) => first(&[secret, &tokens.default]),
            Credential::NodeFiles if self.is_invited => tokens.for_agent().reveal().to_owned(),
            Credential::Files | Credential::NodeFiles => first(&[&tokens.files, &tokens.default]),
        }
    }

    /// The secret that applies to a request: the given one, or else the agent's default token.
    pub fn secret_for(&self, given: &str) -> String {
        if given.is_empty() { read(&self.tokens).default.reveal().to_owned() } else { given.to_owned() }
    }

    /// The secret that applies to DNS queries: the DNS token, or else the default token.
    pub fn secret_for_dns(&self) -> String {
        let tokens = read(&self.tokens);
        let own = if tokens.dns.reveal().is_empty() { &tokens.default } else { &tokens.dns };
        own.reveal().to_owned()
    }

    /// A caller with all permissions, for when ACLs are disabled or do not apply.
    pub fn anyone(&self) -> Arc<Caller> {
        Arc::clone(&self.anyone)
    }

    /// Resolves a secret if that needs no catalog: ACLs are disabled, the secret is invalid, or it is the recovery
    /// token.
    pub fn without_catalog(&self, secret: &str) -> Result<Option<Arc<Caller>>, TokenError> {
        if !self.config.enabled {
            return Ok(Some(self.anyone()));
        }
        if matches!(secret, "allow" | "deny" | "manage") {
            return Err(TokenError::Reserved);
        }
        if secret.len() > SECRET_MAX {
            return Err(TokenError::Unknown);
        }

        let recovery = read(&self.tokens).recovery.clone();
        if recovery.reveal().is_empty() || digest(recovery.reveal()) != digest(secret) {
            return Ok(None);
        }

        let rules = [Rule::exact(Resource::Agent, &self.node, Level::Write), Rule::every(Resource::Node, Level::Read)];
        let who = Principal::Recovery(self.node.clone());
        let permissions = Permissions::from(Rights::new(false, &rules));
        Ok(Some(Arc::new(Caller { who, may: permissions, expires_ms: None, by_roles: false })))
    }

    /// Resolves a secret from a server's ACL tables, through the cache.
    pub fn identify(&self, acl: &Acl, secret: &str, now_ms: u64) -> Result<Arc<Caller>, TokenError> {
        let is_valid = |caller: &Caller| caller.expires_ms.is_none_or(|end| now_ms < end);
        {
            let cache = read(&self.cache);
            if cache.tables.shares_grants_with(acl)
                && let Some((caller, _)) = cache.callers.get(secret)
            {
                return if is_valid(caller) { Ok(Arc::clone(caller)) } else { Err(TokenError::Unknown) };
            }
        }

        let caller = Arc::new(Caller::from(self.look_up(acl, secret, now_ms)?));
        let mut cache = write(&self.cache);
        if !cache.tables.shares_grants_with(acl) || cache.callers.len() >= CACHED_MAX {
            *cache = TokenCache { tables: acl.clone(), ..TokenCache::default() };
        }
        cache.callers.insert(secret.to_owned(), (Arc::clone(&caller), Instant(0)));
        Ok(caller)
    }

    /// Resolves a secret from the ACL tables without the cache, in the form that is sent to client agents.
    pub fn look_up(&self, acl: &Acl, secret: &str, now_ms: u64) -> Result<ResolvedToken, TokenError> {
        let anonymous = secret.is_empty();
        let none = Grants::default();
        let token = if anonymous { acl.token(Token::ANONYMOUS) } else { acl.token_by(&digest(secret)) };
        let token = token.filter(|token| !token.has_expired(now_ms));
        let grants = match token {
            Some(token) => &token.grants,
            // Until the first leader has created the anonymous token, it has no grants.
            None if anonymous => &none,
            None if acl.bootstrapped() == Index(0) => return Err(TokenError::Unfounded),
            None => return Err(TokenError::Unknown),
        };

        Ok(ResolvedToken {
            accessor: token.map(|token| token.accessor).filter(|accessor| *accessor != Token::ANONYMOUS),
            rights: acl.rights(grants, &self.datacenter, self.config.open),
            expires_ms: token.and_then(|token| token.expires_ms),
            by_roles: !grants.roles.is_empty(),
        })
    }

    /// The cached caller for a secret, and whether it is still fresh enough to use without a server.
    pub fn told(&self, secret: &str, now: Instant, now_ms: u64) -> Option<(Arc<Caller>, bool)> {
        let (caller, at) = read(&self.cache).callers.get(secret).cloned()?;
        let AclConfig { ttl, role_ttl, .. } = self.config;
        let ttl = if caller.by_roles { ttl.min(role_ttl) } else { ttl };
        let fresh = now.since(at) < ttl && caller.expires_ms.is_none_or(|end| now_ms < end);
        Some((caller, fresh))
    }

    /// Whether this client agent has cached a token's permissions, or the fact that the token does not exist.
    pub fn knows(&self, secret: &str) -> bool {
        let cache = read(&self.cache);
        cache.callers.contains_key(secret) || cache.deleted.contains_key(&digest(secret))
    }

    /// When a leader last confirmed a token.
    pub fn confirmed(&self, secret: &str) -> Option<Instant> {
        read(&self.cache).callers.get(secret).map(|(_, at)| *at)
    }

    /// Caches a server's response about a token. An unknown token is looked up again with each request.
    ///
    /// # Errors
    /// The server's [`TokenError`].
    pub fn learn(
        &self,
        secret: &str,
        response: Result<ResolvedToken, TokenError>,
        now: Instant,
    ) -> Result<Arc<Caller>, TokenError> {
        self.note_default_policy(&response);
        write(&self.cache).insert(secret, response, now)
    }

    /// Caches a server's response about a token, unless the cache has a newer one. The request was sent at `requested`,
    /// and `age` is that of the server's state. Returns `None` if the response is too old, so that `down_policy`
    /// applies.
    pub fn admit(
        &self,
        secret: &str,
        response: Result<ResolvedToken, TokenError>,
        requested: Instant,
        age: Duration,
        now_ms: u64,
    ) -> Option<Result<Arc<Caller>, TokenError>> {
        self.note_default_policy(&response);
        let mut cache = write(&self.cache);
        let confirmed = requested - age;
        let cached = cache.callers.get(secret).cloned();
        let deleted = cache.deleted.get(&digest(secret)).map_or(cache.revoked, |at| cache.revoked.max(*at));
        let is_newest = confirmed >= cached.as_ref().map_or(deleted, |(_, at)| *at);
        let caller = match cached {
            _ if is_newest => cache.insert(secret, response, confirmed),
            // A later request has overtaken this one. The response is current enough to use, but not to cache.
            _ if age.is_zero() => response.map(|token| Arc::new(token.into())),
            Some((caller, _)) if caller.expires_ms.is_none_or(|end| now_ms < end) => Ok(caller),
            // The response is older than what the cache knows, so the token may have been deleted since.
            _ => Err(TokenError::Unknown),
        };
        (caller.is_err() || age <= self.config.ttl || self.config.down != DownPolicy::Deny).then_some(caller)
    }

    /// Marks a cached token as confirmed at `confirmed`, given that no ACL has changed since `unchanged_since`. Does
    /// nothing if the token was last confirmed before that, or has expired by the server's clock (`server_ms`).
    pub fn renew(&self, secret: &str, unchanged_since: Instant, confirmed: Instant, server_ms: u64) {
        if let Some((caller, at)) = write(&self.cache).callers.get_mut(secret)
            && *at >= unchanged_since
            && caller.expires_ms.is_none_or(|end| server_ms < end)
        {
            *at = confirmed.max(*at);
        }
    }

    /// Drops the cached tokens that have expired, and returns their secrets.
    pub fn remove_expired(&self, now_ms: u64) -> std::collections::HashSet<String> {
        let mut cache = write(&self.cache);
        let expired: HashMap<_, _> = cache
            .callers
            .extract_if(|_, (caller, _)| caller.expires_ms.is_some_and(|expiry| expiry < now_ms))
            .collect();
        for (secret, (_, confirmed)) in &expired {
            let _ = cache.insert(secret, Err(TokenError::Unknown), *confirmed);
        }
        expired.into_keys().collect()
    }

    /// Drops all cached tokens after the catalog was replaced. `confirmed`: when a leader confirmed the new state.
    pub fn invalidate(&self, confirmed: Instant) {
        *write(&self.cache) = TokenCache { revoked: confirmed, ..TokenCache::default() };
    }

    /// The caller that `down_policy` assumes while no server is reachable. `last` is the cached caller, if any. An
    /// expired token gets no permissions under any policy.
    pub fn without_servers(&self, secret: &str, last: Option<Arc<Caller>>, now_ms: u64) -> Arc<Caller> {
        let by_default = |open| {
            let who = if secret.is_empty() { Principal::Anonymous } else { Principal::Token(Uuid::nil()) };
            let permissions = Permissions::from(Rights::new(open, &[]));
            Arc::new(Caller { who, may: permissions, expires_ms: None, by_roles: false })
        };
        let has_expired = last.as_ref().is_some_and(|last| last.expires_ms.is_some_and(|end| end <= now_ms));
        match self.config.down {
            _ if has_expired => by_default(false),
            DownPolicy::Allow => self.anyone(),
            DownPolicy::Deny => by_default(false),
            DownPolicy::ExtendCache => last.unwrap_or_else(|| by_default(self.allows_by_default())),
        }
    }
}

impl From<ResolvedToken> for Caller {
    fn from(token: ResolvedToken) -> Self {
        let ResolvedToken { accessor, rights, expires_ms, by_roles } = token;
        Self { who: accessor.map_or(Principal::Anonymous, Principal::Token), may: rights.into(), expires_ms, by_roles }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::Authorizer as _;
    use lictor_catalog::acl::Access;

    /// Whether the token is accepted after a response at `second`; `None` if `down_policy` decides.
    fn admit(cache: &TokenResolver, exists: bool, second: u64, age: u64) -> Option<bool> {
        let token =
            ResolvedToken { accessor: None, rights: Rights::new(false, &[]), expires_ms: None, by_roles: false };
        let response = exists.then_some(token).ok_or(TokenError::Unknown);
        cache.admit("secret", response, at(second), Duration::from_secs(age), 0).map(|caller| caller.is_ok())
    }

    fn at(second: u64) -> Instant {
        Instant(0) + Duration::from_secs(second)
    }

    fn cache(down: DownPolicy) -> TokenResolver {
        let config = AclConfig { enabled: true, down, ttl: Duration::from_secs(30), ..AclConfig::default() };
        TokenResolver::new(&config, "dc1", &"node".into())
    }

    #[test]
    fn without_servers_an_unset_default_policy_is_their_last_one() {
        let may_write = |resolver: &TokenResolver| {
            resolver.without_servers("invented", None, 0).may.allows(Access::Write, Resource::Service, "web")
        };
        let learn = |resolver: &TokenResolver, open| {
            let token =
                ResolvedToken { accessor: None, rights: Rights::new(open, &[]), expires_ms: None, by_roles: false };
            resolver.admit("", Ok(token), at(1), Duration::ZERO, 0).unwrap().unwrap();
        };

        for configured in [None, Some(false), Some(true)] {
            let open = configured != Some(false);
            let config = AclConfig { enabled: true, open, has_policy: configured.is_some(), ..AclConfig::default() };
            let resolver = TokenResolver::new(&config, "dc1", &"node".into());
            assert_eq!(may_write(&resolver), configured == Some(true));
            for servers in [true, false] {
                learn(&resolver, servers);
                assert_eq!(may_write(&resolver), configured.unwrap_or(servers));
            }
        }
    }

    #[test]
    fn an_outdated_server_neither_revokes_nor_revives_a_token() {
        for down in [DownPolicy::ExtendCache, DownPolicy::Allow] {
            let cache = cache(down);
            assert_eq!(admit(&cache, true, 100, 0), Some(true));
            assert_eq!(admit(&cache, false, 140, 90), Some(true));
            assert_eq!(admit(&cache, false, 150, 0), Some(false));
            assert_eq!(admit(&cache, true, 160, 40), Some(false));
        }
    }

    #[test]
    fn a_token_that_was_only_ever_refused_stays_refused_until_it_is_created() {
        let cache = cache(DownPolicy::ExtendCache);
        assert_eq!(admit(&cache, false, 100, 0), Some(false));
        assert_eq!(admit(&cache, true, 110, 40), Some(false));
        assert_eq!(admit(&cache, true, 120, 0), Some(true));
    }

    #[test]
    fn the_ttl_counts_from_the_last_confirmation_by_a_leader() {
        let cache = cache(DownPolicy::Deny);
        assert_eq!(admit(&cache, true, 100, 20), Some(true));
        assert_eq!([109, 110].map(|second| cache.told("secret", at(second), 0).unwrap().1), [true, false]);
        assert_eq!(admit(&cache, true, 111, 31), None);
    }
}
