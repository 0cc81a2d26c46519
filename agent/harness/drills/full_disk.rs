//! The steps of docs/servers.md, "Full disk". An agent is restarted to move it onto a small disk, and off it again.

use crate::operator::eventually;
use crate::site::Site;
use lictor_harness::cluster::{Agent, Result};
use lictor_harness::disk::SmallDisk;
use rand::RngExt as _;

const DISK_BYTES: u64 = 96 << 20;
/// Together more than a log allocates in advance.
const LARGE_WRITES: usize = 40;
const LARGE_BYTES: usize = 400_000;

impl Site<'_> {
    /// The leader's disk fills twice. The operator makes room while it runs, and then while it does not.
    pub async fn full_disk(&mut self) -> Result<()> {
        let place = self.any_server();
        let disk = self.stop_and_mount(place).await?;
        self.servers[place].start()?;
        self.fill_as_leader(place, &disk).await?;
        disk.make_room()?;

        self.fill_as_leader(place, &disk).await?;
        self.end_server(place).await?;
        disk.make_room()?;
        self.servers[place].start()?;
        self.recover_and_unmount(place, disk).await
    }

    pub async fn start_full_server(&mut self) -> Result<()> {
        let place = self.any_server();
        let disk = self.stop_and_mount(place).await?;
        disk.fill()?;
        self.servers[place].start()?;
        self.reports_full_disk(&self.servers[place], true).await?;
        disk.make_room()?;
        self.recover_and_unmount(place, disk).await
    }

    pub async fn start_full_client(&mut self) -> Result<()> {
        let client = self.rng.random_range(0..self.clients.len());
        self.stop_client(client).await?;
        let disk = SmallDisk::mount(&self.clients[client].dir, DISK_BYTES)?;
        disk.fill()?;
        self.start_client(client).await?;
        self.reports_full_disk(&self.clients[client], true).await?;
        self.services_return().await?;
        disk.make_room()?;
        self.reports_full_disk(&self.clients[client], false).await?;
        self.stop_client(client).await?;
        drop(disk);
        self.start_client(client).await
    }

    async fn stop_and_mount(&mut self, place: usize) -> Result<SmallDisk> {
        self.end_server(place).await?;
        SmallDisk::mount(&self.servers[place].dir, DISK_BYTES)
    }

    async fn recover_and_unmount(&mut self, place: usize, disk: SmallDisk) -> Result<()> {
        self.recovers(place).await?;
        self.end_server(place).await?;
        drop(disk);
        self.servers[place].start()
    }

    async fn recovers(&mut self, place: usize) -> Result<()> {
        self.settle().await?;
        self.reports_full_disk(&self.servers[place], false).await
    }

    async fn fill_as_leader(&mut self, place: usize, disk: &SmallDisk) -> Result<()> {
        self.recovers(place).await?;
        let server = &self.servers[place];
        self.make_leader(server).await?;
        self.operator.note(&format!("fill the disk of {}", server.name));
        disk.fill()?;
        for _ in 0..LARGE_WRITES {
            let request = self.operator.cluster.http.put(server.url("/v1/kv/large")).body(vec![7; LARGE_BYTES]);
            if let Err(error) = self.operator.send(request).await {
                self.operator.note(&error.to_string());
                break;
            }
        }
        self.reports_full_disk(server, true).await?;
        let others = self.servers.len() - 1;
        if 2 * others > self.servers.len() + self.down.len() {
            self.observer.all_served().await?;
        }
        Ok(())
    }

    async fn make_leader(&self, server: &Agent) -> Result<()> {
        eventually(&format!("{} to lead", server.name), async || {
            let peers = self.operator.peers(server).await?;
            let peer = peers.iter().find(|peer| peer.name == server.name).ok_or("it is not listed")?;
            if peer.leads {
                return Ok(());
            }
            self.operator.run(server, &["operator", "raft", "transfer-leader", "-id", &peer.id]).await?;
            Err("it follows".into())
        })
        .await
    }

    async fn reports_full_disk(&self, agent: &Agent, expected: bool) -> Result<()> {
        let change = if expected { "begin" } else { "end" };
        eventually(&format!("disk-full to {change} at {}", agent.name), async || {
            let troubles = self.operator.get(agent, "/v1/health/troubles").await?.to_string();
            if troubles.contains("disk-full") == expected { Ok(()) } else { Err(troubles.into()) }
        })
        .await
    }
}
