//! Requests per second at the leader and at a client agent of a secure cluster (TLS, default deny) with three durable
//! servers: the first table of `docs/reference/measurements.md`. Needs `wrk` and `dnsperf`, and takes about three minutes.
//!
//! `cargo build --release && cargo run --release --example throughput [OTHER]`; with the path of another binary, such as Consul,
//! both take turns, and the output has a chart of their ratios.
#![expect(clippy::print_stdout, reason = "a program to watch")]

#[expect(dead_code, reason = "Consul has no `secure` command")]
mod secure;
#[expect(dead_code, reason = "only its load generators are needed")]
mod traffic;

use lictor_harness::cluster::{Agent, Cluster, Result, lictor, until};
use reqwest::Method;
use secure::SecureCluster;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;
use traffic::{median, number_after, run_tool, wrk};

const RUNS: usize = 3;
const MANAGEMENT_TOKEN: &str = "11111111-2222-4333-8444-555555555555";
/// The number of further nodes, and of services. Each service is on three of them.
const NAMES: usize = 500;
/// The time between two changes of a check, so that few responses can be reused.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// The policy of the token that the load uses.
const RULES: &str =
    r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "read" } key_prefix "" { policy = "write" }"#;

/// Lua expressions for the path and the body of request `n`. Each write must differ from the stored value, or it would
/// cost less: hence the time, and the changing port.
const KV_WRITE: &str = r#""/v1/kv/bench/" .. n % 5000, nil, string.format("%016d%016d", os.time(), n)"#;
const REGISTRATION: &str = r#""/v1/agent/service/register", nil,
    string.format('{"ID":"r%d","Name":"r","Port":%d}', n % 100, 1 + n % 60001)"#;

enum Load {
    Dns,
    /// These rotate through the names, while the catalog changes.
    RotatingDns,
    /// `@` stands for the number in a name.
    RotatingGet {
        path: &'static str,
    },
    Get {
        path: &'static str,
        connections: u32,
    },
    Put {
        lua: &'static str,
        connections: u32,
    },
}

const ROWS: [(&str, Load); 11] = [
    ("DNS SRV", Load::Dns),
    ("health of 3 instances", Load::Get { path: "/v1/health/service/web?passing", connections: 32 }),
    ("health of 100 instances", Load::Get { path: "/v1/health/service/big?passing", connections: 32 }),
    ("DNS SRV, changing", Load::RotatingDns),
    ("health of 3 instances, changing", Load::RotatingGet { path: "/v1/health/service/s@?passing" }),
    ("3 checks by a filter, changing", Load::RotatingGet { path: "/v1/health/state/any?filter=t@+in+ServiceTags" }),
    ("KV read", Load::Get { path: "/v1/kv/foo", connections: 32 }),
    ("KV read, 1 connection", Load::Get { path: "/v1/kv/foo", connections: 1 }),
    ("KV write, 64 connections", Load::Put { lua: KV_WRITE, connections: 64 }),
    ("KV write, 1 connection", Load::Put { lua: KV_WRITE, connections: 1 }),
    ("registration, 16 connections", Load::Put { lua: REGISTRATION, connections: 16 }),
];

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    for tool in ["wrk", "dnsperf"] {
        Command::new(tool).arg("-h").output().await.map_err(|error| format!("this benchmark needs {tool}: {error}"))?;
    }
    let programs = Vec::from_iter([lictor()?].into_iter().chain(std::env::args_os().nth(1).map(PathBuf::from)));
    let mut runs = vec![Vec::new(); programs.len()];
    for _ in 0..RUNS {
        for (program, runs) in programs.iter().zip(&mut runs) {
            runs.push(run(program).await.map_err(|error| format!("{}: {error}", program.display()))?);
        }
    }
    let columns = runs.iter().flat_map(|runs| {
        [0, 1]
            .map(|agent| Vec::from_iter((0..ROWS.len()).map(|row| median(runs.iter().map(|rates| rates[agent][row])))))
    });
    print_results(&Vec::from_iter(columns));
    Ok(())
}

/// Prints Markdown. Each program has two columns.
fn print_results(columns: &[Vec<f64>]) {
    let titles = &["At the leader", "At a client agent", "Other, leader", "Other, client agent"][..columns.len()];
    println!("| Requests per second | {} |\n|---|{}", titles.join(" | "), "--:|".repeat(columns.len()));
    for (row, (name, _)) in ROWS.iter().enumerate() {
        println!("| {name} |{}", String::from_iter(columns.iter().map(|rates| format!(" {:.0} |", rates[row]))));
    }
    if let [_, ours, _, theirs] = columns {
        let ratios = Vec::from_iter(ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs));
        let highest = ratios.iter().copied().fold(1.0, f64::max).ceil();
        println!("\n```mermaid\nxychart-beta horizontal\n    x-axis {:?}", ROWS.map(|(name, _)| name));
        println!("    y-axis \"Times the other's rate, at a client agent\" 0 --> {highest}\n    bar {ratios:.1?}\n```");
    }
}

/// Starts a new cluster, and returns the rates of all rows at its leader and at its client agent.
async fn run(program: &Path) -> Result<[Vec<f64>; 2]> {
    let secure = SecureCluster { cluster: Cluster::of(program.to_owned())?, token: MANAGEMENT_TOKEN.to_owned() };
    for command in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
        secure.command(command.split(' ').map(str::to_owned)).await?;
    }
    let servers = (1..=3).map(|host| secure.agent(host, "server")).collect::<Result<Vec<_>>>()?;
    let leader = &servers[secure.cluster.leader(&servers).await?];
    secure.wait(leader, "/v1/acl/tokens").await?;
    let client = secure.agent(4, "client")?;
    secure.wait(&client, "/v1/acl/policies").await?;
    let token = secure.populate(&client).await?;

    let mut rates = [Vec::new(), Vec::new()];
    for (agent, column) in [leader, &client].into_iter().zip(&mut rates) {
        secure.request(agent, Method::PUT, "/v1/agent/token/default", &json!({"Token": token})).await?;
        for (name, load) in &ROWS {
            let rate = secure.measure(agent, load, &token).await;
            column.push(rate.map_err(|error| format!("{name}, at {}: {error}", agent.name))?);
        }
    }
    Ok(rates)
}

impl SecureCluster {
    /// Uses the keys that Consul 1.7 and all later versions accept.
    fn agent(&self, host: u8, role: &str) -> Result<Agent> {
        let dir = &self.cluster.dir;
        let config = json!({
            "server": role == "server",
            "bootstrap_expect": if role == "server" { 3 } else { 0 },
            "retry_join": Vec::from_iter((1..host).map(|other| self.cluster.ip(other))),
            "retry_interval": "1s",
            "disable_update_check": true,
            "encrypt": "A".repeat(43) + "=",
            "ca_file": dir.join("consul-agent-ca.pem"),
            "cert_file": dir.join(format!("dc1-{role}-consul-0.pem")),
            "key_file": dir.join(format!("dc1-{role}-consul-0-key.pem")),
            "verify_incoming_rpc": true,
            "verify_outgoing": true,
            "verify_server_hostname": true,
            "primary_datacenter": "dc1",
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": self.token, "agent": self.token}},
        });
        let file = dir.join(format!("{host}.json"));
        std::fs::write(&file, config.to_string())?;
        self.cluster.agent(host, &format!("{role}{host}"), &[format!("-config-file={}", file.display())])
    }

    /// Creates what the load reads, and returns its token.
    async fn populate(&self, client: &Agent) -> Result<String> {
        let put = async |path: &str, body: Value| self.request(client, Method::PUT, path, &body).await;
        put("/v1/kv/foo", json!("a value")).await?;
        put("/v1/acl/policy", json!({"Name": "load", "Rules": RULES})).await?;
        let created: Value =
            serde_json::from_str(&put("/v1/acl/token", json!({"Policies": [{"Name": "load"}]})).await?)?;
        let token = created["SecretID"].as_str().ok_or("the new token has no secret")?;
        for node in 0..NAMES {
            for offset in 0..3 {
                put("/v1/catalog/register", instance(node, (node + offset) % NAMES, "passing")).await?;
            }
        }
        for (name, count) in [("web", 3), ("big", 100)] {
            for number in 0..count {
                let check = json!({"TTL": "1h", "Status": "passing"});
                let service =
                    json!({"ID": format!("{name}{number}"), "Name": name, "Port": 8000 + number, "Check": check});
                put("/v1/agent/service/register", service).await?;
            }
            // A token that may not read the instances would get an empty list with the status 200.
            let url = client.url(&format!("/v1/health/service/{name}?passing"));
            until(&format!("{count} instances of {name}"), async || {
                let response = self.cluster.http.get(&url).bearer_auth(token).send().await.ok()?;
                (response.json::<Vec<Value>>().await.ok()?.len() == count).then_some(())
            })
            .await?;
        }
        Ok(token.to_owned())
    }

    /// Changes checks until the load has ended.
    async fn while_changing(&self, agent: &Agent, load: impl Future<Output = Result<f64>>) -> Result<f64> {
        let mut load = std::pin::pin!(load);
        let mut step = 0;
        loop {
            if let Ok(rate) = tokio::time::timeout(CHANGE_INTERVAL, &mut load).await {
                return rate;
            }
            let node = step / 2 % NAMES;
            self.request(
                agent,
                Method::PUT,
                "/v1/catalog/register",
                &instance(node, node, ["warning", "passing"][step % 2]),
            )
            .await?;
            step += 1;
        }
    }

    async fn measure(&self, agent: &Agent, load: &Load, token: &str) -> Result<f64> {
        let input = self.cluster.dir.join("load-input").display().to_string();
        let header = format!("X-Consul-Token: {token}");
        let dns = async |names: String| {
            std::fs::write(&input, names)?;
            let target = ["-s", &agent.ip.to_string(), "-p8600", "-d", &input];
            // Two seconds would otherwise measure the first lookup of each name.
            dnsperf(&[&target[..], &["-n2", "-q10"]].concat()).await?;
            dnsperf(&[&target[..], &["-c8", "-q100", "-l2"]].concat()).await
        };
        let scripted = async |method: &str, lua: &str, connections: u32| {
            let script = format!("local n = 0\nfunction request() n = n + 1; return wrk.format('{method}', {lua}) end");
            std::fs::write(&input, script)?;
            wrk(&["-t1", "-d2s", &format!("-c{connections}"), "-H", &header, "-s", &input, &agent.url("/")]).await
        };
        match load {
            Load::Dns => dns("web.service.consul SRV\n".to_owned()).await,
            Load::RotatingDns => {
                self.while_changing(
                    agent,
                    dns((0..NAMES).map(|number| format!("s{number}.service.consul SRV\n")).collect()),
                )
                .await
            }
            Load::RotatingGet { path } => {
                self.while_changing(agent, scripted("GET", &format!("(('{path}'):gsub('@', n % {NAMES}))"), 32)).await
            }
            Load::Get { path, connections } => {
                wrk(&["-t1", "-d2s", &format!("-c{connections}"), "-H", &header, &agent.url(path)]).await
            }
            Load::Put { lua, connections } => scripted("PUT", lua, *connections).await,
        }
    }
}

fn instance(node: usize, service: usize, status: &str) -> Value {
    let name = format!("s{service}");
    json!({
        "Node": format!("m{node}"),
        "Address": format!("127.1.{}.{}", node / 250, node % 250 + 1),
        "Service": {"Service": name, "Port": 80, "Tags": [format!("t{service}")]},
        "Check": {"Name": name, "ServiceID": name, "Status": status},
    })
}

/// Runs `dnsperf`, and returns its responses per second. Fails unless all are NOERROR.
async fn dnsperf(args: &[&str]) -> Result<f64> {
    let report = run_tool("dnsperf", args).await?;
    // For example: `Response codes:  NOERROR 990 (99.00%), NXDOMAIN 10 (1.00%)`.
    let codes = report.lines().find_map(|line| line.trim().strip_prefix("Response codes:")).unwrap_or_default().trim();
    if !codes.starts_with("NOERROR") || codes.contains(',') {
        return Err(format!("expected only NOERROR responses, got {codes:?}").into());
    }
    number_after(&report, "Queries per second:")
}
