//! What a secure cluster costs all day: at rest, for one writer, and for each health check; and how soon it notices that many
//! agents have failed. It counts all traffic on loopback, so run it alone. `LICTOR` names another build to compare with.
//!
//! `cargo build --release && cargo run --release --example fleet -- 100`
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

mod secure;
#[expect(dead_code, reason = "only its server is needed")]
mod traffic;

use lictor_harness::cluster::{Agent, Cluster, Result, until};
use nix::sys::signal::{SIGKILL, SIGSTOP};
use reqwest::Method;
use secure::SecureCluster;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// In one network.
const HOSTS: u8 = 250;
/// Number of agents that start at a time. Every agent gossips each join, and all share this machine: on two cores, 500
/// agents that start 25 at a time use up the CPU and declare each other failed.
const BATCH: usize = 5;
const CHECKS: u32 = 1000;
const WRITES: u32 = 3000;
/// The time to settle, and that of each measurement.
const SPAN: Duration = Duration::from_secs(15);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let count = std::env::args().nth(1).map_or(Some(100_usize), |count| count.parse().ok());
    let count = count.filter(|count| (10..=1000).contains(count)).ok_or("usage: fleet [AGENTS], from 10 to 1000")?;
    let mut all = SecureCluster::new()?;
    let addresses = (1..=3).map(|host| format!("-server={}", all.cluster.ip(host)));
    all.secure(["init".to_owned()].into_iter().chain(addresses)).await?;
    all.read_token()?;
    let servers =
        (1..=3).map(|host| all.agent(&all.cluster, host, &format!("server{host}"), &format!("secure/server{host}")));
    let servers = servers.collect::<Result<Vec<_>>>()?;
    let leader = &servers[all.cluster.leader(&servers).await?];
    all.wait(leader, "/v1/acl/tokens").await?;
    all.one_writer(leader).await?;

    let networks = (0..count.div_ceil(HOSTS.into())).map(|_| Cluster::new()).collect::<Result<Vec<_>>>()?;
    let mut clients = Vec::new();
    let start = Instant::now();
    let hosts = networks.iter().flat_map(|network| (1..=HOSTS).map(move |host| (network, host)));
    for batch in Vec::from_iter(hosts.take(count)).chunks(BATCH) {
        clients.extend(all.clients(batch, clients.len()).await?);
        settle(&clients).await?;
    }
    println!("{count} agents are invited and started in batches: {:.0?}", start.elapsed());
    at_rest(&servers, &clients).await?;
    all.failures(leader, &clients[1..], clients.len() / 10).await?;
    all.checks(&clients[0], leader).await
}

fn cpu_ms(agents: &[Agent]) -> Result<f64> {
    agents.iter().map(|agent| Ok(agent.cpu_time()?.as_secs_f64() * 1e3)).sum()
}

/// Waits until the joins have spread. Agents that get no CPU suspect each other, which takes still more of it.
async fn settle(clients: &[Agent]) -> Result<()> {
    let cores = std::thread::available_parallelism()?.get() as f64;
    for _ in 0..40 {
        let before = cpu_ms(clients)?;
        let start = Instant::now();
        sleep(SPAN / 5).await;
        if cpu_ms(clients)? - before < 0.6 * cores * start.elapsed().as_secs_f64() * 1e3 {
            return Ok(());
        }
    }
    Err(format!("{} agents keep this machine busy; start fewer", clients.len()).into())
}

async fn at_rest(servers: &[Agent], clients: &[Agent]) -> Result<()> {
    let counters = || Result::Ok([cpu_ms(servers)?, cpu_ms(clients)?, loopback_bytes()?]);
    sleep(SPAN).await;
    let before = counters()?;
    sleep(4 * SPAN).await;
    let after = counters()?;
    let count = clients.len() as f64;
    let rate = |counter: usize| (after[counter] - before[counter]) / (4 * SPAN).as_secs_f64();
    println!("at rest, CPU of the servers: {:.0} ms/s", rate(0));
    println!("at rest, CPU of a client agent: {:.1} ms/s", rate(1) / count);
    println!("at rest, traffic for each agent: {:.0} bytes/s", rate(2) / count);
    Ok(())
}

fn loopback_bytes() -> Result<f64> {
    let devices = std::fs::read_to_string("/proc/net/dev")?;
    let bytes = devices.lines().find_map(|line| line.trim().strip_prefix("lo:")?.split_whitespace().next());
    Ok(bytes.ok_or("there is no loopback interface")?.parse()?)
}

impl SecureCluster {
    fn agent(&self, network: &Cluster, host: u8, name: &str, dir: &str) -> Result<Agent> {
        let config = format!("-config-dir={}", self.cluster.dir.join(dir).display());
        // Real servers do not share their cores with all client agents.
        let nice = ["nice", if name.starts_with("server") { "-n0" } else { "-n19" }].map(str::to_owned);
        network.agent_within(&nice, host, name, &[config, "-hcl=limits { http_max_conns_per_client = 0 }".to_owned()])
    }

    /// Agents with one service each, which have looked up another and so have a subscription.
    async fn clients(&self, hosts: &[(&Cluster, u8)], first: usize) -> Result<Vec<Agent>> {
        let mut agents = Vec::new();
        for (number, (network, host)) in (first..).zip(hosts) {
            let name = format!("client{number}");
            agents.push(self.agent(network, *host, &name, &self.invite(&name, "dc1").await?)?);
        }
        for agent in &agents {
            self.wait(agent, "/v1/acl/policies").await?;
            self.register(agent, "web", &json!({"TTL": "1h", "Status": "passing"})).await?;
            self.request(agent, Method::PUT, "/v1/agent/token/dns", &json!({"Token": self.token})).await?;
            self.wait(agent, "/v1/health/service/consul?cached").await?;
        }
        Ok(agents)
    }

    async fn register(&self, agent: &Agent, name: &str, check: &Value) -> Result<String> {
        self.request(agent, Method::PUT, "/v1/agent/service/register", &json!({"Name": name, "Check": check})).await
    }

    async fn await_critical(&self, agent: &Agent, count: usize) -> Result<()> {
        until(&format!("{count} critical checks"), async || {
            let checks = self.wait(agent, "/v1/health/state/critical").await.ok()?;
            (serde_json::from_str::<Vec<Value>>(&checks).ok()?.len() == count).then_some(())
        })
        .await
    }

    async fn one_writer(&self, leader: &Agent) -> Result<()> {
        let start = Instant::now();
        for value in 0..WRITES {
            self.request(leader, Method::PUT, "/v1/kv/key", &json!(value)).await?;
        }
        println!("one writer at the leader: {:.0}/s", f64::from(WRITES) / start.elapsed().as_secs_f64());
        Ok(())
    }

    /// A stopped agent is as silent as a machine whose packets are dropped.
    async fn failures(&self, server: &Agent, clients: &[Agent], count: usize) -> Result<()> {
        for (round, (signal, victims)) in [SIGKILL, SIGSTOP].into_iter().zip(clients.chunks(count)).enumerate() {
            let start = Instant::now();
            for agent in victims {
                agent.signal(signal)?;
            }
            self.await_critical(server, (round + 1) * count).await?;
            println!("{signal} for {count} agents, to all critical: {:.1?}", start.elapsed());
            sleep(2 * SPAN).await;
        }
        Ok(())
    }

    async fn checks(&self, agent: &Agent, server: &Agent) -> Result<()> {
        let target = SocketAddr::from((agent.ip, 9080));
        traffic::serve(target, Duration::ZERO).await?;
        let https = format!("https://{}:8501/v1/status/leader", server.ip);
        let http = format!("http://{target}/");
        let reuse = json!({"Connection": ["keep-alive"]});
        for (kind, mut check) in [
            ("TCP", json!({"TCP": target.to_string()})),
            ("HTTP", json!({"HTTP": http})),
            ("HTTPS", json!({"HTTP": https})),
            ("keep-alive HTTP", json!({"HTTP": http, "Header": reuse})),
            ("keep-alive HTTPS", json!({"HTTP": https, "Header": reuse})),
        ] {
            check["TLSSkipVerify"] = json!(true);
            check["Interval"] = json!("1s");
            for number in 0..CHECKS {
                self.register(agent, &format!("checked{number}"), &check).await?;
            }
            sleep(SPAN).await;
            let before = agent.cpu_time()?;
            sleep(SPAN).await;
            let cost = agent.cpu_time()?.saturating_sub(before).div_f64(SPAN.as_secs_f64()) / CHECKS;
            if self.wait(agent, "/v1/agent/checks").await?.contains("\"critical\"") {
                return Err(format!("not all {kind} checks pass").into());
            }
            println!("CPU for one {kind} check: {cost:.0?}");
        }
        Ok(())
    }
}
