//! A machine with its clock, its disk and its files, and the process that may run on it.

use super::bug::{self, Bug};
use super::clock::Clock;
use super::cpu::Cpu;
use super::disk::ByteDisk;
use super::host::SimHost;
use super::logs::Logs;
use super::task::{PendingRequest, Task, Woken};
use super::{hub, production};
use lictor_api::hub::Hub;
use lictor_api::rpc::{Hello, VERSION};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::model::VERSION_META;
use lictor_catalog::store::Restore;
use lictor_catalog::{Autopilot, Node as CatalogNode, Store};
use lictor_config::facts::Facts;
use lictor_config::{self as config, Resolved};
use lictor_consensus::store::{Identity as StoreIdentity, LogStore, Recovered, Storage, open_log, open_or_read_log};
use lictor_consensus::{self as consensus, Algorithm, EngineId};
use lictor_core::agent::{self, Agent, AgentComponents};
use lictor_core::effect::{Job, Ticket};
use lictor_core::event::{Event, LANES, Lane};
use lictor_core::owned::{LocalRegistry, Settings};
use lictor_core::server::role::{History, Role, RoleConfig};
use lictor_core::view::{CONSUL_LEVEL, LocalView, View};
use lictor_gossip::{ClusterHistory, Gossip, GossipConfig, Identity, Lineage};
use lictor_local::{LocalOptions, SyncOptions};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use uuid::Uuid;

/// The ports of gossip (`GOSSIP_PORT`) and of the internal RPC (`RPC_PORT`), the same on all nodes.
pub(super) const GOSSIP_PORT: u16 = 8301;
pub(super) const RPC_PORT: u16 = 8300;
pub(super) const WAN_PORT: u16 = 8302;
/// The wall clock at the world's time 0, in ms.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// The size of the log store's cache, in bytes, as in `runtime/src/assemble/`.
const STORE_CACHE: usize = 1 << 20;

/// The configuration that all nodes share. It is parsed once, since that takes longer than starting a node.
static CONFIG: LazyLock<Resolved> =
    LazyLock::new(|| config::of("data_dir = \"/\" bind_addr = \"127.0.0.1\" connect { enabled = false }"));

/// The true wall-clock time at this simulated time.
pub(super) const fn unix_ms(global: u64) -> u64 {
    EPOCH_MS + global / 1_000_000
}

/// A simulated machine.
pub struct Node {
    pub name: String,
    /// The node's earlier names.
    pub formerly: Vec<String>,
    pub id: Uuid,
    pub ip: IpAddr,
    pub server: bool,
    pub expect: u32,
    pub algorithm: Algorithm,
    pub consensus: consensus::Config,
    pub session_ttl_exact: bool,
    pub disk: ByteDisk,
    /// Stored records of local state, by name.
    pub records: BTreeMap<String, Vec<u8>>,
    pub starts: u64,
    /// The gossip addresses that the last process saved, to rejoin after a restart.
    pub peers: Vec<SocketAddr>,
    pub clock: Clock,
    /// The process generation. It rises with each start and end, so that no event reaches a later process.
    pub life: u64,
    /// Until this time the process is paused: it does nothing, but loses nothing.
    pub paused_until: u64,
    /// Whether its operator wants it to run.
    pub wanted: bool,
    pub process: Option<Process>,
    /// Whether its DNS staleness settings depend on its number, instead of being the defaults.
    pub(super) varies_dns: bool,
    /// Whether the agent takes part in gossip. This may change only while no process runs.
    pub(super) gossips: bool,
    /// Without gossip: whether it reaches the servers through a load balancer.
    pub(super) is_behind_balancer: bool,
    /// The times at which it has lost power.
    pub(super) boots: Vec<u64>,
    /// A simulated file: the number of the machine's boot in which the agent last ran.
    pub(super) boot_file: Arc<Mutex<Option<usize>>>,
    /// The services in its configuration files, beside those that all nodes have.
    pub(super) services: Vec<lictor_local::ServiceSpec>,
    /// The number of its datacenter, if the world has several.
    pub(super) datacenter: Option<usize>,
    /// The number of its `primary_datacenter`.
    pub(super) primary: usize,
    /// As `peers`, in other datacenters.
    pub(super) wan_peers: Vec<lictor_gossip::Member>,
    /// How far the node's wall clock is ahead, in ms.
    pub(super) date_error_ms: i64,
    pub(super) reconnect_timeout: Duration,
    /// The invitation of the node's group, if the node has no tokens of its own.
    pub(super) invitation: Option<lictor_catalog::model::Secret>,
    /// The keys in the node's keyring file. Empty without encryption.
    pub(super) gossip_keys: Vec<lictor_gossip::Key>,
    /// The identity of the cluster that `peers` belong to.
    pub(super) lineage: Option<Lineage>,
    /// The servers and clusters that the agent has known. They are saved together with `peers`.
    pub(super) history: ClusterHistory,
    /// The feature level above which this server keeps the cluster from upgrading. It is persisted across starts.
    pub(super) hold: Option<u32>,
    /// The feature level that the node announces, if it simulates an earlier release.
    pub(super) level: Option<u32>,
    /// The node's `retry_join`: addresses, or names in `World::hosts`. `None` lists the other servers at each start.
    pub(super) retry_join: Option<Vec<String>>,
    /// The times of its `retry_join` attempts.
    pub(super) join_rounds: Vec<u64>,
    pub(super) bug: Option<Bug>,
    pub(super) cache_file: Arc<Mutex<Option<crate::background::CacheFiles>>>,
}

/// A process with all its volatile state.
pub struct Process {
    pub agent: Agent,
    pub hub: Hub,
    pub view: Arc<View>,
    pub local: Arc<LocalView>,
    pub facts: Arc<Facts>,
    pub engine: Option<EngineId>,
    pub(super) hello: Hello,
    pub(super) storage: Option<Box<dyn Storage>>,
    pub(super) jobs: VecDeque<Job>,
    /// The jobs of the current transaction.
    pub(super) writing: Vec<Job>,
    pub(super) inbox: [VecDeque<Event>; LANES],
    pub(super) turn_at: Option<u64>,
    /// The unanswered gossip requests over TCP, each with its sender's node and `life`, and its ID.
    pub(super) dials: BTreeMap<Ticket, (usize, u64, u64)>,
    pub(super) host: Arc<SimHost>,
    pub(super) tasks: BTreeMap<u64, Task>,
    pub(super) woken: Woken,
    /// The requests that tasks wait for.
    pub(super) requests: BTreeMap<u64, PendingRequest>,
    /// When the hub can take the next message; it gets them in order.
    pub(super) hub_free_at: u64,
    pub(super) hub_timer: Option<u64>,
    pub(super) files_free_at: u64,
    pub(super) unreachable: BTreeSet<EngineId>,
    pub(super) cpu: Cpu,
}

impl Process {
    pub(super) fn push(&mut self, lane: Lane, event: Event) {
        self.inbox[lane as usize].push_back(event);
    }

    /// Whether its disk is writing a snapshot from the leader.
    pub(super) fn is_installing(&self) -> bool {
        let is_install = |write: &consensus::Write| matches!(write, consensus::Write::Install(_));
        self.writing.iter().any(|job| job.state.is_some() && job.writes.iter().any(is_install))
    }
}

impl Node {
    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, GOSSIP_PORT)
    }

    pub(crate) fn rpc_address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, RPC_PORT)
    }

    pub(super) fn has_lost_address(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.host.has_lost_address.load(Ordering::Relaxed))
    }

    pub(super) fn set_address_lost(&self, is_lost: bool) {
        if let Some(process) = &self.process {
            process.host.has_lost_address.store(is_lost, Ordering::Relaxed);
        }
    }

    /// Opens the log store on this node's disk.
    pub(super) fn open_log(&self, fresh: u64) -> Result<(LogStore, Recovered), String> {
        let fresh = bug::fresh_engine(self.bug, self.id, fresh);
        let identity = StoreIdentity { fresh: EngineId(fresh.max(1)), node: self.id };
        let made = self.disk.is_empty();
        // Some servers migrate only after a restart, so that faults also meet format 1 and the migration of a long log.
        let migrate = self.life > 1 || !self.id.as_u128().is_multiple_of(3);
        let options = || self.disk.segment_options(migrate);
        let path = Path::new(&self.name);
        let opened = if self.process.is_some() {
            open_log(self.disk.mount(), options(), path, identity, STORE_CACHE)
        } else {
            open_or_read_log(|| Ok((self.disk.mount(), options())), path, identity, STORE_CACHE)
        };
        if made && opened.is_err() {
            // The program creates the store under a temporary name, so an incomplete one is not found
            // (`runtime/src/assemble/`).
            self.disk.wipe();
        }
        opened.map_err(|error| error.to_string())
    }

    fn gossip(
        &mut self,
        facts: &Facts,
        role: Option<&Role>,
        seed: [u8; 12],
        rng: Rng,
        now: Instant,
    ) -> Result<Gossip, String> {
        let me = Identity { id: self.id, counter: self.starts, address: self.gossip_address() };
        let tags = agent::own_tags(facts, role);
        let config = GossipConfig {
            reconnect_timeout: self.reconnect_timeout,
            keys: self.gossip_keys.clone(),
            ..GossipConfig::lan(&facts.config.datacenter, seed)
        };
        let mut gossip =
            Gossip::new(config, me, facts.node_name.clone(), tags, rng, now).map_err(|error| error.to_string())?;
        gossip.offload_lists();
        if self.peers.is_empty() {
            self.history = ClusterHistory::default();
        }
        let lineage = self.lineage.filter(|_| !self.peers.is_empty());
        gossip.remember(now, lineage, self.peers.clone(), self.history.clone());
        Ok(gossip)
    }

    /// Assembles a process, in the order of `runtime/src/assemble/`.
    pub(super) fn start(
        &mut self,
        facts: Facts,
        global: u64,
        mut rng: Rng,
        logs: &mut Logs,
        at: usize,
    ) -> Result<(), String> {
        let now = self.clock.at(global);
        self.starts = (self.starts + 1).max(self.unix_ms(global));
        let at_zero = now.unix_ms_at_zero(self.unix_ms(global));
        let facts = Arc::new(facts);
        let (role, storage) = if self.server {
            let (found, store, log) = self.recover(rng.number())?;
            logs.recovered(at, found.snapshot.as_ref().map(|snapshot| snapshot.index.0), &found.log);
            let role = Role::start(self.role_config(&facts, at_zero), &found, store, rng.split(), now);
            let mut role = role.map_err(|error| error.to_string())?;
            if self.bug != Some(Bug::LossIgnored) {
                role.set_integrity(log.integrity());
            }
            if log.is_read_only() {
                role.set_read_only();
            }
            role.set_hold(self.hold);
            role.set_history(if self.peers.is_empty() { History::None } else { History::Peers });
            (Some(role), Some(bug::storage(self.bug, log)))
        } else {
            (None, None)
        };
        let records = self.records.iter().map(|(name, content)| (name.clone(), content.clone())).collect();
        let owned = LocalRegistry::start(self.owned_settings(&facts.config, at_zero), None, records, rng.split(), now);
        let mut seed = [0; 12];
        seed[..8].copy_from_slice(&rng.number().to_le_bytes());
        let gossip = self.gossip(&facts, role.as_ref(), seed, rng.split(), now)?;
        let hello = Hello {
            version: VERSION,
            datacenter: facts.config.datacenter.clone(),
            cluster: role.as_ref().and_then(Role::cluster),
            node: self.id,
            name: self.name.clone(),
        };
        let mut agent = Agent::new(AgentComponents { facts: Arc::clone(&facts), gossip, role, owned });
        if let Some(pool) = self.wan_pool(&facts, &mut rng, now) {
            agent.set_wan(pool, now);
        }
        let view = Arc::new(View::default());
        let thresholds = hub::thresholds(seed[0]);
        let host = Arc::new(SimHost::new(Arc::clone(&facts), thresholds, rng));
        host.state.gossip_keys.send_replace(self.gossip_keys.clone());
        host.state.set_denied_services(agent.denied_services());
        let mut process = Process {
            local: Arc::new(agent.local_view()),
            engine: agent.role().map(|role| role.tags().engine),
            agent,
            hub: Hub::offloading(facts.config.datacenter.clone(), Arc::clone(&view), thresholds),
            view,
            facts,
            hello,
            storage,
            jobs: VecDeque::new(),
            writing: Vec::new(),
            inbox: Default::default(),
            turn_at: None,
            dials: BTreeMap::new(),
            host,
            tasks: BTreeMap::new(),
            woken: Woken::default(),
            requests: BTreeMap::new(),
            hub_free_at: 0,
            hub_timer: None,
            files_free_at: 0,
            unreachable: BTreeSet::new(),
            cpu: Cpu::default(),
        };
        process.hub.told(Arc::clone(&process.local), &mut Vec::new());
        self.life += 1;
        self.process = Some(process);
        Ok(())
    }

    fn recover(&self, fresh: u64) -> Result<(Recovered, Store, LogStore), String> {
        let (log, found) = self.open_log(fresh)?;
        let mut restore = Restore::new();
        let mut empty = true;
        for chunk in log.chunks().map_err(|error| error.to_string())? {
            empty = false;
            let chunk = chunk.map_err(|error| error.to_string())?;
            restore.feed(&chunk).map_err(|error| error.to_string())?;
        }
        let store = if empty { Store::default() } else { restore.finish().map_err(|error| error.to_string())? };
        Ok((found, store, log))
    }

    pub(super) fn facts(&self, number: usize, production: bool) -> Facts {
        let common = if production { production::config(number, self.server) } else { CONFIG.clone() };
        let mut config = Resolved { node_name: self.name.clone(), server: self.server, ..common };
        match number % 4 {
            _ if !self.varies_dns => {}
            0 => config.dns_config.max_stale = Duration::from_secs(3),
            2 => config.dns_config.allow_stale = false,
            _ => {}
        }
        if let Some(invitation) = &self.invitation {
            crate::enrolment::configure(&mut config, invitation);
        }
        if let Some(key) = self.gossip_keys.first() {
            config.encrypt = Some(key.clone());
            config.tls.server_name = Some("server.dc1.consul".to_owned());
        }
        config.gossips = self.gossips;
        config.reconnect_timeout = self.reconnect_timeout;
        config.services.extend(self.services.iter().cloned());
        config.addresses.advertise = self.ip;
        config.wan.advertise = self.ip;
        config.http_config.session_ttl_exact = self.session_ttl_exact;
        self.federate(&mut config);
        Facts::new(self.id, config)
    }

    fn role_config(&self, facts: &Facts, unix_ms_at_zero: u64) -> RoleConfig {
        RoleConfig {
            me: self.id,
            datacenter: facts.config.datacenter.clone(),
            rpc: self.rpc_address(),
            expect: self.expect,
            level: self.level.unwrap_or(lictor_catalog::command::FEATURE_LEVEL),
            algorithm: self.algorithm,
            engine: bug::engine(self.bug),
            consensus: self.consensus.clone(),
            reap_after: self.reconnect_timeout,
            autopilot: Autopilot::default(),
            unix_ms_at_zero,
        }
    }

    fn catalog_node(&self) -> CatalogNode {
        let address = self.ip.to_string();
        CatalogNode {
            id: Some(self.id),
            name: self.name.as_str().into(),
            tagged_addresses: BTreeMap::from([("lan".to_owned(), address.clone())]),
            meta: BTreeMap::from([(VERSION_META.to_owned(), CONSUL_LEVEL.to_owned())]),
            address,
            ..CatalogNode::default()
        }
    }

    pub(super) fn owned_settings(&self, config: &Resolved, unix_ms_at_zero: u64) -> Settings {
        let mut node = self.catalog_node();
        node.meta.extend(config.marked_node_meta());
        let local = LocalOptions { persist: true, unix_ms_at_zero, boot: "one".to_owned(), ..LocalOptions::default() };
        Settings { node, local, sync: SyncOptions::default(), services: config.services.clone(), checks: Vec::new() }
    }

    pub(super) const fn unix_ms(&self, global: u64) -> u64 {
        unix_ms(global).saturating_add_signed(self.date_error_ms)
    }

    /// The time on this node's clock.
    pub(super) fn local_now(&self, global: u64) -> Instant {
        self.clock.at(global)
    }
}
