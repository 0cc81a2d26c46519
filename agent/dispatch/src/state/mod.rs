//! What an agent remembers between requests. Nothing here sends a request or reads a clock.

mod contacts;
mod date;
pub(crate) mod leaves;
mod pause;
mod timeouts;

pub(crate) use timeouts::Timeouts;

use crate::admission::state::Admission;
use crate::bridge::state::{BridgeState, Transport};
use crate::cache::state::ClientCache;
use crate::monitors::state::Monitoring;
use crate::notify::state::Blocks;
use crate::servers::state::Servers;
use crate::wan::state::Federation;
use leaves::LeafCache;
use lictor_api::acl::Issuers;
use lictor_api::ca::vault::Vault;
use lictor_api::conditions::Conditions;
use lictor_api::hub::Thresholds;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_config::Resolved;
use lictor_gossip::Key;
use lictor_local::{DeniedServices, WithdrawnServices};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// The state of one agent's request path, in the runtime and in the simulator.
#[derive(Debug)]
pub struct State {
    pub(crate) thresholds: Thresholds,
    pub(crate) issuers: Option<Issuers>,
    pub(crate) vault: Option<Vault>,
    bridge: Option<BridgeState>,
    pub(crate) leaves: LeafCache,
    pub(crate) contacts: contacts::Contacts,
    /// When a server last refused this agent's certificate, its address, and the reason.
    pub certificate_refusal: Mutex<Option<(Instant, SocketAddr, String)>>,
    /// This agent's gossip keys, the primary key first.
    pub gossip_keys: watch::Sender<Vec<Key>>,
    pub notify: Blocks,
    /// The latest applied index for which the hub is known to have woken all waiters.
    hub_index: AtomicU64,
    /// When this server last gave leadership up for lack of CPU time.
    pub(crate) last_handover: Mutex<Option<Instant>>,
    pub(crate) date: date::DateMonitor,
    pub(crate) pause: pause::PauseMonitor,
    /// Whether this agent has lost the leader or its catalog rows since it last requested the servers' status.
    pub(crate) is_examination_due: AtomicBool,
    /// Whether the configuration was reloaded since the registrations' tokens were last examined.
    pub(crate) has_reloaded: AtomicBool,
    /// Whether sessions from before a reboot of this machine may still exist.
    pub(crate) is_reboot_pending: watch::Sender<bool>,
    denied_services: Mutex<DeniedServices>,
    withdrawn_services: Mutex<WithdrawnServices>,
    /// Whether `withdrawn_services` has entries. It lets DNS queries skip that lock.
    has_withdrawn_services: AtomicBool,
    started: OnceLock<Instant>,
    admission: Admission,
    servers: Servers,
    federation: Federation,
    cache: ClientCache,
    conditions: Conditions,
    monitoring: Monitoring,
    timeouts: Mutex<Timeouts>,
}

impl State {
    /// Creates an agent's state. Without `issuers`, logins are verified only with keys that their auth method lists.
    pub fn new(config: &Resolved, thresholds: Thresholds, issuers: Option<Issuers>) -> Self {
        let federation = Federation::default();
        federation.configure(&config.wan);
        let monitoring = Monitoring::default();
        monitoring.configure(config.monitor.clone());

        Self {
            monitoring,
            thresholds,
            issuers,
            vault: None,
            bridge: None,
            is_examination_due: AtomicBool::new(false),
            has_reloaded: AtomicBool::new(false),
            is_reboot_pending: watch::Sender::new(false),
            leaves: LeafCache::default(),
            contacts: contacts::Contacts::default(),
            certificate_refusal: Mutex::default(),
            gossip_keys: watch::Sender::default(),
            notify: Blocks::new(&config.notify),
            hub_index: AtomicU64::new(0),
            last_handover: Mutex::new(None),
            date: date::DateMonitor::default(),
            pause: pause::PauseMonitor::default(),
            denied_services: Mutex::default(),
            withdrawn_services: Mutex::default(),
            has_withdrawn_services: AtomicBool::new(false),
            started: OnceLock::new(),
            admission: Admission::default(),
            servers: Servers::default(),
            federation,
            cache: ClientCache::default(),
            conditions: Conditions::default(),
            timeouts: Mutex::default(),
        }
    }

    #[must_use]
    pub fn with_vault(self, vault: Vault) -> Self {
        Self { vault: Some(vault), ..self }
    }

    #[must_use]
    pub fn with_bridge(self, transport: impl Transport + 'static) -> Self {
        Self { bridge: Some(BridgeState::new(Box::new(transport))), ..self }
    }

    /// The delay for an agent's retries: this server's own, or else that of a leader to which it forwards.
    pub fn retry_after(&self, now: Instant) -> Option<Duration> {
        self.admission.retry_after(now).or_else(|| self.servers.lock().retry_after(now))
    }

    /// Notes a configuration reload, so that the registrations' tokens, which may have changed, are checked soon.
    pub fn note_reload(&self) {
        self.has_reloaded.store(true, Ordering::Relaxed);
    }

    /// When the agent began to join. The first call sets that time, and may come from a request before the join task.
    pub(crate) fn mark_start(&self, now: Instant) -> Instant {
        *self.started.get_or_init(|| now)
    }

    pub(crate) fn has_hub_passed(&self, applied: Index) -> bool {
        // Compare for equality, since a recovery may lower the index.
        self.hub_index.load(Ordering::Acquire) == applied.0
    }

    pub(crate) fn note_hub_passed(&self, applied: Index) {
        self.hub_index.store(applied.0, Ordering::Release);
    }

    pub(crate) fn timeouts(&self) -> MutexGuard<'_, Timeouts> {
        lock(&self.timeouts)
    }

    pub(crate) fn denied_services(&self) -> DeniedServices {
        DeniedServices::clone(&lock(&self.denied_services))
    }

    pub fn set_denied_services(&self, denied: DeniedServices) {
        *lock(&self.denied_services) = denied;
    }

    /// The instances that this agent has withdrawn and the catalog may still serve; `None` if there are none.
    pub(crate) fn withdrawn_services(&self) -> Option<WithdrawnServices> {
        let has_any = self.has_withdrawn_services.load(Ordering::Acquire);
        has_any.then(|| WithdrawnServices::clone(&lock(&self.withdrawn_services)))
    }

    pub fn set_withdrawn_services(&self, withdrawn: WithdrawnServices) {
        let mut current = lock(&self.withdrawn_services);
        self.has_withdrawn_services.store(!withdrawn.is_empty(), Ordering::Release);
        *current = withdrawn;
    }

    pub const fn bridge(&self) -> Option<&BridgeState> {
        self.bridge.as_ref()
    }

    pub const fn admission(&self) -> &Admission {
        &self.admission
    }

    pub const fn monitoring(&self) -> &Monitoring {
        &self.monitoring
    }

    pub const fn servers(&self) -> &Servers {
        &self.servers
    }

    pub const fn federation(&self) -> &Federation {
        &self.federation
    }

    pub const fn cache(&self) -> &ClientCache {
        &self.cache
    }

    pub const fn conditions(&self) -> &Conditions {
        &self.conditions
    }
}
