//! Requests per second at the leader and at a client agent of a secure cluster (TLS, default deny) with three durable
//! servers: the first table of `docs/performance.md`. Needs `wrk` and `dnsperf`, and takes about three minutes.
//!
//! `cargo build --release && cargo run --release --example throughput`
#![expect(clippy::print_stdout, reason = "a program to watch")]

mod secure;
#[expect(dead_code, reason = "only its load generators are needed")]
mod traffic;

use lictor_harness::cluster::{Agent, Result, until};
use reqwest::Method;
use secure::SecureCluster;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::process::Command;
use traffic::{median, number_after, run_tool, wrk};

const RUNS: usize = 3;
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
    ("DNS SRV over UDP, with `dnsperf -c 8 -q 100`", Load::Dns),
    ("health of 3 instances, 32 connections", Load::Get { path: "/v1/health/service/web?passing", connections: 32 }),
    ("health of 100 instances, 32 connections", Load::Get { path: "/v1/health/service/big?passing", connections: 32 }),
    ("DNS SRV, changing", Load::RotatingDns),
    ("health of 3 instances, changing", Load::RotatingGet { path: "/v1/health/service/s@?passing" }),
    (
        "3 of all checks by a filter on their tags, changing",
        Load::RotatingGet { path: "/v1/health/state/any?filter=t@+in+ServiceTags" },
    ),
    ("KV read, 32 connections", Load::Get { path: "/v1/kv/foo", connections: 32 }),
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
    let mut runs = Vec::new();
    for _ in 0..RUNS {
        runs.push(run().await?);
    }
    println!("| Requests per second | At the leader | At the client agent |\n|---|--:|--:|");
    for (row, (name, _)) in ROWS.iter().enumerate() {
        let rate = |column: usize| median(runs.iter().map(|rates| rates[column][row]));
        println!("| {name} | {:.0} | {:.0} |", rate(0), rate(1));
    }
    Ok(())
}

/// Starts a new cluster, and returns the rates of all rows at its leader and at its client agent.
async fn run() -> Result<[Vec<f64>; 2]> {
    let mut secure = SecureCluster::new()?;
    let addresses = (1..=3).map(|host| format!("-server={}", secure.cluster.ip(host)));
    secure.secure(["init".to_owned()].into_iter().chain(addresses)).await?;
    secure.read_token()?;
    let servers = (1..=3).map(|host| secure.agent(host, &format!("server{host}"), &format!("secure/server{host}")));
    let servers = servers.collect::<Result<Vec<_>>>()?;
    let leader = &servers[secure.cluster.leader(&servers).await?];
    secure.wait(leader, "/v1/acl/tokens").await?;
    let client = secure.agent(4, "client", &secure.invite("client", "dc1").await?)?;
    secure.wait(&client, "/v1/acl/policies").await?;
    let token = secure.populate(&client).await?;

    let mut rates = [Vec::new(), Vec::new()];
    for (agent, column) in [leader, &client].into_iter().zip(&mut rates) {
        secure.request(agent, Method::PUT, "/v1/agent/token/dns", &json!({"Token": token})).await?;
        for (name, load) in &ROWS {
            let rate = secure.measure(agent, load, &token).await;
            column.push(rate.map_err(|error| format!("{name}, at {}: {error}", agent.name))?);
        }
    }
    Ok(rates)
}

impl SecureCluster {
    fn agent(&self, host: u8, name: &str, dir: &str) -> Result<Agent> {
        self.cluster.agent(host, name, &[format!("-config-dir={}", self.cluster.dir.join(dir).display())])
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
            dnsperf(&["-s", &agent.ip.to_string(), "-p8600", "-d", &input, "-c8", "-q100", "-l2"]).await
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
