//! What an agent without gossip learns of its cluster.

use super::request::Request;
use lictor_catalog::model::NodeName;
use lictor_gossip::{Lineage, Member, MemberStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

/// Asks for the live servers. It is served also for an agent of another cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServersRequest;

impl Request for ServersRequest {
    const PATH: &'static str = "/servers";
    type Response = ServerList;
}

/// The live servers of a cluster with its identity, feature level and size, which other agents learn by gossip.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServerList {
    pub cluster: Lineage,
    /// Unused, but 0.4.0 expects a field at this position.
    pub feature_level: u32,
    /// The caller's certificate is bound to a token from an enrolment, and this cluster has that token.
    pub has_enrolled_caller: bool,
    pub servers: Vec<LiveServer>,
    /// The number of all agents, with and without gossip.
    pub size: usize,
}

/// A server as a member of gossip. The caller may be unable to reach its address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LiveServer {
    id: Uuid,
    name: NodeName,
    address: SocketAddr,
    tags: Arc<BTreeMap<String, String>>,
}

impl From<&Member> for LiveServer {
    fn from(member: &Member) -> Self {
        let Member { id, name, address, tags, .. } = member.clone();
        Self { id, name, address, tags }
    }
}

impl From<&LiveServer> for Member {
    fn from(server: &LiveServer) -> Self {
        let LiveServer { id, name, address, tags } = server.clone();
        Self { id, name, address, status: MemberStatus::Alive, tags }
    }
}
