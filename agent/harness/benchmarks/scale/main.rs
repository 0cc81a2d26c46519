//! Thousands of light client agents in this process against three real secure servers: a cold start, rest, a change of
//! health that all watch, rolling restarts of agents and of servers, the leader's death, an outage of all servers, and the
//! death of a tenth of the agents.
//!
//! ```text
//! cargo build --release && cargo run --release --example scale -- [AGENTS [OUTAGE_SECONDS [SCENARIO...]]]
//! ```
//!
//! The defaults are 10,000 agents and 600 s. Each agent has a token, a connection and an instance of its own, and needs
//! an open file here. `lictor_runtime::light` says what a light agent lacks. `LICTOR` names another build for the servers.
//! The agents have `disable_gossip`. With `GOSSIP=1` they are members instead, which never fail.
//! After the cold start, the named [`SCENARIOS`] run in the given order; by default, all of them.
//! An agent without gossip learns within minutes that the cluster has grown. So an `outage` right after the cold start is
//! the worst case, in which the first agents retry as often as in a small cluster.
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

mod servers;
mod writer;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lictor_gossip::MemberStatus;
use lictor_harness::cluster::{Result, poll};
use lictor_runtime::light::{Fleet, LightAgent};
use serde_json::json;
use servers::{Servers, Usage};
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use writer::Writer;

const SCENARIOS: [&str; 6] = ["rest", "restart-agents", "restart-servers", "kill-leader", "outage", "kill-agents"];
/// The service that all agents watch. The first agent has its only instance.
const WATCHED: &str = "db";
const INSTANCES_PER_SERVICE: usize = 100;
const CONCURRENT_REQUESTS: usize = 64;
/// The length of each measurement of CPU time.
const SPAN: Duration = Duration::from_secs(20);
/// Real agents start as fast as the servers send them the list of members. Here they also share this machine's cores.
const CONCURRENT_STARTS: usize = 200;
const RESTARTS_PER_SECOND: u32 = 5;
/// About the time that gossip needs to declare a member failed whose process has ended.
const DETECTION: Duration = Duration::from_secs(5);
/// How long a scenario may take to recover.
const LIMIT: Duration = Duration::from_secs(600);

struct Bench {
    servers: Servers,
    fleet: Fleet,
    tokens: Vec<String>,
    agents: Vec<LightAgent>,
    /// The status of the watched instance.
    is_passing: bool,
}

fn show(what: &str, value: f64) {
    println!("{what:<76}{value:>10.3}");
}

fn service_of(number: usize) -> String {
    if number == 0 { WATCHED.to_owned() } else { format!("web-{}", number / INSTANCES_PER_SERVICE) }
}

/// Starts an agent, registers its instance, and looks the watched service up. Both are repeated as an application would.
async fn start(agent: &mut LightAgent, number: usize) {
    agent.start();
    let service = json!({"Name": service_of(number), "Port": 80, "Check": {"TTL": "24h", "Status": "passing"}});
    while agent.put("/v1/agent/service/register", &service.to_string()).await != 200 || !agent.look_up(WATCHED).await {
        sleep(Duration::from_millis(50)).await;
    }
}

impl Bench {
    async fn new(servers: Servers, count: usize, gossips: bool) -> Result<Self> {
        let requests = stream::iter(0..count).map(|number| servers.token(Fleet::name(number), service_of(number)));
        let tokens: Vec<String> = requests.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let fleet = Fleet::new(&servers.client_config(gossips), count, servers.members().await?).await?;
        let agents = tokens.iter().enumerate().map(|(number, token)| fleet.agent(number, token));
        let agents = agents.collect::<Result<_>>()?;
        Ok(Self { servers, fleet, tokens, agents, is_passing: true })
    }

    /// Waits for a condition, and returns the time since `start` in seconds.
    async fn time_until(start: Instant, what: &str, pause: Duration, is_met: impl AsyncFn() -> bool) -> Result<f64> {
        poll(what, pause, LIMIT, async || is_met().await.then_some(())).await?;
        Ok(start.elapsed().as_secs_f64())
    }

    async fn all_in_catalog(&self, start: Instant) -> Result<f64> {
        let expected = self.agents.len() as u64 - 1;
        let is_complete = async || self.servers.passing_instances().await.is_ok_and(|count| count == expected);
        Self::time_until(start, "all instances", Duration::from_secs(1), is_complete).await
    }

    fn subscribers(&self) -> Vec<usize> {
        let homes = Vec::from_iter(self.agents.iter().filter_map(LightAgent::home));
        self.servers.agents.iter().map(|server| homes.iter().filter(|home| home.ip() == server.ip).count()).collect()
    }

    /// Until each server has at least nine tenths of its share of the agents.
    async fn evenly_spread(&self, start: Instant) -> Result<f64> {
        let is_even = async || self.subscribers().iter().all(|count| count * 30 >= self.agents.len() * 9);
        Self::time_until(start, "an even spread", Duration::from_millis(500), is_even).await
    }

    /// Changes the health of the watched instance, and waits until 99 % of the caches show that.
    async fn change_health(&mut self, start: Instant) -> Result<f64> {
        self.is_passing = !self.is_passing;
        let path = format!("/v1/agent/check/{}/service:{WATCHED}", if self.is_passing { "pass" } else { "fail" });
        poll("the change", Duration::from_millis(100), LIMIT, async || {
            (self.agents[0].put(&path, "").await == 200).then_some(())
        })
        .await?;
        // Each pass continues with the agents that were behind, so that it takes little of their time.
        let behind = RefCell::new(Vec::from_iter(&self.agents));
        let has_arrived = async || {
            let mut behind = behind.borrow_mut();
            let tolerated = self.agents.len() / 100;
            let mut found = 0;
            behind.retain(|agent| {
                let is_behind = found > tolerated || agent.is_passing(WATCHED) != Some(self.is_passing);
                found += usize::from(is_behind);
                is_behind
            });
            behind.len() <= tolerated
        };
        Self::time_until(start, "the change in the caches", Duration::from_millis(10), has_arrived).await
    }

    /// Runs a scenario beside a steady writer at this server, and shows the elections and what the writer has seen.
    async fn observed(&mut self, server: usize, scenario: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let (_, term) = self.servers.leader().await?;
        let writer = Writer::start(&self.servers, server);
        scenario(self).await?;
        let writes = writer.finish().await?;
        show("  elections", (self.servers.leader().await?.1 - term) as f64);
        show("  failed writes of a steady writer", writes.failed.into());
        show("  its slowest write, s", writes.slowest.as_secs_f64());
        Ok(())
    }

    async fn cold_start(&mut self) -> Result<()> {
        let started = Instant::now();
        self.fleet.announce(None).await?;
        let starts = stream::iter(self.agents.iter_mut().enumerate()).map(|(number, agent)| start(agent, number));
        starts.buffer_unordered(CONCURRENT_STARTS).count().await;
        show("cold start, to all instances in the catalog, s", self.all_in_catalog(started).await?);
        self.change_health(started).await.map(drop)
    }

    async fn rest(&mut self, idle: Usage) -> Result<()> {
        sleep(SPAN / 2).await;
        let usage = measure(&self.servers, sleep(SPAN)).await?;
        let count = self.agents.len() as f64;
        show("at rest: CPU of the three servers, ms a second", per_second(usage.cpu));
        show("  for each agent", (per_second(usage.cpu) - per_second(idle.cpu)) / count);
        show("  of the leader's consensus thread", per_second(usage.leader_thread));
        show("  their memory for each agent, KiB", usage.memory_kib.saturating_sub(idle.memory_kib) as f64 / count);
        show("  open files of this process for each agent", std::fs::read_dir("/proc/self/fd")?.count() as f64 / count);
        let mut times = Vec::new();
        for _ in 0..5 {
            times.push(self.change_health(Instant::now()).await?);
            sleep(Duration::from_secs(3)).await;
        }
        times.sort_by(f64::total_cmp);
        show("a change of health, to 99 % of the caches: median, s", times[times.len() / 2]);
        show("  slowest of 5", times[times.len() - 1]);
        Ok(())
    }

    async fn restart_agents(&mut self) -> Result<()> {
        let Self { servers, fleet, tokens, agents, .. } = self;
        let restarts = async {
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / RESTARTS_PER_SECOND);
            for number in (1..agents.len()).cycle().take((SPAN * RESTARTS_PER_SECOND).as_secs() as usize) {
                ticks.tick().await;
                agents[number] = fleet.agent(number, &tokens[number])?;
                fleet.announce(Some(number)).await?;
                start(&mut agents[number], number).await;
            }
            Ok(())
        };
        let mut result: Result<()> = Ok(());
        let usage = measure(servers, async { result = restarts.await }).await?;
        show("five agents restart each second: CPU of the three servers, ms a second", per_second(usage.cpu));
        show("  of the leader's consensus thread", per_second(usage.leader_thread));
        result
    }

    /// Tells the agents that these servers have failed, and the others are alive.
    fn report_failed(&mut self, failed: &[usize]) {
        let mut servers = self.fleet.servers().to_vec();
        for (position, server) in servers.iter_mut().enumerate() {
            server.status = if failed.contains(&position) { MemberStatus::Dead } else { MemberStatus::Alive };
        }
        self.fleet.set_servers(servers, &self.agents);
    }

    async fn start_servers(&mut self, servers: &[usize]) -> Result<()> {
        for server in servers {
            self.servers.agents[*server].start()?;
        }
        self.servers.members().await?;
        self.report_failed(&[]);
        self.fleet.announce(None).await
    }

    async fn restart_servers(&mut self) -> Result<()> {
        let started = Instant::now();
        let mut slowest: f64 = 0.0;
        for server in 0..self.servers.agents.len() {
            self.servers.agents[server].stop().await?;
            slowest = slowest.max(self.change_health(Instant::now()).await?);
            self.start_servers(&[server]).await?;
            self.evenly_spread(started).await?;
        }
        show("rolling restart of the servers, to an even spread after each, s", started.elapsed().as_secs_f64());
        show("  slowest change of health at a stop, s", slowest);
        Ok(())
    }

    async fn kill_leader(&mut self, leader: usize) -> Result<()> {
        let killed = Instant::now();
        self.servers.agents[leader].kill();
        show("the leader is killed: to a change of health in 99 % of the caches, s", self.change_health(killed).await?);
        sleep(DETECTION.saturating_sub(killed.elapsed())).await;
        self.report_failed(&[leader]);
        sleep(DETECTION).await;
        let restarted = Instant::now();
        self.start_servers(&[leader]).await?;
        show("  it returns: to an even spread, s", self.evenly_spread(restarted).await?);
        Ok(())
    }

    async fn outage(&mut self, length: Duration) -> Result<()> {
        for server in &mut self.servers.agents {
            server.kill();
        }
        sleep(DETECTION).await;
        self.report_failed(&[0, 1, 2]);
        sleep(length.saturating_sub(DETECTION)).await;
        let answering = self.agents.iter().filter(|agent| agent.is_passing(WATCHED) == Some(self.is_passing)).count();
        show(&format!("after {length:?} without servers: agents that still answer"), answering as f64);
        let returned = Instant::now();
        self.start_servers(&[0, 1, 2]).await?;
        show("  the servers return: to their lists of members, s", returned.elapsed().as_secs_f64());
        for percent in [50, 99] {
            let have_returned = async || self.subscribers().iter().sum::<usize>() * 100 >= self.agents.len() * percent;
            let seconds = Self::time_until(returned, "subscribers", Duration::from_millis(500), have_returned).await?;
            show(&format!("  to {percent} % of the agents subscribed, s"), seconds);
        }
        show("  to a change of health in 99 % of the caches, s", self.change_health(returned).await?);
        show("  to all instances passing, s", self.all_in_catalog(returned).await?);
        let cpu = self.servers.usage(0)?.cpu;
        show(
            "  CPU of the three servers until then, ms for each agent",
            cpu.as_secs_f64() * 1e3 / self.agents.len() as f64,
        );
        show("  to an even spread, s", self.evenly_spread(returned).await?);
        Ok(())
    }

    async fn kill_agents(&mut self) -> Result<()> {
        let count = self.agents.len() / 10;
        let killed = Instant::now();
        self.agents.truncate(self.agents.len() - count);
        let have_failed = async || self.servers.agent_checks("critical").await.is_ok_and(|all| all.len() >= count);
        let seconds = Self::time_until(killed, "the failures", Duration::from_millis(500), have_failed).await?;
        show("a tenth of the agents is killed: to all of them critical, s", seconds);
        Ok(())
    }

    async fn show_false_failures(&self) -> Result<()> {
        let checks = self.servers.agent_checks("passing").await?;
        let steady = checks.iter().filter(|check| check["ModifyIndex"] == check["CreateIndex"]).count();
        show("  live agents that have been critical since the start", self.agents.len().saturating_sub(steady) as f64);
        Ok(())
    }
}

/// The CPU time that the servers use during `work`, and their memory afterwards.
async fn measure(servers: &Servers, work: impl Future<Output = ()>) -> Result<Usage> {
    let (leader, _) = servers.leader().await?;
    let before = servers.usage(leader)?;
    let started = Instant::now();
    work.await;
    let after = servers.usage(leader)?;
    let per_span = |time: Duration| time.mul_f64(SPAN.div_duration_f64(started.elapsed()));
    let leader_thread = per_span(after.leader_thread - before.leader_thread);
    Ok(Usage { cpu: per_span(after.cpu - before.cpu), leader_thread, ..after })
}

/// In ms, for a time within [`SPAN`].
fn per_second(time: Duration) -> f64 {
    time.div_duration_f64(SPAN) * 1000.0
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut numbers = std::env::args().skip(1).map(|word| word.parse::<usize>());
    let count = numbers.next().transpose()?.unwrap_or(10_000).max(INSTANCES_PER_SERVICE);
    let outage = Duration::from_secs(numbers.next().transpose()?.unwrap_or(600) as u64);
    let mut scenarios = Vec::from_iter(std::env::args().skip(3));
    if scenarios.is_empty() {
        scenarios.extend(SCENARIOS.map(str::to_owned));
    }
    if let Some(unknown) = scenarios.iter().find(|name| !SCENARIOS.contains(&name.as_str())) {
        return Err(format!("no scenario is named {unknown:?}; there are {}", SCENARIOS.join(", ")).into());
    }
    lictor_runtime::os::open_files::OpenFiles::raise();
    let servers = Servers::start().await?;
    sleep(DETECTION).await;
    let idle = measure(&servers, sleep(SPAN / 3)).await?;
    show("without agents: CPU of the three servers, ms a second", per_second(idle.cpu));
    let gossips = std::env::var_os("GOSSIP").is_some();
    let mut bench = Bench::new(servers, count, gossips).await?;
    bench.observed(0, Bench::cold_start).await?;
    for scenario in scenarios {
        match scenario.as_str() {
            "rest" => bench.rest(idle).await?,
            "restart-agents" => bench.observed(0, Bench::restart_agents).await?,
            "restart-servers" => bench.restart_servers().await?,
            "kill-leader" => {
                let (leader, _) = bench.servers.leader().await?;
                bench.observed((leader + 1) % 3, async |bench| bench.kill_leader(leader).await).await?;
            }
            "outage" => bench.outage(outage).await?,
            "kill-agents" if !gossips => bench.kill_agents().await?,
            _ => continue,
        }
        bench.show_false_failures().await?;
    }
    Ok(())
}
