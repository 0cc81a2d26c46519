//! The rows behind DNS answers. A server uses its own view, and asks a quorum first when the view may be too old. A client
//! agent uses the parts that it holds, and asks a server for others. Under access control, both see what the agent's token for
//! DNS may see.

pub use lictor_api::cache::lookup::Staleness;

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::telemetry::meter::Event;
use arc_swap::{ArcSwap, Guard};
use lictor_api::acl::May;
use lictor_api::cache::{remote, rows};
use lictor_api::rpc::wan::WanError;
use lictor_api::state::cache::{self, STALE};
use lictor_api::state::remote::RemoteRows;
use lictor_api::{authorize, forward};
use lictor_base::time::Instant;
use lictor_catalog::store::Scope;
use lictor_catalog::{Index, Store};
use lictor_config::{DnsConfig, Resolved};
use lictor_core::view::View;
use lictor_dns::{NoDatacenter, Provenance, Source, Unavailable};
use std::collections::HashMap;
use std::hash::RandomState;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Maximum time that a query waits for a view that is missing or too old. Resolvers then try the next server.
const FRESH_TIMEOUT: Duration = Duration::from_millis(900);
/// Maximum time that a server with an outdated view waits for the leader's rows before it uses its own.
const LEADER_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum number of names whose parts a server keeps for one state, under access control.
const MADE_MAX: usize = 4096;

/// What answers follow, from the configuration.
///
/// # Errors
/// A domain that is no name of DNS.
pub fn settings(dns: &DnsConfig, config: &Resolved) -> Result<lictor_dns::Settings, String> {
    let domain = |name: &str| {
        // `lictor_dns::domain` refuses the root, which Consul allows.
        (if name == "." { name.parse().ok() } else { lictor_dns::domain(name) })
            .ok_or_else(|| format!("domain {name:?} is no domain name: correct domain or alt_domain"))
    };
    Ok(lictor_dns::Settings {
        domain: domain(&dns.domain)?,
        alt_domain: if dns.alt_domain.is_empty() { None } else { Some(domain(&dns.alt_domain)?) },
        datacenter: config.datacenter.clone(),
        node: config.node_name.clone(),
        only_passing: dns.only_passing,
        node_ttl: dns.node_ttl,
        service_ttl: dns.service_ttl.clone(),
        adaptive_ttl: dns.adaptive_ttl,
        ages: Arc::default(),
        unhealthy: dns.unhealthy.clone(),
        near: dns.near.clone(),
        a_record_limit: dns.a_record_limit,
        udp_answer_limit: dns.udp_answer_limit,
        enable_truncate: dns.enable_truncate,
        enable_additional_node_meta_txt: dns.enable_additional_node_meta_txt,
        disable_compression: dns.disable_compression,
        soa: lictor_dns::Soa {
            refresh: dns.soa.refresh,
            retry: dns.soa.retry,
            expire: dns.soa.expire,
            min_ttl: dns.soa.min_ttl,
        },
        recursors: lictor_dns::Recursors {
            servers: dns.recursors.clone(),
            random: dns.recursors_shuffled,
            timeout: dns.recursor_timeout,
        },
        client_rate: dns.client_rate,
        cookies: RandomState::new(),
    })
}

/// The rows behind answers.
#[derive(Debug)]
pub struct Rows {
    dispatcher: Arc<Dispatcher>,
    staleness: Arc<ArcSwap<Staleness>>,
    made: Mutex<Made>,
}

/// What a server has made of one state for the token of DNS: the parts that were asked for, without what it may not see.
#[derive(Debug, Default)]
struct Made {
    applied: Index,
    may: May,
    parts: HashMap<Scope, Arc<Store>>,
}

impl Made {
    /// A part that was made for this state and these rights. Those for others are forgotten.
    fn get(&mut self, view: &View, may: &May, scope: &Scope) -> Option<Arc<Store>> {
        if self.applied != view.applied || self.may != *may {
            *self = Self { applied: view.applied, may: may.clone(), parts: HashMap::new() };
        }
        self.parts.get(scope).cloned()
    }

    fn put(&mut self, view: &View, may: &May, scope: &Scope, part: &Arc<Store>) {
        if self.applied == view.applied && self.may == *may && self.parts.len() < MADE_MAX {
            self.parts.insert(scope.clone(), Arc::clone(part));
        }
    }
}

/// The store for one answer.
pub struct Held {
    rows: Shown,
    /// How long ago nothing was missing in it.
    age: Duration,
    /// The index of a server's view, or the fingerprint of a part that a client agent holds.
    version: u64,
}

enum Shown {
    View(Guard<Arc<View>>),
    Part(Arc<Store>),
    Remote(RemoteRows),
}

impl Deref for Held {
    type Target = Store;

    fn deref(&self) -> &Store {
        match &self.rows {
            Shown::View(view) => &view.store,
            Shown::Part(part) => part,
            Shown::Remote(remote) => &remote.store,
        }
    }
}

impl From<cache::CachedRows> for Held {
    fn from(cache::CachedRows { store, age, version }: cache::CachedRows) -> Self {
        Self { rows: Shown::Part(store), age, version }
    }
}

impl From<RemoteRows> for Held {
    fn from(remote: RemoteRows) -> Self {
        Self { age: if remote.is_stale { STALE } else { Duration::ZERO }, rows: Shown::Remote(remote), version: 0 }
    }
}

impl Rows {
    #[must_use]
    pub fn new(dispatcher: Arc<Dispatcher>, staleness: Arc<ArcSwap<Staleness>>) -> Self {
        Self { dispatcher, staleness, made: Mutex::default() }
    }

    fn max_age(&self) -> Duration {
        self.staleness.load().max_age()
    }
}

/// On a server.
impl Rows {
    /// What the token of DNS may see of a view.
    ///
    /// # Errors
    /// [`Unavailable`] if there is no such token.
    fn seen(&self, view: Guard<Arc<View>>, scope: &Scope, now: Instant) -> Result<Held, Unavailable> {
        let (dispatcher, age, version) = (&*self.dispatcher, view.age(now), view.applied.0);
        if !dispatcher.speakers.enabled() {
            return Ok(Held { rows: Shown::View(view), age, version });
        }
        let token = dispatcher.speakers.secret_for_dns();
        let part = |part| Held { rows: Shown::Part(part), age, version };
        if matches!(scope, Scope::Prepared(_)) {
            // The query may have a token of its own.
            let seen = rows::seen(dispatcher, &view, scope, &token).or(Err(Unavailable))?;
            return Ok(part(Arc::new(seen)));
        }
        let may = authorize::identify_here(dispatcher, &view, &token).or(Err(Unavailable))?.may.clone();
        let made = || self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(made) = made().get(&view, &may, scope) {
            return Ok(part(made));
        }
        let seen = Arc::new(view.store.part(scope).seen_by(&may));
        made().put(&view, &may, scope, &seen);
        Ok(part(seen))
    }

    /// Whether this server may answer from its view without asking a quorum.
    fn is_fresh(&self, view: &View, now: Instant) -> bool {
        view.caught_up && view.age(now) <= self.max_age()
    }

    /// This server's view, as soon as it is fresh enough.
    async fn fresh_view(&self, scope: &Scope) -> Result<Held, Unavailable> {
        let from_leader = self.dispatcher.followed.fetch_from_leader(&*self.dispatcher, scope);
        if let Ok(Ok(rows)) = tokio::time::timeout(LEADER_TIMEOUT, from_leader).await {
            return rows.map(Held::from).ok_or(Unavailable);
        }
        let handle = &self.dispatcher.handle;
        let mut changes = handle.leadership.subscribe();
        while !handle.view.load().caught_up {
            changes.changed().await.or(Err(Unavailable))?;
        }
        if !self.is_fresh(&handle.view.load(), clock::now()) {
            forward::current(&*self.dispatcher, clock::now() + FRESH_TIMEOUT).await.or(Err(Unavailable))?;
        }
        self.seen(handle.view.load(), scope, clock::now())
    }
}

impl Source for Rows {
    type Held = Held;

    fn load(&self, scope: &Scope) -> Result<Option<Held>, Unavailable> {
        if !self.dispatcher.handle.facts.config.server {
            return Ok(self.dispatcher.followed.cached(&*self.dispatcher, scope, self.max_age()).map(Held::from));
        }
        let view = self.dispatcher.handle.view.load();
        let now = clock::now();
        if view.leader_ahead(now).is_some() {
            return Ok(self.dispatcher.followed.recent(&*self.dispatcher, scope, self.max_age()).map(Held::from));
        }
        self.is_fresh(&view, now).then(|| self.seen(view, scope, now)).transpose()
    }

    async fn fetch(&self, scope: Scope) -> Result<Held, Unavailable> {
        if !self.dispatcher.handle.facts.config.server {
            let held = self.dispatcher.followed.fetch(&*self.dispatcher, &scope, self.max_age()).await;
            return held.map(Held::from).ok_or(Unavailable);
        }
        tokio::time::timeout(FRESH_TIMEOUT, self.fresh_view(&scope)).await.unwrap_or(Err(Unavailable))
    }

    fn load_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<Held>, NoDatacenter> {
        let rows = remote::cached(&*self.dispatcher, datacenter, scope, self.max_age());
        rows.map(|rows| rows.map(Held::from)).or(Err(NoDatacenter))
    }

    async fn fetch_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<Held>, Unavailable> {
        match Box::pin(remote::fetch(&*self.dispatcher, datacenter, scope, self.max_age())).await {
            Ok(rows) => Ok(Some(rows.into())),
            Err(WanError::Unknown) => Ok(None),
            Err(_) => Err(Unavailable),
        }
    }

    fn provenance<'a>(&self, held: &'a Held) -> Option<Provenance<'a>> {
        let Shown::Remote(RemoteRows { datacenter, .. }) = &held.rows else { return None };
        let translate = self.dispatcher.client.servers.wan.translates();
        (**datacenter != self.dispatcher.handle.facts.config.datacenter).then_some(Provenance { datacenter, translate })
    }

    fn version(&self, held: &Held) -> Option<u64> {
        // Stale answers are made anew, because each one is counted.
        (held.age < STALE).then_some(held.version)
    }

    fn is_stale(&self, held: &Held) -> bool {
        let stale = held.age >= STALE;
        if stale {
            self.dispatcher.handle.meter.count(Event::StaleDomainQuery, 1);
        }
        stale
    }

    fn now_unix(&self) -> u32 {
        u32::try_from(clock::unix_ms() / 1000).unwrap_or(u32::MAX)
    }

    fn moment(&self) -> u64 {
        clock::now().0
    }

    fn asked_by(&self, client: IpAddr) {
        self.dispatcher.handle.meter.clients.asked(client);
    }

    fn looked_up(&self, client: IpAddr, service: &str) {
        self.dispatcher.depends(client, service);
    }

    fn answered(&self, messages: usize, since: u64) {
        if messages > 0 {
            self.dispatcher.handle.meter.took_each(Event::DomainQuery, messages, clock::now().since(Instant(since)));
        }
    }
}
