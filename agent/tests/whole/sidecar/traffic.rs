//! Requests through a sidecar in a production cluster, while instances and servers come and go.

use super::{Sidecar, states};
use crate::support::cluster::{Agent, LICTOR, lictor, until};
use crate::support::production::Secure;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use nix::sys::signal::kill;
use serde_json::json;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

pub(super) const RULES: &str = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;

/// Requests at a fixed rate: `LICTOR_RATE` a second, by default 200.
pub(super) struct Load {
    /// The body of each response, or why there was none.
    results: Arc<Mutex<Vec<Result<String, String>>>>,
    rate: u32,
    task: tokio::task::JoinHandle<()>,
}

impl Load {
    pub(super) fn start(http: reqwest::Client, url: String) -> Self {
        Self::repeat(http.get(url))
    }

    pub(super) fn repeat(request: reqwest::RequestBuilder) -> Self {
        let rate = std::env::var("LICTOR_RATE").map_or(200, |rate| rate.parse().unwrap());
        let results = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&results);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
            let mut requests = JoinSet::new();
            loop {
                ticks.tick().await;
                // Bounds the burst after a stall of this machine.
                while requests.len() >= 64 {
                    requests.join_next().await;
                }
                let request = request.try_clone().unwrap();
                let recorded = Arc::clone(&recorded);
                requests.spawn(async move {
                    let result = async { request.send().await?.error_for_status()?.text().await }.await;
                    recorded.lock().unwrap().push(result.map_err(|error| format!("{error:?}")));
                });
            }
        });
        Self { results, rate, task }
    }

    /// Waits until a second's worth of requests reach exactly these instances. No request may have failed so far.
    pub(super) async fn reaches(&self, secure: &Secure, hosts: &[u8]) {
        let expected: BTreeSet<String> = hosts.iter().map(|host| secure.cluster.ip(*host).to_string()).collect();
        let mut start = self.results.lock().unwrap().len();
        until(&format!("requests at exactly {expected:?}"), async || {
            let results = self.results.lock().unwrap();
            let failures: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
            assert!(failures.is_empty(), "{} of {} requests failed: {}", failures.len(), results.len(), failures[0]);
            let batch = results.get(start..start + self.rate as usize)?;
            start = results.len();
            let host = |body: &String| body.trim().trim_matches('"').trim_end_matches(":8300").to_owned();
            (batch.iter().flatten().map(host).collect::<BTreeSet<_>>() == expected).then_some(())
        })
        .await;
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// An instance of `web`. Its program is a development agent, whose `/v1/status/leader` is its own address.
fn web(secure: &Secure, agent_flags: &str, token: &str, host: u8) -> Sidecar {
    let ip = secure.cluster.ip(host);
    let flags = format!("{agent_flags} -token={token} -name=web -address={ip} -port=8500 -drain=2s -check-interval=1s");
    let program = format!("echo $$; exec \"$0\" agent -dev -bind={ip} -client={ip} -log-level=error");
    Sidecar::start(&secure.cluster, &flags, &["sh", "-c", &program, LICTOR])
}

pub(super) fn at(agent: &Agent) -> String {
    format!("-http-addr={}:8500", agent.ip)
}

pub(super) async fn web_becomes(secure: &Secure, expected: &[&str]) {
    let states = async || states(&secure.cluster, &secure.servers[0], &secure.root, "web").await;
    until(&format!("web as {expected:?}"), async || (states().await == expected).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_during_a_crash_a_deploy_a_drain_and_the_loss_of_all_servers() {
    let mut secure = Secure::new(3).await;
    let node_a = secure.client(11, "a").await;
    let node_b = secure.client(12, "b").await;
    let writer = secure.service_token("web").await;
    let reader = secure.token("reader", RULES).await;
    let uncached = secure.token("uncached", r#"service "web" { policy = "write" }"#).await;
    let mut instances: VecDeque<Sidecar> = (21..=23).map(|host| web(&secure, &at(&node_a), &writer, host)).collect();
    web_becomes(&secure, &["passing"; 3]).await;
    let ip = secure.cluster.ip(20);
    let flags =
        format!("{} -token={reader} -upstream-bind={ip} -http-upstream=web:9000 -metrics={ip}:9100", at(&node_b));
    let balancer = Sidecar::start(&secure.cluster, &flags, &["sh", "-c", "echo ready; exec cat"]);
    balancer.prints("ready").await;
    let load = Load::start(secure.cluster.http.clone(), format!("http://{ip}:9000/v1/status/leader"));
    load.reaches(&secure, &[21, 22, 23]).await;

    kill(instances[0].program(), SIGKILL).unwrap();
    assert_eq!(instances[0].exit_code().await, 128 + 9);
    load.reaches(&secure, &[22, 23]).await;
    instances[0] = web(&secure, &at(&node_a), &writer, 21);

    for (host, node) in [(24, &node_a), (25, &node_b), (26, &node_b)] {
        instances.push_back(web(&secure, &at(node), &writer, host));
        web_becomes(&secure, &["passing"; 4]).await;
        let mut old = instances.pop_front().unwrap();
        old.signal(SIGTERM);
        old.exit_code().await;
    }
    load.reaches(&secure, &[24, 25, 26]).await;

    let token = format!("-token={}", secure.root);
    for (flag, hosts) in [("-min-available=2", &[25, 26][..]), ("-undo", &[24, 25, 26])] {
        let (code, _, error) = tokio::task::block_in_place(|| lictor(Some(&node_a), &["drain", "-node", flag, &token]));
        assert_eq!(code, 0, "{error}");
        load.reaches(&secure, hosts).await;
    }

    secure.servers.iter_mut().for_each(Agent::kill);
    until("a failed lookup", async || {
        let metrics = secure.cluster.http.get(format!("http://{ip}:9100/metrics")).send().await.unwrap();
        metrics.text().await.unwrap().contains("_discovery_up{upstream=\"web\",port=\"9000\"} 0").then_some(())
    })
    .await;
    load.reaches(&secure, &[24, 25, 26]).await;
    kill(instances[0].program(), SIGKILL).unwrap();
    load.reaches(&secure, &[25, 26]).await;

    // Without servers, an agent denies a token that it has not cached. That must not keep a program from starting.
    let late = web(&secure, &at(&node_b), &uncached, 27);
    late.prints("\n").await;
    secure.servers.iter_mut().for_each(Agent::start);
    load.reaches(&secure, &[25, 26, 27]).await;
    println!("{} requests, none failed", load.results.lock().unwrap().len());
}

#[tokio::test]
async fn a_refused_token_is_reported_with_the_missing_rule() {
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let writer = secure.service_token("web").await;
    secure.put(&agent, &writer, "/v1/agent/service/register", json!({"Name": "web", "Port": 80})).await;
    web_becomes(&secure, &["passing"]).await;
    let bind = format!("-upstream-bind={}", secure.cluster.ip(20));
    for (token, flags, expected) in [
        ("00000000-1111-2222-3333-444444444444", "-name=api", "ACL not found"),
        (&writer, "-name=api", r#"the rule service "api" { policy = "write" }"#),
        (&writer, "-name=web -upstream=db:9000", r#"the rule service "db" { policy = "read" }"#),
        (&writer, "-upstream=web:9000", r#"the rule node_prefix "" { policy = "read" }"#),
    ] {
        let flags = format!("{} -token={token} {bind} {flags}", at(&agent));
        let mut sidecar = Sidecar::start(&secure.cluster, &flags, &["echo", "started"]);
        assert_eq!(sidecar.exit_code().await, 1, "{flags}");
        let error = sidecar.stderr();
        assert!(error.contains(expected) && error.lines().count() == 1, "{flags}: {error}");
        assert_eq!(sidecar.stdout(), "");
    }
    web_becomes(&secure, &["passing"]).await;
}

#[tokio::test]
async fn an_embedded_agent_joins_by_invitation_and_leaves_with_the_program() {
    let secure = Secure::new(1).await;
    let writer = secure.service_token("web").await;
    let (_, line, _) =
        lictor(None, &["secure", "join-token", "-node=pod", &format!("-folder={}", secure.folder.display())]);
    let invitation = line.split_whitespace().last().unwrap();
    let ip = secure.cluster.ip(11);
    // The second start uses what the first has stored.
    for _ in 0..2 {
        let mut sidecar = web(&secure, &format!("{invitation} -data-dir=pod -bind={ip} -client={ip}"), &writer, 21);
        web_becomes(&secure, &["passing"]).await;
        sidecar.signal(SIGTERM);
        sidecar.exit_code().await;
        web_becomes(&secure, &[]).await;
        let members = async || secure.admin_request("GET", "/v1/catalog/nodes", json!(null)).await;
        until("the node's removal", async || (!members().await.contains("pod")).then_some(())).await;
    }
}

#[tokio::test]
async fn a_plain_balancer_prefers_the_zone_of_its_agent() {
    let cluster = crate::support::cluster::Cluster::new();
    let agents: Vec<Agent> = (1..=3).map(|host| cluster.agent(host, &format!("n{host}"), &["-dev"])).collect();
    for agent in &agents {
        cluster.up(agent).await;
    }
    for (agent, zone, tag) in [(&agents[0], "b", "v2"), (&agents[1], "a", "v2"), (&agents[2], "a", "v1")] {
        let service = json!({"ID": agent.name, "Name": "web", "Address": agent.ip.to_string(), "Port": 8500,
            "Tags": [tag], "Locality": {"Region": "r", "Zone": zone}});
        assert_eq!(cluster.put(&agents[0], "/v1/agent/service/register", service.to_string()).await.unwrap().0, 200);
    }
    let ip = cluster.ip(9);
    let mut command = std::process::Command::new(LICTOR);
    command.args(["sidecar", "-upstream=v2.web:9000", r#"-hcl=locality { region = "r" zone = "a" }"#]);
    command.args(["join", "bind", "client", "upstream-bind"].map(|flag| match flag {
        "join" => format!("-join={}", agents[0].ip),
        _ => format!("-{flag}={ip}"),
    }));
    let mut sidecar = Sidecar::spawn(&cluster, command);
    let mut in_a_row = 0;
    until("only the instance with the tag in the own zone", async || {
        let request = cluster.http.get(format!("http://{ip}:9000/v1/status/leader")).header("connection", "close");
        let body = request.send().await.ok()?.text().await.ok()?;
        in_a_row = if body.contains(&format!("{}:", agents[1].ip)) { in_a_row + 1 } else { 0 };
        (in_a_row == 30).then_some(())
    })
    .await;
    sidecar.signal(SIGTERM);
    assert_eq!(sidecar.exit_code().await, 0);
    let names = std::fs::read_dir(&cluster.dir).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(
        !names.into_iter().any(|name| name.to_string_lossy().starts_with("lictor-sidecar-")),
        "its data is removed"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_change_among_2000_instances_costs_less_than_10_kb() {
    let rules = format!(r#"{RULES} service_prefix "app" {{ policy = "write" }}"#);
    let mut secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let reader = secure.token("reader", &rules).await;
    secure
        .put(&agent, &secure.root, "/v1/catalog/register", json!({"Node": "n", "Address": secure.cluster.ip(30)}))
        .await;
    let operation = |verb, port: u16| json!({"Service": {"Verb": verb, "Node": "n", "Service": {"ID": port.to_string(), "Service": "web", "Port": port, "Connect": {"Native": true}}}});
    for first in (1..=2000).step_by(50) {
        secure
            .put(&agent, &secure.root, "/v1/txn", (first..first + 50).map(|port| operation("set", port)).collect())
            .await;
    }
    let ip = secure.cluster.ip(20);
    let target = (agent.ip, 8500);
    let bytes = Arc::new(AtomicUsize::new(0));
    let relay = TcpListener::bind((ip, 8500)).await.unwrap();
    let counter = Arc::clone(&bytes);
    tokio::spawn(async move {
        loop {
            let near = relay.accept().await.unwrap().0.into_split();
            let far = TcpStream::connect(target).await.unwrap().into_split();
            for (mut source, mut sink) in [(near.0, far.1), (far.0, near.1)] {
                let counter = Arc::clone(&counter);
                let mut buffer = vec![0; 65_536];
                tokio::spawn(async move {
                    while let Ok(count @ 1..) = source.read(&mut buffer).await {
                        counter.fetch_add(count, Relaxed);
                        let _ = sink.write_all(&buffer[..count]).await;
                    }
                });
            }
        }
    });
    let flags = format!("-http-addr={ip}:8500 -token={reader} -zone=a -upstream-bind={ip} -upstream=web:9000");
    let in_mesh = format!("{flags} -connect -name=app -address={ip} -port=8080 -check=none");
    for (flags, deleted) in [(&in_mesh, 0), (&flags, 5)] {
        let sidecar = Sidecar::start(&secure.cluster, flags, &[]);
        sidecar.logs(&format!("count={}", 2000 - deleted)).await;
        let before = bytes.load(Relaxed);
        for port in deleted + 1..=deleted + 5 {
            secure.put(&agent, &secure.root, "/v1/txn", json!([operation("delete", port)])).await;
            sidecar.logs(&format!("count={}", 2000 - port)).await;
        }
        let cost = (bytes.load(Relaxed) - before) / 5;
        println!("{cost} bytes for each change");
        assert!(cost < 10_000);
    }
    secure.servers[0].kill();
    Sidecar::start(&secure.cluster, &flags, &[]).logs("count=1990").await;
}

#[tokio::test]
async fn a_new_token_applies_to_an_upstream_that_does_not_change() {
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let ip = secure.cluster.ip(20);
    for (node, host) in [("one", 30), ("two", 31)] {
        let instance =
            json!({"Node": node, "Address": secure.cluster.ip(host), "Service": {"Service": "web", "Port": 80}});
        secure.put(&agent, &secure.root, "/v1/catalog/register", instance).await;
    }
    let file = secure.cluster.dir.join("token");
    std::fs::write(&file, secure.token("one", &RULES.replace(r#"node_prefix """#, r#"node "one""#)).await).unwrap();
    let flags = format!(
        "-http-addr={}:8500 -token-file={} -zone=a -upstream-bind={ip} -upstream=web:9000",
        agent.ip,
        file.display()
    );
    let sidecar = Sidecar::start(&secure.cluster, &flags, &[]);
    sidecar.logs("count=1").await;
    std::fs::write(&file, secure.token("all", RULES).await).unwrap();
    sidecar.logs("count=2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_with_a_dot_is_a_service_once_that_exists_and_a_tag_before() {
    let secure = Secure::new(1).await;
    let ip = secure.cluster.ip(20);
    let register = async |name: &str| {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let service = json!({"Service": name, "Tags": ["user"], "Port": listener.local_addr().unwrap().port()});
        secure
            .admin_request("PUT", "/v1/catalog/register", json!({"Node": "a", "Address": ip, "Service": service}))
            .await;
        listener
    };
    let reaches = async |listener: &TcpListener, port: u16| {
        until("a connection at the instance", async || {
            let _client = TcpStream::connect((ip, port)).await.ok()?;
            tokio::time::timeout(Duration::from_millis(200), listener.accept()).await.ok()?.ok()
        })
        .await;
    };
    let balancer = |token: &str, port: u16| {
        let flags = format!("{} -token={token} -upstream-bind={ip} -upstream=user.rpc:{port}", at(&secure.servers[0]));
        Sidecar::start(&secure.cluster, &flags, &["cat"])
    };
    let tagged = register("rpc").await;
    let _early = balancer(&secure.root, 9000);
    reaches(&tagged, 9000).await;
    let dotted = register("user.rpc").await;
    reaches(&dotted, 9000).await;

    drop(dotted);
    let dotted = register("user.rpc").await;
    let _narrow = balancer(&secure.token("narrow", &RULES.replace("web", "user.rpc")).await, 9001);
    reaches(&dotted, 9001).await;
}
