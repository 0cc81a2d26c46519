//! Measures what one change costs in a large catalog, with one durable server and one client agent. Each node has ten
//! instances with a check each: one of the service `everywhere`, the others of small services. At the end, all instances
//! of `everywhere` fail while callers ask for it.
//!
//! `cargo build --release && cargo run --release --example growth [NODES] [CHANGES]`; by default 10,000 and 100.
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

use hickory_resolver::proto::op::{Message, Query};
use hickory_resolver::proto::rr::{Name, RecordType};
use lictor_harness::cluster::{Agent, Cluster, Result, until};
use reqwest::Client;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

const USAGE: &str = "usage: growth [NODES, 1 to 50000] [CHANGES, an even number from 2 to 1000]";
const PAUSE: Duration = Duration::from_millis(50);
/// Nodes in one transaction.
const BATCH: usize = 5;

struct Bench {
    cluster: Cluster,
    server: Agent,
    client: Agent,
    /// In one measurement. The number is even, so that the check passes again afterwards.
    changes: u32,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<()> {
    let argument = |at, default| std::env::args().nth(at).map_or(Some(default), |text| text.parse::<u32>().ok());
    let nodes = argument(1, 10_000).filter(|nodes| (1..=50_000).contains(nodes)).ok_or(USAGE)? as usize;
    let changes =
        argument(2, 100).filter(|count| (2..=1000).contains(count) && count.is_multiple_of(2)).ok_or(USAGE)?;
    let cluster = Cluster::new()?;
    let server = cluster.servers(1).await?.remove(0);
    let client = cluster.client(4)?;
    cluster.write(&client, "lock", "free").await?;
    let bench = Bench { cluster, server, client, changes };
    for first in (0..nodes).step_by(BATCH) {
        bench.transact((first..nodes.min(first + BATCH)).flat_map(node).collect()).await?;
    }
    println!("{nodes} nodes, {} instances", nodes * 10);
    bench.full_reads().await?;
    println!("{:<50} {:>12} {:>22} {:>16}", "", "CPU a change", "unrelated wake-up, p90", "seen after, max");
    bench.measure("no watcher", async || Ok(())).await?;
    for (path, gzip) in [
        ("health/state/critical", false),
        ("health/state/any", false),
        ("health/service/everywhere?passing", false),
        ("health/service/everywhere?passing", true),
    ] {
        bench.watched(path, gzip).await?;
    }
    bench.subscribed().await?;
    bench.outage(nodes).await
}

fn check(node: usize, instance: usize, status: &str) -> Value {
    let id = format!("c{instance}");
    let service = format!("i{instance}");
    let check =
        json!({"Node": format!("m{node}"), "CheckID": id, "Name": "alive", "ServiceID": service, "Status": status});
    json!({"Check": {"Verb": "set", "Check": check}})
}

/// With a name of its own, which makes it a trouble of its own.
fn failed_check(node: usize) -> Value {
    let mut operation = check(node, 0, "critical");
    operation["Check"]["Check"]["Name"] = format!("alive on m{node}").into();
    operation
}

fn node(node: usize) -> Vec<Value> {
    let name = format!("m{node}");
    let address = format!("127.1.{}.{}", node / 250, node % 250 + 1);
    let mut operations = vec![json!({"Node": {"Verb": "set", "Node": {"Node": name, "Address": address}}})];
    for instance in 0..10 {
        let service = if instance == 0 { "everywhere".to_owned() } else { format!("s{}-{instance}", node / 9) };
        // Only the instance that changes has this tag, so that DNS can be asked for it.
        let tag = if node == 0 { "first" } else { "v1" };
        let service = json!({"ID": format!("i{instance}"), "Service": service, "Port": 8000 + instance, "Tags": [tag]});
        operations.push(json!({"Service": {"Verb": "set", "Node": name, "Service": service}}));
        operations.push(check(node, instance, "passing"));
    }
    operations
}

/// Reads a response without keeping it, and returns its index.
async fn read(http: Client, url: String, index: u64, gzip: bool) -> Result<u64> {
    let url = format!("{url}{}index={index}", if url.contains('?') { '&' } else { '?' });
    let request = http.get(url).header("accept-encoding", if gzip { "gzip" } else { "identity" });
    let mut response = request.send().await?.error_for_status()?;
    let index = response.headers().get("x-consul-index").ok_or("a response without an index")?.to_str()?.parse()?;
    while response.chunk().await?.is_some() {}
    Ok(index)
}

impl Bench {
    async fn transact(&self, operations: Vec<Value>) -> Result<()> {
        self.cluster.put(&self.server, "/v1/txn", Value::from(operations).to_string()).await.map(drop)
    }

    /// Changes the status of the first instance of `everywhere`.
    async fn change(&self, number: u32) -> Result<()> {
        self.transact(vec![check(0, 0, if number.is_multiple_of(2) { "critical" } else { "passing" })]).await
    }

    fn cpu(&self) -> Result<Duration> {
        Ok(self.server.cpu_time()? + self.client.cpu_time()?)
    }

    async fn full_reads(&self) -> Result<()> {
        let agents = [&self.server, &self.client];
        let before = [self.server.memory_kib("VmRSS")?, self.client.memory_kib("VmRSS")?];
        let begun = Instant::now();
        let mut reads = JoinSet::new();
        for number in 0..20 {
            let url = self.client.url(&format!("/v1/health/state/any?filter=Node!=x{number}"));
            reads.spawn(read(self.cluster.http.clone(), url, 0, false));
        }
        reads.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
        print!("20 different full reads at once: {:.1?}", begun.elapsed());
        for (agent, before) in agents.into_iter().zip(before) {
            print!(", {} MiB more at {}", agent.memory_kib("VmHWM")?.saturating_sub(before) / 1024, agent.name);
        }
        println!();
        Ok(())
    }

    /// Prints the CPU time of both agents for a change and a write of an unrelated key, and how long that key's watcher
    /// waits. A second series, with `seen` after each change, shows how long changes take to arrive.
    async fn measure(&self, what: &str, mut seen: impl AsyncFnMut() -> Result<()>) -> Result<()> {
        let http = &self.cluster.http;
        let lock = self.server.url("/v1/kv/lock");
        let mut delays = Vec::new();
        for number in 0..self.changes {
            let begun = Instant::now();
            self.change(number).await?;
            seen().await?;
            delays.push(begun.elapsed());
        }
        let before = self.cpu()?;
        let mut wake_ups = Vec::new();
        for number in 0..self.changes {
            let index = read(http.clone(), lock.clone(), 0, false).await?;
            let watcher = tokio::spawn(read(http.clone(), lock.clone(), index, false));
            tokio::time::sleep(PAUSE).await;
            self.change(number).await?;
            let begun = Instant::now();
            self.cluster.put(&self.server, "/v1/kv/lock", format!("{what} {number}")).await?;
            watcher.await??;
            wake_ups.push(begun.elapsed());
        }
        let cpu = self.cpu()?.saturating_sub(before) / self.changes;
        wake_ups.sort();
        let p90 = wake_ups[wake_ups.len() * 9 / 10];
        let delay = delays.into_iter().max().unwrap_or_default();
        println!("{what:<50} {cpu:>12.1?} {p90:>22.1?} {delay:>16.1?}");
        Ok(())
    }

    /// Measures while a blocking query at the client agent follows this path.
    async fn watched(&self, path: &str, gzip: bool) -> Result<()> {
        let http = self.cluster.http.clone();
        let url = self.client.url(&format!("/v1/{path}"));
        let (sender, mut index) = watch::channel(read(http.clone(), url.clone(), 0, gzip).await?);
        let watcher = tokio::spawn(async move {
            loop {
                let seen = *sender.borrow();
                let Ok(index) = read(http.clone(), url.clone(), seen, gzip).await else { return };
                sender.send_replace(index);
            }
        });
        // The first blocking query encodes the list in blocks.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let what = format!("watch {path}{}", if gzip { ", gzip" } else { "" });
        let measured = self.measure(&what, async || Ok(index.changed().await?)).await;
        watcher.abort();
        measured
    }

    /// Measures while the client agent subscribes to `everywhere` for DNS.
    async fn subscribed(&self) -> Result<()> {
        let mut passing = true;
        let shows = async |passing| {
            let is_shown = async || (resolves(self.client.ip, "first.everywhere").await.ok()? == passing).then_some(());
            until("the change in DNS", is_shown).await
        };
        shows(passing).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.measure("everywhere asked by DNS", async || {
            passing = !passing;
            shows(passing).await
        })
        .await
    }

    /// Measures while every instance of `everywhere` is critical, and one service for each twenty nodes looks it up.
    async fn outage(&self, nodes: usize) -> Result<()> {
        let http = &self.cluster.http;
        for caller in 0..nodes.div_ceil(20) {
            let name = format!("caller{caller}");
            self.cluster.put(&self.client, "/v1/agent/service/register", json!({"Name": name}).to_string()).await?;
            read(
                http.clone(),
                self.client.url(&format!("/v1/health/service/everywhere?tag=first&caller={name}")),
                0,
                false,
            )
            .await?;
        }
        for first in (0..nodes).step_by(100) {
            self.transact((first..nodes.min(first + 100)).map(failed_check).collect()).await?;
        }

        let troubles = self.server.url("/v1/health/troubles");
        let has_callers = async || {
            resolves(self.client.ip, "everywhere").await.ok()?;
            http.get(&troubles).send().await.ok()?.text().await.ok()?.contains("caller0").then_some(())
        };
        until("the callers in the troubles", has_callers).await?;

        println!("{:<50} {:>12}", "everywhere is down", "CPU for one");
        for agent in [&self.server, &self.client] {
            let ask = async |_| resolves(agent.ip, "everywhere").await.map(drop);
            self.repeat(&format!("DNS question at {}", agent.name), 20 * self.changes, ask).await?;
        }
        let write =
            async |number: u32| self.cluster.put(&self.server, "/v1/kv/lock", number.to_string()).await.map(drop);
        self.repeat("unrelated write, and a DNS question", 5 * self.changes, async |number| {
            write(number).await?;
            resolves(self.server.ip, "everywhere").await.map(drop)
        })
        .await?;
        self.repeat("troubles", self.changes / 2, async |_| {
            read(http.clone(), troubles.clone(), 0, false).await.map(drop)
        })
        .await
    }

    /// Prints the CPU time of both agents for one of `count` steps.
    async fn repeat(&self, what: &str, count: u32, step: impl AsyncFn(u32) -> Result<()>) -> Result<()> {
        let before = self.cpu()?;
        for number in 0..count {
            step(number).await?;
        }
        println!("{what:<50} {:>12.1?}", self.cpu()?.saturating_sub(before) / count);
        Ok(())
    }
}

/// Whether DNS has an instance of this service, or of its tag.
async fn resolves(agent: Ipv4Addr, service: &str) -> Result<bool> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(format!("{service}.service.consul."))?, RecordType::A));
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.send_to(&query.to_vec()?, (agent, 8600)).await?;
    let mut response = [0; 512];
    let length = tokio::time::timeout(Duration::from_secs(5), socket.recv(&mut response)).await??;
    Ok(!Message::from_vec(&response[..length])?.answers.is_empty())
}
