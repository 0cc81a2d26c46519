//! Compares `lictor gateway` with HAProxy, nginx, Caddy, Traefik and Envoy, and with two floors on lictor's libraries.
//! Each ends TLS with the same certificate and X25519, routes one host to the same instance, and sets the `X-Forwarded-*`
//! headers. Needs Linux, `h2load` and a limit of 20,000 open files. A proxy that is not installed is left out.
//!
//! `cargo build --release && cargo run --release --example gateway [ROUNDS]`; by default 5 rounds, in which all take turns.
//! `LOADS` and `PROXIES` select by parts of the names, with commas between them.
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

mod floors;
mod instance;
mod loads;
mod rivals;
#[expect(dead_code, reason = "the other benchmarks use the rest")]
#[path = "../traffic.rs"]
mod traffic;

use lictor_harness::cluster::{Agent, Cluster, Result, lictor, until};
use loads::{LOADS, h2load};
use rustls::crypto::{CryptoProvider, ring};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::process::Command;
use traffic::{Process, median, run_tool};

const PORT: u16 = 8443;
const HOSTS: usize = 2000;
const IDLE: usize = 3000;
const CA: &str = "consul-agent-ca.pem";
const CHAIN: &str = "dc1-server-consul-0.pem";
const KEY: &str = "dc1-server-consul-0-key.pem";
/// The gateways: the name, the number of hosts, the service, and the flags.
const GATEWAYS: [(&str, usize, &str, &str); 4] = [
    ("lictor", 10, "web", "-threads=1"),
    ("lictor, 2,000 hosts", HOSTS, "web", "-threads=1"),
    ("lictor, 2 threads", 10, "web", "-threads=2"),
    ("lictor, -connect", 10, "meshed", "-threads=1 -connect"),
];

struct Proxy {
    name: &'static str,
    ip: Ipv4Addr,
    process: Process,
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "the other proxies have no post-quantum key exchange either")]
    let provider = ring::default_provider();
    Arc::new(CryptoProvider { kx_groups: vec![ring::kx_group::X25519], ..provider })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["relay", address, instance] => floors::relay(address.parse()?, instance.parse()?).await,
        ["proxy", address, instance] => floors::proxy(address.parse()?, instance.parse()?).await,
        [] => run(5).await,
        [rounds] => run(rounds.parse::<NonZeroUsize>()?.get()).await,
        _ => Err("usage: gateway [ROUNDS]".into()),
    }
}

fn is_selected(variable: &str, name: &str) -> bool {
    std::env::var(variable).ok().is_none_or(|parts| parts.split(',').any(|part| name.contains(part)))
}

async fn run(rounds: usize) -> Result<()> {
    let cluster = Cluster::new()?;
    std::env::set_current_dir(&cluster.dir)?;
    let program = lictor()?.display().to_string();
    run_tool(&program, &["tls", "ca", "create"]).await?;
    run_tool(&program, &["tls", "cert", "create", "-server"]).await?;
    loads::write_bodies()?;

    let agent = cluster.agent(1, "dev", &["-dev".to_owned()])?;
    cluster.leader(std::slice::from_ref(&agent)).await?;
    let _sidecars = start_services(&cluster, &agent).await?;
    let proxies = start_proxies(&cluster, &agent).await?;

    // First, since a process reuses the memory of earlier loads.
    if is_selected("LOADS", "idle") {
        compare("memory of an idle connection", "KiB", &proxies, 1, idle_memory).await;
    }
    for (name, load) in LOADS.iter().filter(|(name, _)| is_selected("LOADS", name)) {
        let cost = async |proxy: &Proxy| {
            let before = proxy.process.cpu_seconds()?;
            let count = load.run(proxy.ip).await?;
            Ok((proxy.process.cpu_seconds()? - before) * 1e6 / count)
        };
        compare(&format!("CPU time of {name}"), "µs", &proxies, rounds, cost).await;
    }
    if is_selected("LOADS", "percentile") {
        let latency = async |proxy: &Proxy| loads::latency(proxy.ip).await;
        compare("99th percentile of a page, at half of the highest rate", "µs", &proxies, rounds, latency).await;
    }

    if let Some(large) = proxies.iter().find(|proxy| proxy.name == GATEWAYS[1].0) {
        let begun = Instant::now();
        publish(&cluster, &agent, large.ip, "new.localhost", "web").await?;
        until("the new host", async || h2load(large.ip, "new.localhost", "-n1", &[], "/").await.ok()).await?;
        println!("a change among {HOSTS} hosts applies after {:.0?}", begun.elapsed());
    }
    Ok(())
}

/// Prints each proxy's median, and the first proxy's share of it with the range of the rounds.
async fn compare(
    title: &str,
    unit: &str,
    proxies: &[Proxy],
    rounds: usize,
    measure: impl AsyncFn(&Proxy) -> Result<f64>,
) {
    println!("{title}:");
    let mut values = vec![Vec::new(); proxies.len()];
    for _ in 0..rounds {
        for (proxy, values) in proxies.iter().zip(&mut values) {
            values.push(measure(proxy).await.unwrap_or_else(|error| {
                println!("  {} has failed: {error}", proxy.name);
                f64::NAN
            }));
        }
    }
    for (proxy, own) in proxies.iter().zip(&values) {
        let mut ratios = Vec::from_iter(values[0].iter().zip(own).map(|(first, own)| first / own));
        ratios.sort_by(f64::total_cmp);
        let [lowest, middle, highest] = [0, rounds / 2, rounds - 1].map(|position| ratios[position]);
        let value = median(own.iter().copied());
        println!(
            "  {:<20} {value:>9.1} {unit}; lictor takes {middle:.2} of that ({lowest:.2} to {highest:.2})",
            proxy.name
        );
    }
}

/// The growth by further idle connections. The first ones also fill the caches and pools of a process.
async fn idle_memory(proxy: &Proxy) -> Result<f64> {
    let _first = loads::open_idle(proxy.ip, IDLE / 3).await?;
    let before = proxy.process.resident_mib()?;
    let _further = loads::open_idle(proxy.ip, IDLE).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok((proxy.process.resident_mib()? - before) * 1024.0 / IDLE as f64)
}

/// Registers the instance for HTTP and for gRPC, each once directly and once behind a sidecar, which it returns.
async fn start_services(cluster: &Cluster, agent: &Agent) -> Result<Vec<Process>> {
    let ip = cluster.ip(11);
    instance::start((ip, 8080).into())?;
    let mut sidecars = Vec::new();
    for (port, suffix, protocol) in [(21000, "", "http"), (21001, "-rpc", "grpc")] {
        let direct = format!("web{suffix}");
        let meshed = format!("meshed{suffix}");
        for name in [&direct, &meshed] {
            write(cluster, agent, json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})).await?;
        }
        let proxy = json!({"Port": port, "Proxy": {"LocalServiceAddress": ip, "Config": {"bind_address": ip}}});
        let service = |name| json!({"Name": name, "Address": ip, "Port": 8080});
        let mut behind_sidecar = service(&meshed);
        behind_sidecar["Connect"] = json!({"SidecarService": proxy});
        for service in [service(&direct), behind_sidecar] {
            cluster.put(agent, "/v1/agent/service/register", service.to_string()).await?;
        }
        let flags = format!("connect proxy -http-addr={}:8500 -sidecar-for={meshed}", agent.ip);
        sidecars.push(Process::start(Command::new(lictor()?).args(flags.split(' ')))?);
    }
    Ok(sidecars)
}

async fn start_proxies(cluster: &Cluster, agent: &Agent) -> Result<Vec<Proxy>> {
    let certificate =
        json!({"Kind": "file-system-certificate", "Name": "own", "Certificate": CHAIN, "PrivateKey": KEY});
    write(cluster, agent, certificate).await?;
    let tls = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "own"}]});
    let listeners = json!([{"Name": "https", "Port": PORT, "Protocol": "http", "TLS": tls}]);

    let mut proxies = Vec::new();
    for (host, (name, hosts, service, flags)) in (20..).zip(GATEWAYS) {
        if !proxies.is_empty() && !is_selected("PROXIES", name) {
            continue;
        }
        let ip = cluster.ip(host);
        write(cluster, agent, json!({"Kind": "api-gateway", "Name": gateway_name(ip), "Listeners": listeners})).await?;
        for host in (1..hosts).map(|number| format!("host{number}.example")).chain(["localhost".to_owned()]) {
            publish(cluster, agent, ip, &host, service).await?;
        }
        let flags =
            format!("-gateway={} -http-addr={}:8500 -bind={ip} -max-buffered=512 {flags}", gateway_name(ip), agent.ip);
        proxies.push(start(name, ip, &format!("{} gateway run {flags}", lictor()?.display())).await?);
    }

    for (host, (name, command)) in (30..).zip(rivals::RIVALS).filter(|(_, (name, _))| is_selected("PROXIES", name)) {
        let ip = cluster.ip(host);
        match start(name, ip, &command(&cluster.dir.display().to_string(), ip, cluster.ip(11))?).await {
            Ok(proxy) => proxies.push(proxy),
            Err(error) => println!("{name} is left out: {error}"),
        }
    }
    Ok(proxies)
}

async fn start(name: &'static str, ip: Ipv4Addr, command: &str) -> Result<Proxy> {
    let mut words = command.split(' ');
    let mut program = Command::new(words.next().unwrap_or_default());
    program.args(words).envs([("GOMAXPROCS", "1"), ("HOME", ".")]).stdout(std::process::Stdio::null());
    let process = Process::start(&mut program)?;
    until("a response", async || h2load(ip, "localhost", "-n1", &[], "/").await.ok()).await?;
    Ok(Proxy { name, ip, process })
}

async fn write(cluster: &Cluster, agent: &Agent, entry: Value) -> Result<()> {
    cluster.put(agent, "/v1/config", entry.to_string()).await.map(drop)
}

fn gateway_name(ip: Ipv4Addr) -> String {
    format!("edge{}", ip.octets()[3])
}

/// Adds a host to the gateway at this address.
async fn publish(cluster: &Cluster, agent: &Agent, ip: Ipv4Addr, host: &str, service: &str) -> Result<()> {
    let gateway = gateway_name(ip);
    let grpc = json!([{"Path": {"Match": "exact", "Value": instance::GRPC_PATH}}]);
    let rules =
        json!([{"Matches": grpc, "Services": [{"Name": format!("{service}-rpc")}]}, {"Services": [{"Name": service}]}]);
    let name = format!("{gateway}-{host}");
    let route = json!({"Kind": "http-route", "Name": name, "Parents": [{"Name": gateway}], "Hostnames": [host], "Rules": rules});
    write(cluster, agent, route).await
}
