//! The large cluster that the scenarios run on: its workload, and the operations and faults that they apply.

use super::convergence;
use crate::{Endpoint, MS, SECOND, Setup, World, dns};
use lictor_api::call::Method;
use lictor_consensus as consensus;
use lictor_consensus::Algorithm;
use lictor_dispatch::host::Clock as _;
use serde_json::json;
use std::time::Duration;

pub(super) const SERVERS: usize = 3;
/// The number of instances of each service.
const INSTANCES: usize = 10;
const HEALTH_URL: &str = "http://localhost:8080/health";
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// How long a restarted agent is down.
const DOWNTIME: u64 = SECOND;
const POLL: u64 = 100 * MS;
/// Maximum time to converge.
const WAIT_MAX: u64 = 300 * SECOND;

pub(super) struct Cluster {
    pub(super) world: World,
}

impl Cluster {
    /// A world with three servers and `clients` client agents, none of them started.
    pub(super) fn world(algorithm: Algorithm, seed: u64, clients: usize) -> World {
        let setup = Setup::new(algorithm, seed, SERVERS, clients);
        // Use the product's default limits, and never hash the whole catalog.
        let mut world = World::new(Setup { consensus: consensus::Config::default(), hash_every: u64::MAX, ..setup });
        world.net.endpoints.insert(HEALTH_URL.to_owned(), Endpoint::Open);
        for node in &mut world.nodes {
            node.wanted = node.server;
            node.varies_dns = false;
        }
        world
    }

    /// Starts the servers, and waits for a leader. The client agents stay off.
    pub(super) fn start(mut world: World) -> Result<Self, String> {
        for server in 0..SERVERS {
            world.start(server);
        }
        let mut cluster = Self { world };
        cluster.wait(|cluster| convergence::complete(cluster, 0))?;
        cluster.world.run(5 * SECOND);
        Ok(cluster)
    }

    /// The service that runs on a client agent.
    pub(super) fn service(&self, client: usize) -> String {
        format!("service-{}", (client - SERVERS) / INSTANCES)
    }

    /// The service that the application on a client agent looks up.
    pub(super) fn upstream(&self, client: usize) -> String {
        let clients = self.world.nodes.len() - SERVERS;
        self.service(SERVERS + (client - SERVERS + INSTANCES) % clients)
    }

    /// Runs until `check` passes; its last error if that takes too long.
    pub(super) fn wait(&mut self, check: impl Fn(&Self) -> Result<(), String>) -> Result<(), String> {
        let deadline = self.world.now + WAIT_MAX;
        loop {
            match check(self) {
                Err(_) if self.world.now < deadline => self.world.run(POLL),
                result => return result,
            }
        }
    }

    pub(super) fn start_client(&mut self, client: usize) {
        let is_new = self.world.nodes[client].records.is_empty();
        self.world.nodes[client].wanted = true;
        self.world.start(client);
        if is_new {
            let check = json!({"HTTP": HEALTH_URL, "Interval": "10s"});
            let body = json!({"Name": self.service(client), "Port": 8080, "Check": check});
            self.world.call(client, Method::Put, "/v1/agent/service/register", &body.to_string());
        }
        let upstream = self.upstream(client);
        self.world.spawn_own(client, async move |host| {
            loop {
                dns::look_up(host.clone(), &upstream).await;
                let next = host.now() + LOOKUP_INTERVAL;
                // A pause ends early when the servers change.
                while host.now() < next {
                    host.pause(next.since(host.now()), host.leadership()).await;
                }
            }
        });
    }

    /// Stops these client agents by SIGTERM, starts them again, and waits until their services are healthy.
    pub(super) fn restart_clients(&mut self, clients: Vec<usize>) -> Result<(), String> {
        for &client in &clients {
            self.world.terminate(client);
        }
        self.wait(|cluster| match clients.iter().find(|client| cluster.world.process(**client).is_some()) {
            Some(client) => Err(format!("agent {client} does not stop")),
            None => Ok(()),
        })?;
        self.world.run(DOWNTIME);
        for client in clients {
            self.start_client(client);
        }
        self.wait(convergence::catalogs)
    }

    /// Restarts a server, which does not leave, and waits until it has caught up.
    pub(super) fn restart_server(&mut self, server: usize) -> Result<(), String> {
        self.world.crash(server, false);
        self.world.run(DOWNTIME);
        self.world.start(server);
        self.wait(convergence::catalogs)
    }

    /// A machine stops answering: its peers get timeouts, not refusals.
    pub(super) fn lose(&mut self, node: usize) {
        let all: Vec<usize> = (0..self.world.nodes.len()).collect();
        self.world.net.partition(&[&[node], &all]);
        self.world.nodes[node].wanted = false;
        self.world.crash(node, true);
    }

    pub(super) fn kill_leader(&mut self) -> Result<(), String> {
        let leader = self.world.leader().ok_or("there is no leader")?;
        self.world.nodes[leader].wanted = false;
        self.world.crash(leader, false);
        Ok(())
    }
}
