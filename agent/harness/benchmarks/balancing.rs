//! Compares `lictor sidecar` with HAProxy, each on one and on two threads before the same three instances. Also measures the
//! sidecar's memory, the cost of `-http-proxy`, and the share of a slow instance. Needs Linux, `haproxy` and `wrk`.
//!
//! `cargo build --release && cargo run --release --example balancing [PAIRS]`; by default 5 pairs of 3 s each.
//! The ratios vary by about 10 points between runs.
#![expect(clippy::print_stdout, reason = "a program to watch")]

mod traffic;

use lictor_harness::cluster::{Agent, Cluster, Result, lictor, until};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::process::Command;
use tokio::time::Instant;
use traffic::{Process, exchange, measure, measure_with, median, serve};

const TCP_PORT: u16 = 9001;
const HTTP_PORT: u16 = 9002;
const NAMES_PORT: u16 = 4140;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let pairs: usize = std::env::args().nth(1).map_or(Ok(5), |pairs| pairs.parse())?;
    if pairs == 0 {
        return Err("usage: balancing [PAIRS]".into());
    }
    let (_, open_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files, open_files)?;
    let cluster = Cluster::new()?;
    let agent = cluster.agent(1, "dev", &["-dev".to_owned()])?;
    cluster.leader(std::slice::from_ref(&agent)).await?;
    for host in 11..=13 {
        instance(&cluster, &agent, "web", host, Duration::ZERO).await?;
    }
    by_name(&cluster, &agent, pairs).await?;
    new_names(&cluster, &agent).await?;
    for threads in [1, 2] {
        rates(&cluster, &agent, pairs, threads).await?;
    }
    // A TCP connection takes two files in the sidecar, which also keeps a reserve.
    memory(&cluster, &agent, HTTP_PORT, 10_000.min(open_files.saturating_sub(1100))).await?;
    memory(&cluster, &agent, TCP_PORT, 10_000.min(open_files.saturating_sub(1100) / 2)).await?;
    slow_share(&cluster, &agent).await
}

/// Starts and registers an instance, and returns its count of requests.
async fn instance(cluster: &Cluster, agent: &Agent, name: &str, host: u8, delay: Duration) -> Result<Arc<AtomicU64>> {
    let ip = cluster.ip(host);
    let requests = serve((ip, 8080).into(), delay).await?;
    let service = json!({"ID": format!("{name}{host}"), "Name": name, "Address": ip.to_string(), "Port": 8080});
    cluster.put(agent, "/v1/agent/service/register", service.to_string()).await?;
    Ok(requests)
}

/// A proxy with a TCP and an HTTP port; killed when dropped.
struct Proxy {
    process: Process,
    ip: std::net::Ipv4Addr,
}

impl Proxy {
    async fn start(command: &mut Command, ip: std::net::Ipv4Addr) -> Result<Self> {
        let proxy = Self { process: Process::start(command)?, ip };
        until("a response through the proxy", async || exchange(proxy.address(HTTP_PORT)).await.ok()).await?;
        Ok(proxy)
    }

    async fn sidecar(cluster: &Cluster, agent: &Agent, service: &str, host: u8, threads: u8) -> Result<Self> {
        let ip = cluster.ip(host);
        let mut command = Command::new(lictor()?);
        command.args(["sidecar", &format!("-http-addr={}:8500", agent.ip), &format!("-upstream-bind={ip}")]);
        command.args([format!("-upstream={service}:{TCP_PORT}"), format!("-http-upstream={service}:{HTTP_PORT}")]);
        command.arg(format!("-http-proxy={ip}:{NAMES_PORT}"));
        Self::start(command.args([&format!("-threads={threads}"), "-name=client", "--", "sleep", "3600"]), ip).await
    }

    async fn haproxy(cluster: &Cluster, threads: u8) -> Result<Self> {
        let ip = cluster.ip(50 + threads);
        let path = cluster.dir.join("haproxy.cfg");
        let servers: String = (11..=13).map(|host| format!(" server s{host} {}:8080\n", cluster.ip(host))).collect();
        let config = format!(
            "global\n nbthread {threads}\n maxconn 1000\n\
             defaults\n balance roundrobin\n timeout connect 2s\n timeout client 60s\n timeout server 60s\n\
             listen tcp\n mode tcp\n bind {ip}:{TCP_PORT}\n{servers}\
             listen http\n mode http\n http-reuse always\n bind {ip}:{HTTP_PORT}\n{servers}"
        );
        std::fs::write(&path, config)?;
        Self::start(Command::new("haproxy").arg("-db").arg("-f").arg(path), ip).await
    }

    fn address(&self, port: u16) -> SocketAddr {
        (self.ip, port).into()
    }

    /// Requests a second, and microseconds of CPU for each.
    async fn measure(&self, port: u16) -> Result<(f64, f64)> {
        measure(self.address(port), &[&self.process]).await
    }
}

async fn rates(cluster: &Cluster, agent: &Agent, pairs: usize, threads: u8) -> Result<()> {
    let sidecar = Proxy::sidecar(cluster, agent, "web", 40 + threads, threads).await?;
    let haproxy = Proxy::haproxy(cluster, threads).await?;
    for (name, port) in [("TCP", TCP_PORT), ("HTTP", HTTP_PORT)] {
        let mut runs = Vec::new();
        for _ in 0..pairs {
            runs.push((sidecar.measure(port).await?, haproxy.measure(port).await?));
        }
        println!(
            "{name}, threads: {threads}: sidecar {:.0}/s, {:.1} µs of CPU each; HAProxy {:.0}/s, {:.1} µs; median ratio {:.0} %",
            median(runs.iter().map(|(ours, _)| ours.0)),
            median(runs.iter().map(|(ours, _)| ours.1)),
            median(runs.iter().map(|(_, theirs)| theirs.0)),
            median(runs.iter().map(|(_, theirs)| theirs.1)),
            median(runs.iter().map(|(ours, theirs)| 100.0 * ours.0 / theirs.0)),
        );
        let rate = median(runs.iter().map(|(_, theirs)| theirs.0)) / 2.0;
        let mut tails = Vec::new();
        for _ in 0..pairs {
            tails.push([p99(sidecar.address(port), rate).await?, p99(haproxy.address(port), rate).await?]);
        }
        let [ours, theirs] = [0, 1].map(|side| median(tails.iter().map(|pair| pair[side])));
        println!("  p99 at {rate:.0}/s: sidecar {ours:.2} ms, HAProxy {theirs:.2} ms");
    }
    Ok(())
}

async fn by_name(cluster: &Cluster, agent: &Agent, pairs: usize) -> Result<()> {
    let sidecar = Proxy::sidecar(cluster, agent, "web", 7, 1).await?;
    let script = cluster.dir.join("absolute.lua");
    std::fs::write(&script, "wrk.path = 'http://web.service.consul/' wrk.headers.Host = 'web.service.consul'")?;
    let options = ["-s", &script.to_string_lossy()];
    let mut runs = Vec::new();
    for _ in 0..pairs {
        let (_, named) = measure_with(&options, sidecar.address(NAMES_PORT), &[&sidecar.process]).await?;
        let (_, declared) = sidecar.measure(HTTP_PORT).await?;
        runs.push([named, declared, named / declared]);
    }
    let [named, declared, ratio] = [0, 1, 2].map(|column| median(runs.iter().map(|run| run[column])));
    println!("by name: {named:.1} µs of CPU for a request; -http-upstream {declared:.1} µs; median ratio {ratio:.2}");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]
async fn new_names(cluster: &Cluster, agent: &Agent) -> Result<()> {
    const NAMES: usize = 200;
    let sidecar = Proxy::sidecar(cluster, agent, "web", 8, 1).await?;
    let before = sidecar.process.resident_mib()?;
    let mut delays = Vec::new();
    for number in 0..NAMES {
        let service = json!({"Name": format!("s{number}"), "Address": cluster.ip(11), "Port": 8080});
        cluster.put(agent, "/v1/agent/service/register", service.to_string()).await?;
        let mut times = [0.0; 2];
        for time in &mut times {
            let request = cluster.http.get(format!("http://{}/", sidecar.address(NAMES_PORT)));
            let sent = Instant::now();
            request
                .header("host", format!("s{number}.service.consul"))
                .send()
                .await?
                .error_for_status()?
                .bytes()
                .await?;
            *time = sent.elapsed().as_secs_f64() * 1000.0;
        }
        delays.push(times[0] - times[1]);
    }
    println!(
        "a new name delays its first request by {:.1} ms, at most {:.1} ms; {NAMES} names take {:.1} MiB",
        median(delays.iter().copied()),
        delays.iter().copied().fold(0.0, f64::max),
        sidecar.process.resident_mib()? - before,
    );
    Ok(())
}

/// In ms, over one second in which 64 connections take turns at this rate.
#[expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]
async fn p99(address: SocketAddr, rate: f64) -> Result<f64> {
    const CONNECTIONS: u32 = 64;
    let gap = Duration::from_secs_f64(1.0 / rate);
    let start = Instant::now() + Duration::from_millis(100);
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..CONNECTIONS {
        let mut stream = exchange(address).await?;
        let mut times = Vec::new();
        clients.spawn(async move {
            for turn in (number..rate as u32).step_by(CONNECTIONS as usize) {
                tokio::time::sleep_until(start + gap * turn).await;
                let sent = Instant::now();
                traffic::request(&mut stream).await?;
                times.push(sent.elapsed());
            }
            std::io::Result::Ok(times)
        });
    }
    let mut times = clients.join_all().await.into_iter().collect::<std::io::Result<Vec<_>>>()?.concat();
    times.sort_unstable();
    Ok(times.get(times.len() * 99 / 100).ok_or("no request was sent")?.as_secs_f64() * 1000.0)
}

async fn memory(cluster: &Cluster, agent: &Agent, port: u16, count: u64) -> Result<()> {
    let (name, host) = if port == TCP_PORT { ("TCP", 4) } else { ("HTTP", 5) };
    let sidecar = Proxy::sidecar(cluster, agent, "web", host, 1).await?;
    let idle = sidecar.process.resident_mib()?;
    let mut connections = Vec::new();
    for _ in 0..count {
        connections.push(exchange(sidecar.address(port)).await?);
    }
    let loaded = sidecar.process.resident_mib()?;
    println!("memory: {idle:.1} MiB idle; {loaded:.1} MiB with {count} {name} connections, idle after one request");
    Ok(())
}

async fn slow_share(cluster: &Cluster, agent: &Agent) -> Result<()> {
    const REQUESTS: u32 = 10_000;
    let slow = instance(cluster, agent, "mixed", 20, Duration::from_millis(20)).await?;
    for host in 21..30 {
        instance(cluster, agent, "mixed", host, Duration::ZERO).await?;
    }
    let sidecar = Proxy::sidecar(cluster, agent, "mixed", 6, 1).await?;
    let url = format!("http://{}/", sidecar.address(HTTP_PORT));
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..REQUESTS {
        ticks.tick().await;
        let response = cluster.http.get(&url).send();
        requests.spawn(async { response.await?.error_for_status()?.bytes().await });
    }
    for response in requests.join_all().await {
        response?;
    }
    let share = 100.0 * slow.load(Relaxed) as f64 / f64::from(REQUESTS);
    println!("one instance of ten that takes 20 ms: {share:.2} % of {REQUESTS} requests, at 1,000 a second");
    Ok(())
}
