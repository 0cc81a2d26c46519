//! A service that is large enough for deltas and for evaluation off the hub, in a production cluster.

use crate::support::cluster::{Agent, Cluster, until};
use crate::support::dig;
use crate::support::production::Secure;
use flate2::read::GzDecoder;
use serde_json::{Value, json};

const NODES: u16 = 400;

fn node(number: u16) -> String {
    format!("m{number:03}")
}

fn check(number: u16, status: &str) -> Value {
    let check = json!({"Node": node(number), "CheckID": "up", "Name": "up", "ServiceID": "web", "Status": status});
    json!({"Check": {"Verb": "set", "Check": check}})
}

/// Every hundredth instance has a tag, so that DNS can list those.
fn instance(number: u16) -> [Value; 3] {
    let tag = if number.is_multiple_of(100) { "few" } else { "many" };
    let service = json!({"ID": "web", "Service": "web", "Port": 7000 + number, "Tags": [tag]});
    [
        json!({"Node": {"Verb": "set", "Node": {"Node": node(number), "Address": "192.0.2.1"}}}),
        json!({"Service": {"Verb": "set", "Node": node(number), "Service": service}}),
        check(number, "passing"),
    ]
}

/// Follows the passing instances at a client agent, with a token that cannot see the nodes from m300 on.
struct Watcher<'a> {
    secure: &'a Secure,
    client: &'a Agent,
    token: &'a str,
    index: u64,
}

impl Watcher<'_> {
    async fn next(&mut self, gzip: bool) -> Vec<u16> {
        let url = self.client.url(&format!("/v1/health/service/web?passing&wait=1s&index={}", self.index));
        let request = self.secure.cluster.http.get(url).header("x-consul-token", self.token);
        let response = request.header("accept-encoding", if gzip { "gzip" } else { "identity" }).send().await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["x-consul-results-filtered-by-acls"], "true");
        self.index = response.headers()["x-consul-index"].to_str().unwrap().parse().unwrap();
        let body = response.bytes().await.unwrap();
        let rows: Vec<Value> = match gzip {
            true => serde_json::from_reader(GzDecoder::new(&body[..])),
            false => serde_json::from_slice(&body),
        }
        .unwrap();
        rows.iter().map(|row| u16::try_from(row["Service"]["Port"].as_u64().unwrap()).unwrap() - 7000).collect()
    }

    /// Expects all instances but these, over HTTP and DNS.
    async fn expect_without(&mut self, missing: &[u16]) {
        let passing = (0..NODES).filter(|number| !missing.contains(number));
        let visible: Vec<u16> = passing.clone().filter(|number| *number < 300).collect();
        for gzip in [false, true] {
            assert_eq!(self.next(gzip).await, visible);
        }
        let few: Vec<u16> = passing.filter(|number| number.is_multiple_of(100)).map(|number| 7000 + number).collect();
        until("the change in DNS", async || dig::ports(self.client.ip, "few.web").await.filter(|ports| *ports == few))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_and_dns_follow_a_large_service_through_restarts_and_a_restore() {
    let mut secure = Secure::new(3).await;
    let client = secure.client(4, "app").await;
    for numbers in Vec::from_iter(0..NODES).chunks(40) {
        secure.admin_request("PUT", "/v1/txn", numbers.iter().copied().flat_map(instance).collect()).await;
    }
    let rules =
        r#"service "web" { policy = "read" } node_prefix "" { policy = "read" } node_prefix "m3" { policy = "deny" }"#;
    let token = secure.token("reader", rules).await;
    let snapshot = secure.cluster.http.get(client.url("/v1/snapshot")).header("x-consul-token", &secure.root);
    let snapshot = snapshot.send().await.unwrap().bytes().await.unwrap();

    let mut watcher = Watcher { secure: &secure, client: &client, token: &token, index: 0 };
    watcher.expect_without(&[]).await;
    secure.admin_request("PUT", "/v1/txn", json!([check(100, "critical")])).await;
    watcher.expect_without(&[100]).await;
    secure.admin_request("PUT", "/v1/catalog/deregister", json!({"Node": node(200)})).await;
    watcher.expect_without(&[100, 200]).await;

    let mut index = watcher.index;
    for (server, status, missing) in [(0, "passing", &[200][..]), (1, "critical", &[100, 200]), (2, "passing", &[200])]
    {
        secure.servers[server].stop().await;
        secure.servers[server].start();
        secure.healthy().await;
        secure.admin_request("PUT", "/v1/txn", json!([check(100, status)])).await;
        let mut watcher = Watcher { secure: &secure, client: &client, token: &token, index };
        watcher.expect_without(missing).await;
        index = watcher.index;
    }

    let restore = secure.cluster.http.put(client.url("/v1/snapshot")).header("x-consul-token", &secure.root);
    assert_eq!(restore.body(snapshot).send().await.unwrap().status(), 200);
    let mut watcher = Watcher { secure: &secure, client: &client, token: &token, index };
    watcher.expect_without(&[]).await;
    secure.admin_request("PUT", "/v1/catalog/deregister", json!({"Node": node(300)})).await;
    watcher.expect_without(&[300]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_agent_sends_its_requests_to_the_leader() {
    const WRITES: u32 = 60;
    let cluster = Cluster::new();
    let join = format!("-retry-join={}", cluster.ip(1));
    let flags = ["-server", "-bootstrap-expect=3", &join, "-hcl=telemetry { prometheus_retention_time = \"1h\" }"];
    let mut servers = [1, 2, 3].map(|host| cluster.agent(host, &format!("server{host}"), &flags));
    let client = cluster.client(4);
    cluster.up(&client).await;
    let write = async |number: u32| cluster.put(&client, "/v1/kv/key", number.to_string()).await.unwrap().0;
    until("a write", async || (write(0).await == 200).then_some(())).await;
    let leader = cluster.leader(&servers).await;
    let forwarded = async || {
        let mut sum = 0.0;
        for follower in (0..3).filter(|server| *server != leader) {
            let (_, text) = cluster.get(&servers[follower], "/v1/agent/metrics?format=prometheus").await.unwrap();
            let count = text.lines().find_map(|line| line.strip_prefix("consul_client_rpc "));
            sum += count.unwrap_or_else(|| panic!("{text}")).parse::<f64>().unwrap();
        }
        sum
    };
    let before = forwarded().await;
    for number in 0..WRITES {
        assert_eq!(write(number).await, 200);
    }
    // At random, two thirds would go through a follower. Followers also make a few requests of their own.
    assert!(forwarded().await - before < f64::from(WRITES / 4));
    servers[leader].kill();
    assert_eq!(cluster.get(&client, "/v1/kv/key?raw").await.unwrap(), (200, "59".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_keep_their_own_tokens_and_responses() {
    let secure = Secure::new(3).await;
    let client = secure.client(4, "app").await;
    let token = secure.token("mine", r#"key_prefix "mine/" { policy = "write" }"#).await;
    // Too large for a batch, both as a request and as a response.
    let large = json!("x".repeat(300 << 10));
    secure.put(&client, &token, "/v1/kv/mine/large", large.clone()).await;
    let caller = async |number: u32| {
        let path = format!("/v1/kv/mine/{number}");
        for round in 0..10 {
            let value = json!(format!("{number} {round}"));
            secure.put(&client, &token, &path, value.clone()).await;
            let read = async |token, path| {
                secure.send_request(&client, token, "GET", &format!("{path}?raw"), Value::Null).await
            };
            assert_eq!(read(&token, &path[..]).await, (200, value.to_string()));
            match (number + round) % 8 {
                0 => assert!(read(&token, "/v1/kv/mine/large").await == (200, large.to_string())),
                1 => assert_eq!(read("", &path).await.0, 403),
                2 => assert_eq!(secure.send_request(&client, &token, "PUT", "/v1/kv/other", value).await.0, 403),
                _ => {}
            }
        }
    };
    futures_util::future::join_all((0..80).map(caller)).await;
}
