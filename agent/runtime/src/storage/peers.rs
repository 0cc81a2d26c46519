//! The file `peers`: the agent's cluster, and the gossip addresses of the members that were last alive, one on each line.
//! A client agent's history follows. Earlier releases skip the lines that they do not know.

use super::deferred;
use lictor_base::time::Instant;
use lictor_dispatch::tasks::join::PEERS_MAX;
use lictor_gossip::{ClusterHistory, Lineage};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

const FILE: &str = "peers";
const CLUSTER: &str = "cluster=";
/// How long additions to a long list are collected. Otherwise every join would sync every agent's disk.
const ADDITION_DELAY: Duration = Duration::from_secs(3);
const LONG_LIST: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peers {
    pub(crate) lineage: Option<Lineage>,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) history: ClusterHistory,
}

impl Peers {
    pub(crate) fn without_cluster(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, ..Self::default() }
    }

    /// Reads the file. If its cluster line is damaged, the addresses are ignored too: they could be of any cluster.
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
        Self { lineage, addresses: addresses(dir), history: ClusterHistory::parse(&text) }
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let header = self.lineage.map(|lineage| format!("{CLUSTER}{lineage}"));
        let addresses = self.addresses.iter().take(PEERS_MAX).map(SocketAddr::to_string);
        let lines: Vec<_> = header.into_iter().chain(addresses).chain(self.history.lines()).collect();
        deferred::replace(&dir.join(FILE), lines.join("\n").as_bytes())
    }
}

/// Keeps the file up to date.
#[derive(Debug, Default)]
pub(super) struct Writer {
    stored: Peers,
    delayed: Option<(Peers, Instant)>,
}

impl Writer {
    /// When [`Self::update`] must be called again to write a delayed list.
    pub(super) fn due(&self) -> Option<Instant> {
        self.delayed.as_ref().map(|(_, due)| *due)
    }

    pub(super) fn update(&mut self, dir: &Path, new: Option<Peers>, now: Instant) -> io::Result<()> {
        if let Some(new) = new {
            let Peers { lineage, addresses, history } = &self.stored;
            // In a full list, an addition displaces another address.
            let is_addition =
                new.addresses.len() >= PEERS_MAX || addresses.iter().all(|address| new.addresses.contains(address));
            if new.lineage != *lineage || new.history != *history || !is_addition || addresses.len() < LONG_LIST {
                return self.write(dir, new);
            }
            self.delayed = Some((new, self.due().unwrap_or(now + ADDITION_DELAY)));
        }
        self.delayed.take_if(|(_, due)| now >= *due).map_or(Ok(()), |(peers, _)| self.write(dir, peers))
    }

    fn write(&mut self, dir: &Path, peers: Peers) -> io::Result<()> {
        self.delayed = None;
        peers.write(dir)?;
        self.stored = peers;
        Ok(())
    }
}

pub(crate) fn addresses(dir: &Path) -> Vec<SocketAddr> {
    text(dir).lines().filter_map(|line| line.parse().ok()).take(PEERS_MAX).collect()
}

fn text(dir: &Path) -> String {
    String::from_utf8_lossy(&fs::read(dir.join(FILE)).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_additions_to_a_long_list_are_delayed() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::default();
        let list = |length| Peers::without_cluster((0..length).map(|port| ([10, 0, 0, 1], port).into()).collect());
        let mut stored_after = |(second, length): (u64, Option<u16>)| {
            writer.update(dir.path(), length.map(list), Instant::BOOT + Duration::from_secs(second)).unwrap();
            addresses(dir.path()).len()
        };
        let joins = [(0, Some(15)), (0, Some(16)), (0, Some(17)), (2, Some(18)), (3, None)];
        assert_eq!(joins.map(&mut stored_after), [15, 16, 16, 16, 18]);
        let removal = [(4, Some(19)), (4, Some(17)), (9, None), (9, Some(20))];
        assert_eq!(removal.map(&mut stored_after), [18, 17, 17, 17]);
    }
}
