//! The file `peers`: the agent's cluster, and the gossip addresses of the members that were last alive, one on each line.
//! Earlier releases write no line for the cluster, and skip it.

use super::datadir::replace;
use lictor_gossip::Lineage;
use std::net::SocketAddr;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "peers";
const CLUSTER: &str = "cluster=";
pub(super) const PEERS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peers {
    pub(crate) lineage: Option<Lineage>,
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Peers {
    /// If a damaged line may have named the cluster, the addresses lead into no cluster at all.
    pub(crate) fn read(dir: &Path) -> Self {
        let bytes = fs::read(dir.join(FILE)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let header = text.lines().next().filter(|line| line.parse::<SocketAddr>().is_err());
        let named = |line: &str| line.strip_prefix(CLUSTER).and_then(Lineage::parse);
        let addresses: Vec<_> = text.lines().filter_map(|line| line.parse().ok()).take(PEERS_MAX).collect();
        let lineage =
            header.filter(|_| !addresses.is_empty()).map(|line| named(line).unwrap_or(Lineage::of(uuid::Uuid::nil())));
        Self { lineage, addresses }
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let header = self.lineage.map(|lineage| format!("{CLUSTER}{lineage}"));
        let lines: Vec<_> =
            header.into_iter().chain(self.addresses.iter().take(PEERS_MAX).map(SocketAddr::to_string)).collect();
        replace(&dir.join(FILE), lines.join("\n").as_bytes())
    }
}
