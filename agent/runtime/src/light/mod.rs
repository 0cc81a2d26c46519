//! Thousands of client agents in one process, for benchmarks against real servers.
//!
//! A light agent has the real state machine, request path, background tasks, RPC client and TLS. It has no thread, port
//! or file. With `disable_gossip`, the servers detect its failure as they would that of a real agent. Otherwise all agents
//! share one list of members, and one responder answers the servers' probes.

mod agent;
mod responder;

pub use agent::LightAgent;

use self::agent::Shared;
use self::responder::Responder;
use lictor_config::Resolved;
use lictor_core::server::tags::ServerTags;
use lictor_gossip::{Lineage, Member, MemberStatus};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use uuid::Uuid;

/// Any failure to set up or run light agents.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// What the light agents of one cluster have in common.
pub struct Fleet {
    config: Resolved,
    shared: Shared,
    responder: Responder,
    /// The light agents as gossip members, indexed by their numbers.
    agents: Vec<Member>,
    servers: Vec<Member>,
    members: Arc<[Member]>,
}

impl Fleet {
    /// Prepares `count` agents from a client agent's `config` in HCL, and responds to gossip at its address.
    pub async fn new(config: &str, count: usize, servers: Vec<Member>) -> Result<Self, Error> {
        let config = lictor_config::of(config);
        let lineage =
            servers.iter().find_map(|server| ServerTags::of(server)?.cluster).map(Lineage::of).ok_or("no cluster")?;

        let address = SocketAddr::new(config.addresses.advertise, config.ports.serf_lan);
        // The agents ignore each other's tags. Sharing one value makes their scans of the member list faster.
        let tags = Arc::default();
        let member = |number| Member {
            id: Uuid::from_u128((number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)),
            name: Self::name(number).as_str().into(),
            address,
            status: MemberStatus::Alive,
            tags: Arc::clone(&tags),
        };

        let mut fleet = Self {
            shared: Shared::new(&config)?,
            responder: Responder::bind(&config, address, lineage).await?,
            agents: (0..count).map(member).collect(),
            servers: Vec::new(),
            members: Arc::default(),
            config,
        };
        fleet.set_servers(servers, &[]);
        Ok(fleet)
    }

    /// The node name of an agent.
    pub fn name(number: usize) -> String {
        format!("light-{number:05}")
    }

    pub fn servers(&self) -> &[Member] {
        &self.servers
    }

    /// Tells the agents what gossip would say about the servers.
    pub fn set_servers(&mut self, servers: Vec<Member>, agents: &[LightAgent]) {
        let mut members = [&self.agents[..], &servers].concat();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        self.members = members.into();
        self.servers = servers;
        for agent in agents {
            agent.set_members(&self.members);
        }
    }

    /// Builds an agent, which does nothing until it is started. `token` is its agent token and its default token.
    pub fn agent(&self, number: usize, token: &str) -> Result<LightAgent, Error> {
        let member = self.agents.get(number).ok_or("no such agent")?;
        let mut config = Resolved { node_name: member.name.to_string(), ..self.config.clone() };
        config.acl.tokens.agent = token.to_owned().into();
        config.acl.tokens.default = token.to_owned().into();
        config.addresses.bind = Ipv4Addr::UNSPECIFIED.into();
        let agent = LightAgent::new(config, member.id, &self.shared)?;
        self.responder.start(&Member { tags: Arc::new(agent.tags()), ..member.clone() });
        agent.set_members(&self.members);
        Ok(agent)
    }

    /// Announces the agent `number` to the live servers as a member, or all agents if that is `None`.
    pub async fn announce(&self, number: Option<usize>) -> Result<(), Error> {
        if !self.config.gossips {
            return Ok(());
        }
        let member = number.and_then(|number| self.agents.get(number)).map(|member| member.id);
        for server in self.servers.iter().filter(|server| server.is_live()) {
            self.responder.announce(server, member).await?;
        }
        Ok(())
    }
}
