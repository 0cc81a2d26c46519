//! Two secure datacenters with a round trip of 80 ms between them: what a request to the other one costs, how soon a
//! sidecar fails over, and what happens when the link freezes. Each has three servers and a client agent.
//!
//! `cargo build --release && cargo run --release --example datacenters`
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

mod relay;
mod secure;
#[expect(dead_code, reason = "this program measures no rates")]
mod traffic;

use lictor_harness::cluster::{Agent, Result, lictor, until};
use relay::Relay;
use reqwest::Method;
use secure::SecureCluster;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::task::JoinSet;
use traffic::{Process, exchange, median, serve};

const ONE_WAY: Duration = Duration::from_millis(40);
/// The other datacenter reaches a host through the relay on this host plus 100.
const FAR: u8 = 100;
const SERVERS: [[u8; 3]; 2] = [[1, 2, 3], [11, 12, 13]];
const WORKERS: usize = 32;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut all = SecureCluster::new()?;
    let mut relays = Vec::new();
    for host in SERVERS.into_iter().flatten() {
        for port in [8300, 8302] {
            relays.push(all.relay(host, port, ONE_WAY).await?);
        }
    }
    let primary = all.servers(0, &["init"]).await?;
    all.read_token()?;
    let near = all.client(4, "dc1").await?;
    let secondary = all.servers(1, &["add-datacenter", "-datacenter=dc2"]).await?;
    let far = all.client(14, "dc2").await?;
    all.wait(&near, "/v1/catalog/nodes?dc=dc2").await?;

    all.latencies(&near, &far).await?;
    all.failover(&near, &far).await?;

    for server in &secondary {
        server.signal(nix::sys::signal::SIGSTOP)?;
    }
    for what in ["a request when dc2 freezes", "the next one"] {
        let begun = Instant::now();
        let error = all.request(&near, Method::GET, "/v1/kv/key?dc=dc2", &Value::Null).await.err();
        println!("{what}: {:.1?}, {}", begun.elapsed(), error.ok_or("a frozen datacenter has responded")?);
    }
    drop((primary, relays));
    Ok(())
}

impl SecureCluster {
    async fn relay(&self, host: u8, port: u16, delay: Duration) -> Result<Relay> {
        Relay::start((self.cluster.ip(host + FAR), port).into(), (self.cluster.ip(host), port).into(), delay).await
    }

    fn agent(&self, host: u8, name: &str, dir: &str) -> Result<Agent> {
        let config = format!("-config-dir={}", self.cluster.dir.join(dir).display());
        self.cluster.agent(host, name, &[config, format!("-advertise-wan={}", self.cluster.ip(host + FAR))])
    }

    async fn servers(&self, datacenter: usize, command: &[&str]) -> Result<Vec<Agent>> {
        let addresses = SERVERS[datacenter].map(|host| format!("-server={}", self.cluster.ip(host)));
        self.secure(command.iter().map(|&word| word.to_owned()).chain(addresses)).await?;
        let start = |(number, host)| {
            let name = format!("{}server{number}", ["", "dc2-"][datacenter]);
            self.agent(host, &name, &format!("secure/{name}"))
        };
        let servers = (1..).zip(SERVERS[datacenter]).map(start).collect::<Result<Vec<_>>>()?;
        self.cluster.leader(&servers).await?;
        Ok(servers)
    }

    async fn client(&self, host: u8, datacenter: &str) -> Result<Agent> {
        let name = format!("client{host}");
        let dir = self.invite(&name, datacenter).await?;
        let agent = self.agent(host, &name, &dir)?;
        self.wait(&agent, "/v1/acl/tokens").await?;
        Ok(agent)
    }

    async fn latencies(&self, near: &Agent, far: &Agent) -> Result<()> {
        for (what, agent, method, path) in [
            ("write in dc2, from dc1", near, Method::PUT, "/v1/kv/key?dc=dc2"),
            ("read in dc2, from dc1", near, Method::GET, "/v1/kv/key?dc=dc2"),
            ("consistent read in dc2, from dc1", near, Method::GET, "/v1/kv/key?dc=dc2&consistent"),
            ("read in dc2, from dc2", far, Method::GET, "/v1/kv/key"),
            ("new global token, from dc2, until it is valid there", far, Method::PUT, "/v1/acl/token"),
        ] {
            let mut times = Vec::new();
            for _ in 0..50 {
                let begun = Instant::now();
                self.request(agent, method.clone(), path, &json!({})).await?;
                times.push(begun.elapsed().as_secs_f64() * 1e3);
            }
            let slowest = times.iter().copied().fold(0.0, f64::max);
            println!("{what}: median {:.1} ms, at worst {slowest:.1} ms", median(times.into_iter()));
        }
        Ok(())
    }

    /// The local instance dies long before its next check.
    async fn failover(&self, near: &Agent, far: &Agent) -> Result<()> {
        let local_requests = serve((self.cluster.ip(21), 8080).into(), Duration::ZERO).await?;
        serve((self.cluster.ip(22), 8080).into(), Duration::ZERO).await?;
        let mut local = self.relay(21, 8080, Duration::ZERO).await?;
        let _remote = self.relay(22, 8080, ONE_WAY).await?;
        for (agent, host) in [(near, 21), (far, 22)] {
            let address = self.cluster.ip(host + FAR);
            let check = json!({"TCP": format!("{address}:8080"), "Interval": "10s"});
            let service = json!({"Name": "web", "Address": address, "Port": 8080, "Check": check});
            self.request(agent, Method::PUT, "/v1/agent/service/register", &service).await?;
        }
        let identity = json!({"ServiceIdentities": [{"ServiceName": "app"}]});
        let token: Value = serde_json::from_str(&self.request(near, Method::PUT, "/v1/acl/token", &identity).await?)?;
        let entrance = SocketAddr::from((near.ip, 9000));
        let mut sidecar = Command::new(lictor()?);
        sidecar.args(["sidecar", "-http-upstream=web:9000+dc2", &format!("-upstream-bind={}", near.ip)]);
        sidecar.arg(format!("-http-addr={}:8500", near.ip));
        let _sidecar = Process::start(sidecar.env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().ok_or("no token")?))?;

        for _ in 0..5 {
            let before = local_requests.load(Relaxed);
            let is_local =
                async || exchange(entrance).await.ok().filter(|_| local_requests.load(Relaxed) > before + 20);
            until("requests at the local instance", is_local).await?;
            let death = Instant::now() + Duration::from_secs(1);
            let mut workers = JoinSet::new();
            (0..WORKERS).for_each(|_| _ = workers.spawn(load(self.cluster.http.clone(), entrance, death)));
            tokio::time::sleep_until(death.into()).await;
            drop(local);
            let results = workers.join_all().await;
            let failed: usize = results.iter().map(|(failed, _)| failed).sum();
            let resumed = results.iter().map(|(_, resumed)| *resumed).max().unwrap_or_default();
            println!(
                "failover: all {WORKERS} connections are served again after {resumed:.0?}; {failed} requests failed"
            );
            local = self.relay(21, 8080, Duration::ZERO).await?;
        }
        Ok(())
    }
}

/// Sends requests until 4 s after `death`. Returns how many failed, and the time from `death` to the first response of
/// the last unbroken series.
async fn load(http: reqwest::Client, entrance: SocketAddr, death: Instant) -> (usize, Duration) {
    let mut failed = 0;
    let mut resumed = None;
    while death.elapsed() < Duration::from_secs(4) {
        // Until then the dead instance may have responded.
        let is_late = death.elapsed() > Duration::from_millis(10);
        let response =
            async { http.get(format!("http://{entrance}/")).send().await?.error_for_status()?.bytes().await };
        match response.await {
            Ok(_) => resumed = resumed.or_else(|| is_late.then(|| death.elapsed())),
            Err(_) => (failed, resumed) = (failed + 1, None),
        }
    }
    (failed, resumed.unwrap_or(Duration::MAX))
}
