//! What a client agent holds of the catalog: it follows each change, and serves when all servers are gone.

use crate::support::cluster::{Agent, Cluster, until, write};
use crate::support::dig;
use crate::support::relay::relay;
use futures_util::future::join_all;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use hickory_proto::rr::rdata::opt::EdnsCode;
use serde_json::json;
use std::collections::BTreeMap;

const WEB: &str = "web.service.consul";

async fn register(cluster: &Cluster, server: &Agent, node: u8) {
    let service = json!({"Service": "web", "Port": 80});
    let body = json!({"Node": format!("n{node}"), "Address": format!("10.0.0.{node}"), "Service": service});
    let registered = cluster.put(server, "/v1/catalog/register", body.to_string()).await.unwrap();
    assert_eq!(registered, (200, "true".to_owned()));
}

/// Whether the response is marked as possibly stale.
fn is_stale(answer: &Message) -> bool {
    let edns = answer.edns.as_ref().expect("the client speaks EDNS");
    edns.option(EdnsCode::Unknown(15)).is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_service_is_found_through_the_death_of_all_servers_and_a_restart() {
    let cluster = Cluster::new();
    let mut servers = cluster.three().await;
    let mut client = cluster.client(4);
    let file = cluster.dir.join("strict.hcl");
    write(&file, "dns_config { allow_stale = false } http_config { use_cache = false }");
    let join = format!("-retry-join={}", cluster.ip(1));
    let strict = cluster.agent(5, "strict5", &[&join, &format!("-config-file={}", file.display())]);
    cluster.up(&client).await;
    cluster.up(&strict).await;
    register(&cluster, &servers[0], 1).await;
    let count = async |agent: &Agent| Some(dig::resolve(agent.ip, WEB, RecordType::A).await?.1.len());
    until("the service at the client agent", async || count(&client).await.filter(|found| *found == 1)).await;
    assert_eq!(count(&strict).await, Some(1), "it asks a majority");
    register(&cluster, &servers[0], 2).await;
    until("the second instance", async || count(&client).await.filter(|found| *found == 2)).await;
    let gone = json!({"Node": "n1"}).to_string();
    cluster.put(&servers[0], "/v1/catalog/deregister", gone).await.unwrap();
    until("the first instance to go", async || count(&client).await.filter(|found| *found == 1)).await;
    assert!(!is_stale(&dig::edns(client.ip, WEB, RecordType::A).await.unwrap()));
    let path = "/v1/health/service/web?cached";
    let cached = async |client: &Agent| cluster.http.get(client.url(path)).send().await.unwrap();
    until("a cached read", async || (cached(&client).await.headers().get("x-cache")? == "HIT").then_some(())).await;

    assert!(!cached(&strict).await.error_for_status().unwrap().headers().contains_key("x-cache"));

    servers.iter_mut().for_each(Agent::kill);
    for _ in 0..100 {
        assert_eq!(
            dig::resolve(client.ip, WEB, RecordType::A).await.unwrap(),
            (ResponseCode::NoError, vec!["10.0.0.2".to_owned()])
        );
    }
    let (code, _) =
        until("an answer without stale rows", async || dig::resolve(strict.ip, WEB, RecordType::A).await).await;
    assert_eq!(code, ResponseCode::ServFail);
    until("answers that are marked as stale", async || {
        is_stale(&dig::edns(client.ip, WEB, RecordType::A).await?).then_some(())
    })
    .await;
    assert!(cached(&client).await.text().await.unwrap().contains("10.0.0.2"));
    until("the figure of stale answers", async || {
        cluster.get(&client, "/v1/agent/metrics").await.ok()?.1.contains("dns.stale_queries").then_some(())
    })
    .await;

    client.signal(nix::sys::signal::Signal::SIGTERM);
    client.ended().await;
    client.start();
    let found = until("an answer after the restart", async || dig::resolve(client.ip, WEB, RecordType::A).await).await;
    assert_eq!(found, (ResponseCode::NoError, vec!["10.0.0.2".to_owned()]));

    servers.iter_mut().for_each(Agent::start);
    cluster.leader(&servers).await;
    register(&cluster, &servers[0], 3).await;
    until("the new instance", async || count(&client).await.filter(|found| *found == 2)).await;
    until("answers that are not stale", async || {
        (!is_stale(&dig::edns(client.ip, WEB, RecordType::A).await?)).then_some(())
    })
    .await;
}

/// The server port opens late, so that look-ups usually get a connection while the subscription is in its backoff.
#[tokio::test]
async fn a_large_service_arrives_over_a_slow_link() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "server1", &["-server", "-bootstrap", &format!("-advertise={}", cluster.ip(101))]);
    cluster.up(&server).await;
    relay(cluster.ip(101), server.ip, 8301, None).await;
    for node in 0..30 {
        let meta: BTreeMap<_, _> = (0..30).map(|key| (format!("k{key}"), format!("{node}-{key:0>500}"))).collect();
        let body =
            json!({"Node": format!("n{node}"), "Address": "10.0.0.1", "Service": {"Service": "web", "Meta": meta}});
        assert_eq!(cluster.put(&server, "/v1/catalog/register", body.to_string()).await.unwrap().0, 200);
    }
    let client = cluster.client(4);
    until("a failed connection", async || client.log().contains("No connection to a server").then_some(())).await;
    relay(cluster.ip(101), server.ip, 8300, Some(50_000)).await;
    let resolve =
        async || dig::resolve(client.ip, WEB, RecordType::A).await.filter(|(code, _)| *code != ResponseCode::ServFail);
    for answer in join_all((0..8).map(|_| until("the service", resolve))).await {
        assert_eq!(answer, (ResponseCode::NoError, vec!["10.0.0.1".to_owned()]));
    }
}

/// The number of TCP connections from an agent's address to any server port.
#[cfg(target_os = "linux")]
fn server_connections(agent: &Agent) -> usize {
    let source = format!("{:08X}:", u32::from_ne_bytes(agent.ip.octets()));
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let established = table.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let is_to_server = fields[1].starts_with(&source) && fields[2].ends_with(&format!(":{:04X}", 8300));
        (is_to_server && fields[3] == "01").then(|| (fields[1], fields[2]))
    });
    // The table repeats lines if other connections are opened while it is read.
    established.collect::<std::collections::BTreeSet<_>>().len()
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_at_rest_has_one_connection_and_opens_another_for_a_large_view() {
    let cluster = Cluster::new();
    let servers = cluster.three().await;
    let client = cluster.client(4);
    cluster.up(&client).await;
    // A second after its start, the agent examines every server once. That must not fall between the counts below.
    until("a connection to each server", async || (server_connections(&client) >= servers.len()).then_some(())).await;
    let meta = json!({"padding": "x".repeat(500)});
    for node in 0..100 {
        let service = json!({"Service": "web", "Port": 80, "Meta": meta});
        let body = json!({"Node": format!("n{node}"), "Address": "10.0.0.1", "Service": service});
        cluster.put(&servers[0], "/v1/catalog/register", body.to_string()).await.unwrap();
    }
    until("one connection", async || (server_connections(&client) == 1).then_some(())).await;
    let registered = cluster.put(&client, "/v1/agent/service/register", r#"{"Name": "db"}"#).await.unwrap();
    assert_eq!(registered.0, 200);
    until("db", async || dig::resolve(client.ip, "db.service.consul", RecordType::A).await?.1.pop()).await;
    assert_eq!(server_connections(&client), 1, "its own write and a small view");
    assert_eq!(dig::resolve(client.ip, WEB, RecordType::A).await.unwrap().1, ["10.0.0.1"]);
    assert_eq!(server_connections(&client), 2);
}
