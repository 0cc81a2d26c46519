//! The steps in which a minority of the servers is down. The others must go on serving.

use crate::operator::eventually;
use crate::site::{Site, host};
use lictor_harness::cluster::Result;
use rand::seq::SliceRandom as _;
use std::time::Duration;
use tokio::time::sleep;

const ZONES: usize = 3;
/// Longer than the 15 s after which the leader may remove a failed server.
const SLOW_REBOOT: Duration = Duration::from_secs(20);

impl Site<'_> {
    /// Ends a server, which keeps its data for [`Self::bring_back`].
    pub async fn take_down(&mut self, place: usize) -> Result<()> {
        self.end_server(place).await?;
        self.down.push(self.servers.remove(place));
        Ok(())
    }

    /// Starts the servers that are down, with the release that the others run by now.
    pub fn bring_back(&mut self) -> Result<()> {
        std::mem::take(&mut self.down).iter().try_for_each(|server| self.start_server(host(server)))
    }

    /// docs/servers.md, "Remove a server": the other running server of three would have no majority.
    pub async fn refused_leave(&mut self) -> Result<()> {
        let chosen = self.any_server();
        let server = &self.servers[chosen];
        let outcome = self.operator.attempt(Some(server), &["leave"]).await?;
        if outcome.succeeded || !outcome.text.contains("500") {
            return Err(format!("the quorum needs {}, but its leave says: {}", server.name, outcome.text).into());
        }
        Ok(())
    }

    /// Each zone goes down as soon as the one before is alive again, so no server may lose its vote meanwhile.
    pub async fn reboot_zones(&mut self) -> Result<()> {
        self.declare_size().await?;
        let mut hosts = self.server_hosts();
        hosts.shuffle(&mut self.rng);
        for (number, zone) in hosts.chunks(hosts.len().div_ceil(ZONES)).enumerate() {
            while let Some(place) = self.servers.iter().position(|server| zone.contains(&host(server))) {
                self.take_down(place).await?;
            }
            self.members_agree().await?;
            if number == 0 {
                sleep(SLOW_REBOOT).await;
            }
            self.observer.all_served().await?;
            let peers = eventually("the list of servers", async || self.operator.peers(&self.servers[0]).await).await?;
            if peers.iter().filter(|peer| peer.votes).count() != hosts.len() {
                return Err(format!("a reboot has cost a server its vote: {peers:?}").into());
            }
            self.bring_back()?;
            self.members_agree().await?;
        }
        Ok(())
    }
}
