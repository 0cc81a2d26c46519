//! What a client agent remembers of its servers, to decide whether to move to another cluster that a join reaches.

use super::lineage::Lineage;
use super::member::{Member, MemberStatus};
use std::net::SocketAddr;
use uuid::Uuid;

const SERVERS_MAX: usize = 16;
const FORMER_ADDRESSES_MAX: usize = 32;
const LOST_CLUSTERS_MAX: usize = 4;

/// The servers and clusters that a client agent has known. The host persists it between starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterHistory {
    /// The addresses and node IDs of the servers, when one of them was last alive.
    servers: Vec<(SocketAddr, Uuid)>,
    /// Earlier addresses of servers, the latest first.
    former_addresses: Vec<SocketAddr>,
    /// The checksum of `retry_join` when a server was last alive.
    retry_join: Option<u32>,
    /// The checksum of `retry_join` in this run. This field is not persisted.
    configured: u32,
    /// The clusters that the agent has left because they had no live server, the latest first.
    lost_clusters: Vec<Lineage>,
}

impl ClusterHistory {
    /// Reads what [`Self::lines`] has written, and skips all other lines.
    pub fn parse(text: &str) -> Self {
        let values = |key: &'static str| text.lines().filter_map(move |line| line.strip_prefix(key));
        let server = |value: &str| {
            let (address, id) = value.split_once(' ')?;
            Some((address.parse().ok()?, id.parse().ok()?))
        };
        let former_addresses = values("former=").filter_map(|address| address.parse().ok());
        Self {
            servers: values("server=").filter_map(server).take(SERVERS_MAX).collect(),
            former_addresses: former_addresses.take(FORMER_ADDRESSES_MAX).collect(),
            retry_join: values("retry_join=").find_map(|checksum| checksum.parse().ok()),
            configured: 0,
            lost_clusters: values("lost=").filter_map(Lineage::parse).take(LOST_CLUSTERS_MAX).collect(),
        }
    }

    /// Serializes the history as lines of the form `key=value`.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let servers = self.servers.iter().map(|(address, id)| format!("server={address} {id}"));
        let retry_join = self.retry_join.map(|checksum| format!("retry_join={checksum}"));
        let former_addresses = self.former_addresses.iter().map(|address| format!("former={address}"));
        let lost_clusters = self.lost_clusters.iter().map(|lineage| format!("lost={lineage}"));
        servers.chain(retry_join).chain(former_addresses).chain(lost_clusters)
    }

    /// The last known addresses of the agent's servers, where a restored cluster may appear.
    pub fn server_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.servers.iter().map(|(address, _)| *address)
    }

    /// Whether the agent has left this cluster because it had no live server.
    pub fn has_lost(&self, cluster: Lineage) -> bool {
        self.lost_clusters.contains(&cluster)
    }

    pub(crate) fn had_server_at(&self, address: SocketAddr) -> bool {
        self.former_addresses.contains(&address) || self.server_addresses().any(|other| other == address)
    }

    /// Whether a restored backup was of this agent's former cluster. An older backup names a server, not the cluster.
    pub fn is_own_predecessor(&self, predecessor: Lineage) -> bool {
        self.has_lost(predecessor) || self.servers.iter().any(|(_, id)| Lineage::of(*id) == predecessor)
    }

    /// Sets `retry_join`. A change forgets the former server addresses, so that it can lead to a cluster there.
    pub(crate) fn set_retry_join(&mut self, names: &[String]) {
        self.configured = crc32c::crc32c(names.join("\n").as_bytes());
        if self.is_retry_join_new() {
            self.former_addresses.clear();
        }
    }

    /// Whether `retry_join` has changed since the agent last had a live server.
    pub fn is_retry_join_new(&self) -> bool {
        self.retry_join.is_some_and(|earlier| earlier != self.configured)
    }

    /// Records the servers among the members of a cluster that has a live one. Returns whether anything has changed.
    pub(crate) fn update<'a>(&mut self, members: impl Iterator<Item = &'a Member>) -> bool {
        let mut servers: Vec<_> =
            members.filter(|member| member.status != MemberStatus::Left && member.is_server()).collect();
        servers.sort_by_key(|server| !server.is_live());
        let mut servers: Vec<_> = servers.iter().take(SERVERS_MAX).map(|server| (server.address, server.id)).collect();
        servers.sort_unstable();
        let retry_join = self.retry_join.replace(self.configured);
        if servers == self.servers && retry_join == self.retry_join {
            return false;
        }
        let is_former = |address: &SocketAddr| servers.iter().all(|(other, _)| other != address);
        let addresses = self.server_addresses().chain(self.former_addresses.iter().copied());
        self.former_addresses = addresses.filter(is_former).take(FORMER_ADDRESSES_MAX).collect();
        self.servers = servers;
        true
    }

    /// Records a change of cluster. `lost` is the old one, if it had no live server.
    pub(crate) fn leave(&mut self, lost: Option<Lineage>) {
        self.servers.clear();
        self.former_addresses.clear();
        match lost {
            Some(lost) => self.lost_clusters.insert(0, lost),
            None => self.lost_clusters.clear(),
        }
        self.lost_clusters.truncate(LOST_CLUSTERS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_lines_never_change() {
        let lines = [
            "server=10.0.0.1:8301 0123abcd-0000-4fff-8000-000000000001",
            "retry_join=7",
            "former=[::1]:8301",
            "lost=89abcdef-0000-4fff",
        ];
        let mut history = ClusterHistory::parse(&format!("10.0.0.9:8301\nserver=damaged\n{}", lines.join("\n")));
        assert_eq!(history.lines().collect::<Vec<_>>(), lines);
        let former = "[::1]:8301".parse().unwrap();
        assert!(history.had_server_at(former));
        history.set_retry_join(&["staging".to_owned()]);
        assert!(!history.had_server_at(former));
    }
}
