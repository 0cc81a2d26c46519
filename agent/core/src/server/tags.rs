//! The tags of servers in gossip: Consul's, and lictor's (`engine`, `cluster`, `expect`, `level`, and at times
//! `consensus`, `leaving`, `log_end`, `hold` and `predecessors`).

use crate::view::{CONSUL_LEVEL, VERSION};
use lictor_consensus::{Algorithm, EngineId, LogEnd};
use lictor_gossip::{Lineage, Member, PREDECESSORS_TAG};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

/// The tag with the feature level at which the operator has held an upgrade.
pub(super) const HOLD_TAG: &str = "hold";

/// A server, as its tags describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTags {
    pub datacenter: String,
    pub rpc: SocketAddr,
    /// The ID of the server's log store; absent while it has not opened its log.
    pub engine: Option<EngineId>,
    /// The cluster it belongs to; absent while it has no state.
    pub cluster: Option<Uuid>,
    /// The server's `bootstrap_expect`; 0 if it does not bootstrap.
    pub expect: u32,
    /// The consensus algorithm that the server is configured with.
    pub algorithm: Algorithm,
    /// The highest feature level that it supports.
    pub level: u32,
    /// Whether the server wants to leave, and waits to be removed from the voters.
    pub leaving: bool,
    /// How far its log reaches; announced while it knows no leader.
    pub log_end: Option<LogEnd>,
}

/// The Consul version that a member is compatible with: its tag `build`, without the revision.
pub fn version(member: &Member) -> &str {
    member.tags.get("build").map_or("", |build| build.split(':').next().unwrap_or_default())
}

/// What an agent announces in its tags, whatever its role.
#[derive(Clone, Debug)]
pub struct Own<'a> {
    pub id: Uuid,
    pub datacenter: &'a str,
    /// Absent on client agents.
    pub server: Option<OwnServer>,
}

/// What this server announces about itself in its gossip tags. Other members read them as `ServerTags`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnServer {
    pub port: u16,
    pub engine: EngineId,
    pub cluster: Option<Uuid>,
    pub expect: u32,
    pub algorithm: Algorithm,
    pub level: u32,
    pub bootstrap: bool,
    pub leaving: bool,
    pub log_end: Option<LogEnd>,
}

/// What a server announces about its whole cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClusterTags {
    pub(super) hold: Option<u32>,
    pub(super) predecessors: Vec<Uuid>,
}

impl ClusterTags {
    pub(crate) fn pairs(self) -> impl Iterator<Item = (String, String)> {
        let lineages: Vec<_> = self.predecessors.iter().map(|cluster| Lineage::of(*cluster).to_string()).collect();
        let predecessors = (!lineages.is_empty()).then(|| (PREDECESSORS_TAG.to_owned(), lineages.join(",")));
        let hold = self.hold.map(|level| (HOLD_TAG.to_owned(), level.to_string()));
        [hold, predecessors].into_iter().flatten()
    }
}

impl Own<'_> {
    /// Writes the tags.
    pub(crate) fn tags(&self) -> BTreeMap<String, String> {
        let mut tags = BTreeMap::from(
            [
                ("role", if self.server.is_some() { "consul" } else { "node" }),
                ("dc", self.datacenter),
                ("segment", ""),
                ("lictor", VERSION),
                ("vsn", "2"),
                ("vsn_min", "2"),
                ("vsn_max", "3"),
                ("acls", "0"),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
        );

        tags.insert("id".to_owned(), self.id.to_string());
        tags.insert("build".to_owned(), format!("{CONSUL_LEVEL}:lictor-{VERSION}"));

        if let Some(server) = &self.server {
            let mut tell = |key: &str, value: String| tags.insert(key.to_owned(), value);
            tell("port", server.port.to_string());
            tell("raft_vsn", "3".to_owned());
            tell("engine", format!("{:016x}", server.engine.0));
            tell("level", server.level.to_string());
            if let Some(cluster) = server.cluster {
                tell("cluster", cluster.to_string());
            }
            if server.expect > 0 {
                tell("expect", server.expect.to_string());
            }
            if server.algorithm != Algorithm::default() {
                tell("consensus", server.algorithm.to_string());
            }
            if server.bootstrap {
                tell("bootstrap", "1".to_owned());
            }
            if server.leaving {
                tell("leaving", "1".to_owned());
            }
            if let Some(end) = server.log_end {
                tell("log_end", end.to_string());
            }
        }

        tags
    }
}

impl ServerTags {
    /// Reads a member's tags; `None` when it is no server, or its tags are not known yet.
    pub fn of(member: &Member) -> Option<Self> {
        let tag = |key: &str| member.tags.get(key).map(String::as_str);
        if !member.is_server() {
            return None;
        }
        Some(Self {
            datacenter: tag("dc")?.to_owned(),
            rpc: SocketAddr::new(member.address.ip(), tag("port")?.parse().ok()?),
            engine: tag("engine").and_then(|hex| u64::from_str_radix(hex, 16).ok()).map(EngineId),
            cluster: tag("cluster").and_then(|id| id.parse().ok()),
            expect: tag("expect").and_then(|count| count.parse().ok()).unwrap_or_default(),
            algorithm: tag("consensus").and_then(Algorithm::named).unwrap_or_default(),
            level: tag("level").and_then(|level| level.parse().ok()).unwrap_or_default(),
            leaving: tag("leaving").is_some(),
            log_end: tag("log_end").and_then(LogEnd::parse),
        })
    }
}
