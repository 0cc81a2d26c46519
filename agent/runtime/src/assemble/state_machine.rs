//! The fourth stage of the start: builds the state machine from gossip, the server's role and the local registrations.

use super::StartError;
use super::identity::NodeIdentity;
use super::storage::RecoveredState;
use crate::os::clock;
use crate::serve::wan::WanListener;
use crate::settings::registry_settings;
use crate::storage::peers::Peers;
use crate::storage::{datadir, wan_peers};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_config::Resolved;
use lictor_config::facts::Facts;
use lictor_core::agent::{self, Agent, AgentComponents};
use lictor_core::owned::LocalRegistry;
use lictor_core::server::role::Role;
use lictor_core::wan::WanPool;
use lictor_gossip::{Gossip, GossipConfig, Identity};
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct StateMachine {
    pub(super) agent: Agent,
    /// The port of the WAN pool, if the agent has one.
    pub(super) wan: Option<WanListener>,
}

pub(super) struct StateMachineBuilder<'a> {
    pub(super) config: &'a Resolved,
    pub(super) identity: &'a NodeIdentity,
    pub(super) facts: &'a Arc<Facts>,
    pub(super) peers: &'a Peers,
    pub(super) rng: Rng,
}

impl StateMachineBuilder<'_> {
    pub(super) fn build(mut self, recovered: RecoveredState) -> Result<StateMachine, StartError> {
        let RecoveredState { role, registrations } = recovered;
        let now = clock::now();
        let settings = registry_settings(self.config, self.identity.node_id);
        let proxy_ports = Some(self.config.proxy_ports.clone());
        let mut owned = LocalRegistry::start(settings, proxy_ports, registrations, self.rng.split(), now);
        owned.set_default_deregister_after(now, self.config.check_config.default_deregister_after);
        let gossip = self.lan_pool(role.as_ref(), now)?;
        let mut agent = Agent::new(AgentComponents { facts: Arc::clone(self.facts), gossip, role, owned });
        let wan = self.add_wan_pool(&mut agent, now)?;
        Ok(StateMachine { agent, wan })
    }

    fn lan_pool(&mut self, role: Option<&Role>, now: Instant) -> Result<Gossip, StartError> {
        let config = self.config;
        let nonce_seed = datadir::random().map_err(StartError::Random)?;
        let mut settings = GossipConfig::lan(&config.datacenter, nonce_seed);
        settings.keys.clone_from(&self.identity.gossip_keys);
        settings.reconnect_timeout = config.reconnect_timeout;
        settings.allowed.clone_from(&config.addresses.serf_lan_allowed);
        settings.coordinates = !config.disable_coordinates;

        let member = self.member_at(SocketAddr::new(config.addresses.advertise, config.ports.serf_lan));
        let name = self.facts.node_name.clone();
        let tags = agent::own_tags(self.facts, role);
        let mut gossip = Gossip::new(settings, member, name, tags, self.rng.split(), now)?;
        gossip.allow_plaintext(config.gossip_plaintext);
        gossip.offload_lists();
        gossip.remember(now, self.peers.lineage, self.peers.addresses.clone(), self.peers.history.clone());
        Ok(gossip)
    }

    /// Adds the WAN gossip pool. If its port is taken, the server starts without it: earlier releases did not bind it.
    fn add_wan_pool(&mut self, agent: &mut Agent, now: Instant) -> Result<Option<WanListener>, StartError> {
        let Some(address) = self.config.addresses.serf_wan else { return Ok(None) };
        let mut listener = match WanListener::bind(self.config, address) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!("this server reaches no other datacenter: {error}");
                return Ok(None);
            }
        };

        let nonce_seed = datadir::random().map_err(StartError::Random)?;
        let settings = GossipConfig { keys: self.identity.gossip_keys.clone(), ..self.config.wan.gossip(nonce_seed) };
        let member = self.member_at(SocketAddr::new(self.config.wan.advertise, address.port()));
        let mut pool = WanPool::new(Arc::clone(self.facts), settings, member, self.rng.split(), now)?;
        pool.allow_plaintext(self.config.gossip_plaintext);

        let peers = match &self.config.data_dir {
            Some(dir) => wan_peers::read(dir),
            None => Some(Vec::new()),
        };
        listener.has_lost_peers = peers.is_none();
        pool.remember(peers.unwrap_or_default(), now);
        agent.set_wan(pool, now);
        Ok(Some(listener))
    }

    fn member_at(&self, address: SocketAddr) -> Identity {
        Identity { id: self.identity.node_id, counter: self.identity.generation, address }
    }
}
