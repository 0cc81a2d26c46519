//! Compares the built-in proxy of the mesh with Envoy. Each carries requests through a pair of proxies with one thread
//! each, with mutual TLS and an intention. Needs Linux, `wrk`, and Envoy in `ENVOY` or on the `PATH`.
//!
//! `cargo build --release && cargo run --release --example mesh [PAIRS]`; by default 5 pairs of 3 s each.
#![expect(clippy::print_stdout, reason = "a program to watch")]

mod traffic;

use lictor_harness::cluster::{Agent, Cluster, Result, lictor, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::process::Command;
use traffic::{Process, exchange, measure, median, serve};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let pairs: usize = std::env::args().nth(1).map_or(Ok(5), |pairs| pairs.parse())?;
    if pairs == 0 {
        return Err("usage: mesh [PAIRS]".into());
    }
    let cluster = Cluster::new()?;
    let agent = cluster.agent(1, "dev", &["-dev".to_owned()])?;
    cluster.leader(std::slice::from_ref(&agent)).await?;
    serve((cluster.ip(2), 8080).into(), Duration::ZERO).await?;
    for (protocol, host) in [("tcp", 10), ("http", 20)] {
        let ours = Route::start(&cluster, &agent, "proxy", protocol, host).await?;
        let theirs = Route::start(&cluster, &agent, "envoy", protocol, host + 2).await?;
        let mut runs = Vec::new();
        for _ in 0..pairs {
            runs.push([ours.measure().await?, theirs.measure().await?]);
        }
        for (side, (name, route)) in [("built-in", &ours), ("Envoy", &theirs)].into_iter().enumerate() {
            println!(
                "{protocol}, {name}: {:.0}/s, {:.1} µs of CPU each; {:.1} MiB at the client, {:.1} MiB at the server",
                median(runs.iter().map(|run| run[side].0)),
                median(runs.iter().map(|run| run[side].1)),
                route.client.resident_mib()?,
                route.server.resident_mib()?,
            );
        }
        let ratio = median(runs.iter().map(|[ours, theirs]| 100.0 * ours.0 / theirs.0));
        println!("{protocol}: median ratio of the rates {ratio:.0} %");
    }
    Ok(())
}

/// The proxies of a client and of its upstream.
struct Route {
    client: Process,
    server: Process,
    entrance: SocketAddr,
}

impl Route {
    /// `command` is that of `lictor connect`. It uses the hosts `host` and `host + 1`.
    async fn start(cluster: &Cluster, agent: &Agent, command: &str, protocol: &str, host: u8) -> Result<Self> {
        let client = format!("client{host}");
        let server = format!("server{host}");
        let source = match protocol {
            "tcp" => json!({"Name": client, "Action": "allow"}),
            _ => json!({"Name": client, "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]}),
        };
        for entry in [
            json!({"Kind": "service-defaults", "Name": server, "Protocol": protocol}),
            json!({"Kind": "service-intentions", "Name": server, "Sources": [source, {"Name": "*", "Action": "deny"}]}),
        ] {
            // A new leader may refuse its first writes.
            until("a config entry", async || cluster.put(agent, "/v1/config", entry.to_string()).await.ok()).await?;
        }
        let start = async |name: &str, host: u8, proxy: Value| {
            let sidecar = json!({"Proxy": proxy, "Check": {"Name": "alias", "AliasService": name}});
            let address = cluster.ip(host);
            let service =
                json!({"Name": name, "Address": address, "Port": 8080, "Connect": {"SidecarService": sidecar}});
            cluster.put(agent, "/v1/agent/service/register", service.to_string()).await?;
            let mut process = Command::new(lictor()?);
            process.args(["connect", command, &format!("-http-addr={}:8500", agent.ip), "-sidecar-for", name]);
            if command == "envoy" {
                process.args(std::env::var("ENVOY").map(|path| format!("-envoy-binary={path}")));
                process.args([format!("-grpc-addr={}:8502", agent.ip), format!("-admin-bind={address}:19000")]);
                process.args(["-ignore-envoy-compatibility", "--", "--concurrency", "1"]);
            }
            Process::start(&mut process)
        };
        let entrance = SocketAddr::from((cluster.ip(host), 9000));
        let upstream = json!({"DestinationName": server, "LocalBindAddress": entrance.ip(), "LocalBindPort": 9000});
        let route = Self {
            server: start(&server, host + 1, json!({"LocalServiceAddress": cluster.ip(2)})).await?,
            client: start(&client, host, json!({"Upstreams": [upstream]})).await?,
            entrance,
        };
        until(&format!("a response through lictor connect {command}"), async || exchange(entrance).await.ok()).await?;
        Ok(route)
    }

    async fn measure(&self) -> Result<(f64, f64)> {
        measure(self.entrance, &[&self.client, &self.server]).await
    }
}
