//! Several production datacenters in one world. The first is the primary.

use super::dns;
use super::host::SimHost;
use super::node::{Node, WAN_PORT};
use super::production::Token;
use super::task::{Origin, TaskOutput};
use super::world::{MS, SECOND, Setup, World};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_catalog::model::Secret;
use lictor_config::Resolved;
use lictor_config::facts::Facts;
use lictor_core::effect::WanEffect;
use lictor_core::wan::WanPool;
use lictor_dispatch::port::restore;
use lictor_dispatch::tasks::join;
use lictor_gossip::Identity;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// The delay that a message gains between two datacenters, in ns.
const DISTANCE: u64 = 40 * MS;

/// The size, in bytes, from which a message waits behind other large ones, as in `runtime/src/limits/pacing.rs`.
const LARGE: usize = 16 << 10;

/// The links between datacenters.
#[derive(Default)]
pub(super) struct Links {
    /// The bandwidth of each link in each direction, in bytes per second.
    bandwidth: Option<u64>,
    /// When the large messages from one datacenter to another will have been sent.
    idle_at: BTreeMap<(Option<usize>, Option<usize>), u64>,
}

/// The name of the datacenter with this number.
pub(super) fn name(datacenter: usize) -> String {
    format!("dc{}", datacenter + 1)
}

impl Node {
    pub(super) fn federate(&self, config: &mut Resolved) {
        let Some(datacenter) = self.datacenter else { return };
        config.datacenter = name(datacenter);
        config.primary_datacenter = name(self.primary);
        config.acl.tokens.replication = Secret::from(Token::Management.secret());
    }

    pub(super) fn wan_pool(&self, facts: &Arc<Facts>, rng: &mut Rng, now: Instant) -> Option<WanPool> {
        if self.datacenter.is_none() || !self.server {
            return None;
        }
        let me = Identity { id: self.id, counter: self.starts, address: SocketAddr::new(self.ip, WAN_PORT) };
        let config = facts.config.wan.gossip([0; 12]);
        let mut pool = WanPool::new(Arc::clone(facts), config, me, rng.split(), now).ok()?;
        pool.remember(self.wan_peers.clone(), now);
        Some(pool)
    }
}

impl World {
    /// Running datacenters, each of the size in `setup`, with the tokens of all their nodes and services.
    pub fn federated(setup: Setup, datacenters: usize) -> Self {
        let servers = setup.servers;
        let size = setup.servers + setup.clients;
        let mut world = Self::new(Setup { servers: 0, clients: 0, ..setup });
        for at in 0..datacenters * size {
            let is_server = at % size < servers;
            let mut node = super::world::new_node(
                &world.setup,
                at,
                is_server,
                if is_server { servers } else { 0 },
                &mut world.rng,
            );
            node.datacenter = Some(at / size);
            node.varies_dns = false;
            world.nodes.push(node);
        }
        world.start_production();
        world
    }

    /// The machines of a datacenter, its servers first.
    pub fn nodes_of(&self, datacenter: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].datacenter == Some(datacenter)).collect()
    }

    /// As [`World::leader`], in one datacenter.
    pub fn leader_of(&self, datacenter: usize) -> Option<usize> {
        let epoch =
            |node: &usize| self.process(*node).filter(|process| process.view.leading).map(|process| process.view.epoch);
        self.nodes_of(datacenter).into_iter().filter(|node| epoch(node).is_some()).max_by_key(epoch)
    }

    /// The nodes that a client agent's DNS names for a service of another datacenter; `None` for SERVFAIL.
    pub fn look_up_remote(&mut self, client: usize, service: &str, datacenter: usize) -> Option<Vec<String>> {
        self.look_up_nodes(client, format!("{service}.service.{}.consul.", name(datacenter)))
    }

    /// As [`World::look_up_remote`], for any name.
    pub fn look_up_nodes(&mut self, node: usize, name: String) -> Option<Vec<String>> {
        let instances = self.result(node, 5 * SECOND, async move |host| dns::look_up_name(host, &name).await)??;
        Some(instances.into_iter().map(|(node, _)| node).collect())
    }

    /// Restores a backup through this agent, and returns whether that has succeeded.
    pub fn restore_backup(&mut self, node: usize, backup: Store) -> bool {
        let restore = async move |host: Arc<SimHost>| {
            restore::restore(&*host, &backup, &restore::Origin::default(), &Token::Management.secret()).await
        };
        matches!(self.result(node, 60 * SECOND, restore), Some(Ok(_)))
    }

    pub(super) fn result<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        node: usize,
        timeout: u64,
        task: impl FnOnce(Arc<SimHost>) -> F,
    ) -> Option<T> {
        let result = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&result);
        let task = task(Arc::clone(&self.process(node)?.host));
        self.spawn_own(node, async move |_| {
            let output = task.await;
            *lock(&slot) = Some(output);
        });
        self.run_until(timeout, |_| lock(&result).is_some());
        lock(&result).take()
    }

    /// Sets a machine's `primary_datacenter` for its next start.
    pub fn set_primary(&mut self, node: usize, primary: usize) {
        self.nodes[node].primary = primary;
    }

    /// Limits the links between datacenters, in bytes per second.
    pub fn set_bandwidth(&mut self, bandwidth: Option<u64>) {
        self.links = Links { bandwidth, ..Links::default() };
    }

    /// Queues a message on its link, and returns the time until its end has been sent, in ns.
    pub(super) fn transfer_time(&mut self, from: usize, to: usize, size: usize) -> u64 {
        let from = self.nodes[from].datacenter;
        let to = self.nodes[to].datacenter;
        let Some(bandwidth) = self.links.bandwidth.filter(|_| from != to) else { return 0 };
        let time = |size: usize| size as u64 * SECOND / bandwidth;
        let idle_at = self.links.idle_at.entry((from, to)).or_default();
        let queued = idle_at.saturating_sub(self.now);
        *idle_at = self.now + queued + time(size);
        time(size) + if size < LARGE { queued.min(time(LARGE)) } else { queued }
    }

    /// The time that a message takes between two machines, in ns.
    pub(super) fn latency(&mut self, from: usize, to: Option<usize>) -> u64 {
        let is_far = to.is_some_and(|to| self.nodes[from].datacenter != self.nodes[to].datacenter);
        self.net.way(&mut self.rng) + if is_far { DISTANCE } else { 0 }
    }

    /// Starts a server's WAN join, as `runtime/src/serve/wan.rs` does. Secondaries join the primary's servers.
    pub(super) fn start_wan_tasks(&mut self, node: usize) {
        let Some(process) = self.process(node).filter(|_| self.nodes[node].server) else { return };
        let Some(datacenter) = self.nodes[node].datacenter else { return };
        let mut config = process.facts.config.wan.clone();
        let primary = self.nodes[node].primary;
        let primary = self
            .nodes
            .iter()
            .filter(|other| datacenter != primary && other.server && other.datacenter == Some(primary));
        config.join = primary.map(|server| SocketAddr::new(server.ip, WAN_PORT).to_string()).collect();
        process.host.state.federation().configure(&config);
        if !config.join.is_empty() {
            self.spawn(node, Origin::Own, async move |host| {
                join::run_wan(&*host, &config).await;
                TaskOutput::Nothing
            });
        }
    }

    pub(super) fn apply_wan_effect(&mut self, node: usize, effect: WanEffect) {
        match effect {
            WanEffect::Packet { to, bytes } => self.send_packet(node, to, bytes),
            WanEffect::Dial { to, dial, body } => self.send_dial(node, to, dial | WAN_DIAL, body),
            WanEffect::Response { ticket, body } => self.send_gossip_response(node, ticket, body),
            WanEffect::Publish(view) => {
                let now = self.nodes[node].local_now(self.now);
                let Some(process) = self.process(node) else { return };
                let own = process.facts.config.datacenter.clone();
                if process.host.state.federation().publish(Arc::clone(&view), &own, now) {
                    self.nodes[node].wan_peers = view.remote_servers(&own).cloned().collect();
                    self.leadership_changed(node);
                }
            }
        }
    }
}

/// The bit that marks the ID of a gossip request as belonging to the WAN pool while it is in the network.
pub(super) const WAN_DIAL: u64 = 1 << 63;
