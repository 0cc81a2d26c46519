//! The file `peers`: the agent's cluster, and the gossip addresses of the members that were last alive, one on each line.
//! Earlier releases write no line for the cluster, and skip it.

use super::datadir::replace;
use lictor_api::tasks::join::PEERS_MAX;
use lictor_gossip::Lineage;
use std::net::SocketAddr;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "peers";
const CLUSTER: &str = "cluster=";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peers {
    pub(crate) lineage: Option<Lineage>,
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Peers {
    /// If a damaged line may have named the cluster, the addresses could lead into any, and are left out.
    pub(crate) fn read(dir: &Path) -> Self {
        let text = text(dir);
        let header = text.lines().next().filter(|line| line.parse::<SocketAddr>().is_err());
        let lineage = header.and_then(|line| Lineage::parse(line.strip_prefix(CLUSTER)?));
        if header.is_some() && lineage.is_none() {
            tracing::warn!(
                "{} is damaged, and is ignored: without retry_join, run `lictor join`",
                dir.join(FILE).display()
            );
            return Self::default();
        }
        Self { lineage, addresses: addresses(dir) }
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let header = self.lineage.map(|lineage| format!("{CLUSTER}{lineage}"));
        let lines: Vec<_> =
            header.into_iter().chain(self.addresses.iter().take(PEERS_MAX).map(SocketAddr::to_string)).collect();
        replace(&dir.join(FILE), lines.join("\n").as_bytes())
    }
}

pub(crate) fn addresses(dir: &Path) -> Vec<SocketAddr> {
    text(dir).lines().filter_map(|line| line.parse().ok()).take(PEERS_MAX).collect()
}

fn text(dir: &Path) -> String {
    String::from_utf8_lossy(&fs::read(dir.join(FILE)).unwrap_or_default()).into_owned()
}
