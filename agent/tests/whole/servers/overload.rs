//! Servers with more clients than they can serve at once.

use crate::support::cluster::{Agent, Cluster, until};
use futures_util::future::join_all;
use rlimit::Resource;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_large_writes_waits_at_its_agent_and_at_the_leader_and_none_is_refused() {
    let cluster = Cluster::new();
    let metrics = "-hcl=telemetry { prometheus_retention_time = \"1m\" }";
    let server = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1", metrics]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let client = cluster.agent(2, "c2", &[&format!("-retry-join={}", server.ip), metrics]);
    until("a write", async || cluster.put(&client, "/v1/kv/a", "").await.ok().filter(|(code, _)| *code == 200)).await;
    let value = "x".repeat(400_000);
    let metric = async |agent: &Agent, name: &str| {
        let (_, text) = cluster.get(agent, "/v1/agent/metrics?format=prometheus").await.unwrap();
        let prefix = format!("consul_lictor_queue_{name}{{class=\"write\"}} ");
        let line = text.lines().find_map(|line| line.strip_prefix(&prefix));
        line.unwrap_or_else(|| panic!("no {name} in {text}")).parse::<f64>().unwrap()
    };
    for agent in [&server, &client] {
        until("writes to wait", async || {
            for response in join_all((0..60).map(|_| cluster.put(agent, "/v1/kv/large", value.clone()))).await {
                assert_eq!(response.unwrap(), (200, "true".to_owned()));
            }
            (metric(agent, "delay_count").await > 0.0).then_some(())
        })
        .await;
        assert_eq!(metric(agent, "refused").await, 0.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_returns_while_clients_use_up_the_open_files_of_the_others() {
    let cluster = Cluster::new();
    let mut servers = cluster.three().await;
    let restarted = (cluster.leader(&servers).await + 1) % 3;
    servers[restarted].kill();
    let other = &servers[(restarted + 1) % 3];
    until("a write", async || cluster.put(other, "/v1/kv/new", "1").await.ok().filter(|(code, _)| *code == 200)).await;
    let mut clients = Vec::new();
    for server in [1, 2].map(|offset| &servers[(restarted + offset) % 3]) {
        rlimit::prlimit(server.pid().cast_signed(), Resource::NOFILE, Some((240, 240)), None).unwrap();
        // A connection that the server closes has found no file.
        until("the files to be used up", async || {
            for _ in 0..130 {
                clients.push(TcpStream::connect((server.ip, 8500)).await.unwrap());
            }
            server.log().contains("too many clients for 240 open files").then_some(())
        })
        .await;
    }
    servers[restarted].start();
    let has_write =
        async || cluster.get(&servers[restarted], "/v1/kv/new?stale").await.ok().filter(|(code, _)| *code == 200);
    until("the server to catch up", has_write).await;
}
